// Package record stores benchmark results: one row of raw data per run, a table of medians, and a
// manifest that records the command, commit and machine. The table shows CPU time next to
// throughput, because CPU time is less affected by other load on the machine.
package record

import (
	"cmp"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Manifest records how and where results were produced.
type Manifest struct {
	Experiment string    `json:"experiment"`
	Command    string    `json:"command"`
	Commit     string    `json:"commit"` // ends in "-dirty" if the tree had changes
	Time       time.Time `json:"time"`
	Machine    Machine   `json:"machine"`
	Notes      []string  `json:"notes,omitempty"`
}

// Machine describes the machine that ran an experiment.
type Machine struct {
	CPU    string `json:"cpu"`
	Cores  int    `json:"cores"`
	Memory string `json:"memory"`
	Kernel string `json:"kernel"`
	Go     string `json:"go"`
}

// Row is one successful, measured run.
type Row struct {
	Name      string
	Run       int
	Ops       int64 // verified operations
	Bytes     int64 // data transferred; 0 for metadata operations
	Wall      time.Duration
	ServerCPU time.Duration // CPU time of all server processes; 0 if the servers run in this process
	ClientCPU time.Duration // CPU time of this process
}

// Recorder collects rows in memory until Write, so that a failed experiment leaves no partial
// results. It is not safe for concurrent use.
type Recorder struct {
	Manifest Manifest
	rows     []Row
	out      io.Writer
}

// New returns a Recorder whose manifest describes the current time, machine and commit. experiment
// is the name of the results directory. Progress is written to out, ignoring errors.
func New(experiment string, out io.Writer) *Recorder {
	return &Recorder{out: out, Manifest: Manifest{
		Experiment: experiment, Command: strings.Join(os.Args, " "), Commit: commit(), Time: time.Now().UTC(),
		Machine: machine(),
	}}
}

// Note adds a line of free text to the results. It appears in manifest.json and below the table.
func (r *Recorder) Note(format string, args ...any) {
	r.Manifest.Notes = append(r.Manifest.Notes, fmt.Sprintf(format, args...))
}

// Add records one run and prints its progress line.
func (r *Recorder) Add(row Row) {
	r.rows = append(r.rows, row)
	fmt.Fprintf(r.out, "  %-34s run %d: %s\n", row.Name, row.Run, row.summary())
}

// Uncounted runs an unmeasured step, such as a warm-up, and prints its duration if that is at least
// a second.
func (r *Recorder) Uncounted(name string, do func() error) error {
	start := time.Now()
	err := do()
	if took := time.Since(start); took >= time.Second {
		fmt.Fprintf(r.out, "  %-34s not counted: %.0f s\n", name, took.Seconds())
	}
	return err
}

// summary formats the row for a progress line.
func (row Row) summary() string {
	s := fmt.Sprintf("%.0f ops/s", row.Rate())
	if row.Bytes > 0 {
		s += fmt.Sprintf(", %.1f MB/s", row.megabytes())
	}
	return s + fmt.Sprintf(", %.2f+%.2f CPU-s", row.ServerCPU.Seconds(), row.ClientCPU.Seconds())
}

// Rate returns operations per second. It is always finite.
func (row Row) Rate() float64 { return float64(row.Ops) / max(row.Wall.Seconds(), 1e-9) }

// megabytes returns MB per second.
func (row Row) megabytes() float64 { return float64(row.Bytes) / 1e6 / max(row.Wall.Seconds(), 1e-9) }

// perOp returns cpu in microseconds per operation.
func (row Row) perOp(cpu time.Duration) float64 {
	return cpu.Seconds() * 1e6 / float64(max(row.Ops, 1))
}

// PerServerCPU returns operations per server CPU-second, or per CPU-second of this process if there
// are no separate servers.
func (row Row) PerServerCPU() float64 {
	cpu := row.ServerCPU
	if cpu == 0 {
		cpu = row.ClientCPU
	}
	return float64(row.Ops) / max(cpu.Seconds(), 1e-9)
}

// Empty reports whether no row was added.
func (r *Recorder) Empty() bool { return len(r.rows) == 0 }

// Runs returns the rows of a measurement in the order in which they were added.
func (r *Recorder) Runs(name string) (rows []Row) {
	for _, row := range r.rows {
		if row.Name == name {
			rows = append(rows, row)
		}
	}
	return rows
}

// Median returns the run with the median rate, or the faster of the two middle runs. It returns
// false if the measurement has no runs.
func (r *Recorder) Median(name string) (Row, bool) {
	rows := r.Runs(name)
	if len(rows) == 0 {
		return Row{}, false
	}
	slices.SortStableFunc(rows, func(a, b Row) int { return cmp.Compare(a.Rate(), b.Rate()) })
	return rows[len(rows)/2], true
}

// names returns the measurements in order of their first run.
func (r *Recorder) names() []string {
	var out []string
	for _, row := range r.rows {
		if !slices.Contains(out, row.Name) {
			out = append(out, row.Name)
		}
	}
	return out
}

// Table formats each measurement's median run, followed by the notes, as Markdown. Write saves
// everything that the table is computed from, so the table can be regenerated.
func (r *Recorder) Table() string {
	var b strings.Builder
	m := r.Manifest.Machine
	fmt.Fprintf(&b, "# %s\n\n%s, %d cores, %s, Linux %s, %s; commit %s, %s.\nMedian of the runs in raw.csv. "+
		"CPU-seconds: servers + this process.\n\n",
		r.Manifest.Experiment, m.CPU, m.Cores, m.Memory, m.Kernel, m.Go, r.Manifest.Commit,
		r.Manifest.Time.Format("2006-01-02 15:04"))
	b.WriteString("| measurement | ops/s | MB/s | CPU µs/op, servers | CPU µs/op, client | ops per server CPU-s " +
		"|\n|---|---|---|---|---|---|\n")
	for _, name := range r.names() {
		row, _ := r.Median(name)
		mb := "–"
		if row.Bytes > 0 {
			mb = fmt.Sprintf("%.1f", row.megabytes())
		}
		fmt.Fprintf(&b, "| %s | %.0f | %s | %.2f | %.2f | %.0f |\n", name, row.Rate(), mb,
			row.perOp(row.ServerCPU), row.perOp(row.ClientCPU), row.PerServerCPU())
	}
	for _, note := range r.Manifest.Notes {
		fmt.Fprintf(&b, "\n- %s", note)
	}
	return b.String() + "\n"
}

// Write writes manifest.json, raw.csv and table.md to a new directory dir/EXPERIMENT/TIME, and
// returns the directory's path. An error can leave the directory incomplete.
func (r *Recorder) Write(dir string) (string, error) {
	to := filepath.Join(dir, r.Manifest.Experiment, r.Manifest.Time.Format("20060102-150405"))
	if err := os.MkdirAll(to, 0o755); err != nil {
		return "", err
	}
	manifest, err := json.MarshalIndent(r.Manifest, "", "  ")
	if err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(to, "manifest.json"), append(manifest, '\n'), 0o644); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(to, "table.md"), []byte(r.Table()), 0o644); err != nil {
		return "", err
	}
	return to, r.writeRaw(filepath.Join(to, "raw.csv"))
}

