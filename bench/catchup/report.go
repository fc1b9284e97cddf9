package catchup

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/forebay/forebay/bench/record"
)

// Report holds the results of a run. The individual samples are written as CSV and omitted from the
// JSON.
type Report struct {
	Operations int       `json:"operations"`
	Latencies  []Latency `json:"latencies"` // one per phase, in order
	Usages     []Usage   `json:"usages"`
	samples    []sample
}

// Latency summarizes the measured operations of one phase.
type Latency struct {
	Phase      string        `json:"phase"`
	Operations int           `json:"operations"`
	Median     time.Duration `json:"medianNs"`
	P99        time.Duration `json:"p99Ns"`
	Max        time.Duration `json:"maxNs"`
	P99Ratio   float64       `json:"p99Ratio"` // P99 divided by the P99 of the baseline phases
}

// Usage holds the duration of one catch-up and the peak memory and disk usage during it, in bytes.
// Memory and Disk describe the master that catches up. The Others fields hold the maximum over the
// remaining masters; OthersBefore is their memory at the start of the phase. Memory means resident
// set size.
type Usage struct {
	Phase        string        `json:"phase"`
	Took         time.Duration `json:"tookNs"`
	Memory       int64         `json:"memoryBytes"`
	OthersBefore int64         `json:"othersBeforeBytes"`
	OthersMemory int64         `json:"othersMemoryBytes"`
	Disk         int64         `json:"diskBytes"`
	OthersDisk   int64         `json:"othersDiskBytes"`
}

// sample is one measured operation.
type sample struct {
	phase string
	at    time.Duration // start time, relative to the first phase
	took  time.Duration
}

// samples collects the measured operations. It is safe for concurrent use.
type samples struct {
	mu    sync.Mutex
	phase string // empty before the first phase, when operations are ignored
	start time.Time
	all   []sample
}

func newSamples() *samples { return &samples{} }

// beginPhase starts a phase. The first call also starts the run's clock.
func (s *samples) beginPhase(phase string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase == "" {
		s.start = time.Now()
	}
	s.phase = phase
}

// add records an operation under the phase in which the operation finished. An operation that a
// catch-up delayed is thus counted in the catch-up phase, even if it started earlier.
func (s *samples) add(start time.Time, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase != "" {
		s.all = append(s.all, sample{s.phase, start.Sub(s.start), took})
	}
}

// summarize computes the latency of each phase. It omits phases in which no operation finished.
func (r *Report) summarize(s *samples) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.samples = s.all
	baseline := latenciesOf(s.all, Before, Between, After)
	for _, phase := range []string{Before, Behind, Between, Empty, After} {
		all := latenciesOf(s.all, phase)
		if len(all) == 0 {
			continue
		}
		l := Latency{
			Phase: phase, Operations: len(all), Median: record.Quantile(all, .5), P99: record.Quantile(all, .99),
			Max: all[len(all)-1],
		}
		if len(baseline) > 0 {
			l.P99Ratio = float64(l.P99) / float64(record.Quantile(baseline, .99))
		}
		r.Latencies = append(r.Latencies, l)
	}
}

// latenciesOf returns the sorted latencies of the given phases.
func latenciesOf(all []sample, phases ...string) (sorted []time.Duration) {
	for _, s := range all {
		if slices.Contains(phases, s.phase) {
			sorted = append(sorted, s.took)
		}
	}
	slices.Sort(sorted)
	return sorted
}

// Table formats the report as Markdown.
func (r *Report) Table() string {
	var b strings.Builder
	fmt.Fprintf(&b, "A follower is %d operations behind, then a new master joins.\n\n| phase | operations | median "+
		"ms | p99 ms | max ms | p99 / baseline |\n|---|---|---|---|---|---|\n", r.Operations)
	ms := func(d time.Duration) string { return fmt.Sprintf("%.2f", d.Seconds()*1e3) }
	for _, l := range r.Latencies {
		fmt.Fprintf(&b, "| %s | %d | %s | %s | %s | %.2f |\n",
			l.Phase, l.Operations, ms(l.Median), ms(l.P99), ms(l.Max), l.P99Ratio)
	}
	b.WriteString("\n| phase | catch-up s | memory MiB | others' memory before, MiB | others' peak memory, MiB | " +
		"disk MiB | others' disk MiB |\n|---|---|---|---|---|---|---|\n")
	for _, u := range r.Usages {
		fmt.Fprintf(&b, "| %s | %.1f | %d | %d | %d | %d | %d |\n", u.Phase, u.Took.Seconds(), u.Memory>>20,
			u.OthersBefore>>20, u.OthersMemory>>20, u.Disk>>20, u.OthersDisk>>20)
	}
	return b.String()
}

// Write creates the directory dir/EXPERIMENT/TIME and returns its path. It stores there the
// description of the run (m), the report as JSON and as a table, and the raw data. An error can
// leave the directory incomplete.
func (r *Report) Write(dir string, m record.Manifest) (string, error) {
	to := filepath.Join(dir, m.Experiment, m.Time.Format("20060102-150405"))
	if err := os.MkdirAll(to, 0o755); err != nil {
		return "", err
	}
	for name, value := range map[string]any{"manifest.json": m, "report.json": r} {
		text, err := json.MarshalIndent(value, "", "  ")
		if err != nil {
			return "", err
		}
		if err := os.WriteFile(filepath.Join(to, name), append(text, '\n'), 0o644); err != nil {
			return "", err
		}
	}
	if err := os.WriteFile(filepath.Join(to, "table.md"), []byte(r.Table()), 0o644); err != nil {
		return "", err
	}
	return to, r.writeRaw(filepath.Join(to, "raw.csv"))
}

// writeRaw writes the phase, start time and latency of every operation.
func (r *Report) writeRaw(path string) error {
	rows := [][]string{{"phase", "at_ms", "took_us"}}
	for _, s := range r.samples {
		rows = append(rows,
			[]string{s.phase, strconv.FormatInt(s.at.Milliseconds(), 10), strconv.FormatInt(s.took.Microseconds(), 10)})
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := csv.NewWriter(f).WriteAll(rows); err != nil {
		return err
	}
	return f.Close()
}

// diskUsage returns the bytes allocated to the files below dir, counting hard links once and
// ignoring files that disappear during the walk. dir must be on one file system.
func diskUsage(dir string) (total int64) {
	seen := map[uint64]bool{}
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}
		info, err := d.Info()
		if err != nil {
			return nil
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok && !seen[st.Ino] {
			seen[st.Ino] = true
			total += st.Blocks * 512
		}
		return nil
	})
	return total
}