// writeRaw writes one CSV row per run, with times in seconds.
func (r *Recorder) writeRaw(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	w := csv.NewWriter(f)
	rows := [][]string{{"name", "run", "ops", "bytes", "wall_s", "server_cpu_s", "client_cpu_s"}}
	seconds := func(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', 6, 64) }
	for _, row := range r.rows {
		rows = append(rows,
			[]string{row.Name, strconv.Itoa(row.Run), strconv.FormatInt(row.Ops, 10), strconv.FormatInt(row.Bytes, 10),
				seconds(row.Wall), seconds(row.ServerCPU), seconds(row.ClientCPU)})
	}
	if err := w.WriteAll(rows); err != nil {
		return err
	}
	return f.Close()
}

// commit returns the working directory's Git commit, with "-dirty" if tracked files have changed,
// or "unknown".
func commit() string {
	out, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
}

// machine describes this machine, leaving unavailable fields empty.
func machine() Machine {
	m := Machine{
		Cores: runtime.NumCPU(), Go: runtime.Version(), CPU: field("/proc/cpuinfo", "model name"),
		Memory: field("/proc/meminfo", "MemTotal"),
	}
	if b, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		m.Kernel = strings.TrimSpace(string(b))
	}
	return m
}

// field returns the value of the first "name : value" line in a /proc file, or "".
func field(path, name string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	for line := range strings.SplitSeq(string(b), "\n") {
		if k, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(k) == name {
			return strings.TrimSpace(v)
		}
	}
	return ""
}
