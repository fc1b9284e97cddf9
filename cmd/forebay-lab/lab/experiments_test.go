package lab

import (
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/failover"
	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/sim/scenario"
)

// failoverReport returns a report of n failovers, in which all writes stall for 1 to n
// milliseconds. The slowest writer always stalls twice as long.
func failoverReport(n int) *failover.Report {
	r := &failover.Report{Acknowledged: 1000, Took: time.Minute}
	for i := range n {
		gap := time.Duration(i+1) * time.Millisecond
		r.Events = append(r.Events,
			failover.Event{
				At: time.Duration(i) * time.Second, Leader: "m1", Next: "m2", Gap: gap, Worst: 2 * gap, Terms: 1,
				Rejoin: time.Second,
			})
	}
	return r
}

// TestFailoverSummary checks the quantiles in the summary table.
func TestFailoverSummary(t *testing.T) {
	table := failoverSummary(failover.Config{Method: failover.Pause}, failoverReport(100))
	for _, want := range []string{
		fmt.Sprintf("%-16s %8d %8d %8d %8d %8d\n", "all writers", 1, 50, 90, 99, 100),
		fmt.Sprintf("%-16s %8d %8d %8d %8d %8d\n", "worst writer", 2, 100, 180, 198, 200),
		"100 leader failures (pause), 1000 acknowledged operations, 0 lost",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("no %q in\n%s", want, table)
		}
	}
}

// TestFailoverResults checks the files that a failover run writes, and that write errors are
// returned.
func TestFailoverResults(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "failover", "kill")
	cfg := failover.Config{Method: failover.Kill, Seed: 7, Writers: 3}
	if err := failoverResults(dir, cfg, failoverReport(5), "the table\n"); err != nil {
		t.Fatal(err)
	}
	var m record.Manifest
	text, err := os.ReadFile(filepath.Join(dir, "manifest.json"))
	if err != nil || json.Unmarshal(text, &m) != nil || m.Experiment != "failover" || len(m.Notes) != 1 ||
		!strings.Contains(m.Notes[0], "seed 7, 3 writers, 60 s") {
		t.Errorf("%v: %+v", err, m)
	}
	raw, err := os.Open(filepath.Join(dir, "raw.csv"))
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	if rows, err := csv.NewReader(raw).ReadAll(); err != nil || len(rows) != 6 || rows[5][3] != "5.000" {
		t.Errorf("%v: %q", err, rows)
	}
	if table, err := os.ReadFile(filepath.Join(dir, "table.txt")); err != nil || string(table) != "the table\n" {
		t.Errorf("%q, %v", table, err)
	}
	if picture, err := os.ReadFile(filepath.Join(dir, "gaps.png")); err != nil ||
		!strings.HasPrefix(string(picture), "\x89PNG") {
		t.Errorf("plot has %d bytes: %v", len(picture), err)
	}
	if err := failoverResults(filepath.Join(dir, "table.txt", "below"), cfg, failoverReport(1), ""); err == nil {
		t.Error("writing results below a regular file succeeded")
	}
	if err := failoverResults(t.TempDir(), cfg, &failover.Report{}, ""); err == nil {
		t.Error("plotting an empty report succeeded")
	}
}

// TestProfiles checks that an unwritable profile fails before the experiment starts, that only one
// profile can run at a time, and that the profile is not empty.
func TestProfiles(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cpu")
	if _, err := startProfile(filepath.Join(file, "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing directory: %v", err)
	}
	stop, err := startProfile(file)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := startProfile(file + "2"); err == nil || !strings.Contains(err.Error(), file+"2") {
		t.Errorf("second concurrent profile: %v", err)
	}
	if err := stop(); err != nil {
		t.Error(err)
	}
	if info, err := os.Stat(file); err != nil || info.Size() == 0 {
		t.Errorf("the profile: %v, %v", info, err)
	}
	none, err := startProfile("")
	if err != nil || none() != nil {
		t.Errorf("without a file: %v", err)
	}
	for _, args := range [][]string{
		{"sim", "run", "--cpuprofile", "/none/of/this"}, {"bench", "--cpuprofile", "/none/of/this"},
	} {
		if out, err := run(t, args...); err == nil || !strings.Contains(err.Error(), "CPU profile") {
			t.Errorf("%q: %v\n%s", args, err, out)
		}
	}
}

// TestTuneRuntime checks that environment variables take precedence, and that runs with many blocks
// keep the default GOGC.
func TestTuneRuntime(t *testing.T) {
	procs, percent := runtime.GOMAXPROCS(0), debug.SetGCPercent(100)
	defer func() { runtime.GOMAXPROCS(procs); debug.SetGCPercent(percent) }()
	for _, c := range []struct {
		procs, gc string
		blocks    int
		wantProcs int
		wantGC    int
	}{{"", "", 0, 1, simGCPercent}, {"3", "", 0, 3, simGCPercent}, {"", "50", 0, 1, 100},
		{"", "", manyBlocks, 1, 100}} {
		t.Setenv("GOMAXPROCS", c.procs)
		t.Setenv("GOGC", c.gc)
		runtime.GOMAXPROCS(3)
		debug.SetGCPercent(100)
		tuneRuntime(&scenario.Scenario{Blocks: c.blocks})
		if p, gc := runtime.GOMAXPROCS(0), debug.SetGCPercent(100); p != c.wantProcs || gc != c.wantGC {
			t.Errorf("%+v: %d processors, GC at %d", c, p, gc)
		}
	}
}

// TestMasterInvalidConfig checks that the master command reports missing and invalid configuration
// files.
func TestMasterInvalidConfig(t *testing.T) {
	dir := t.TempDir()
	bad := filepath.Join(dir, "bad.yaml")
	if err := os.WriteFile(bad, []byte("master:\n  jurnal: x\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{filepath.Join(dir, "none.yaml"): "none.yaml", bad: "jurnal"} {
		if _, err := run(t, "master", "--config", file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", file, err)
		}
	}
}

// TestExitCodes checks that ExitCode finds a verdictError inside wrapped and joined errors.
func TestExitCodes(t *testing.T) {
	violation, undecided := &verdictError{codeViolation, "x"}, &verdictError{codeUndecided, "x"}
	for _, c := range []struct {
		err  error
		want int
	}{
		{nil, 0}, {errors.New("x"), 1}, {violation, 2}, {undecided, 3}, {fmt.Errorf("around: %w", violation), 2},
		{errors.Join(violation, errors.New("cluster did not recover")), 2},
	} {
		if got := ExitCode(c.err); got != c.want {
			t.Errorf("%v: exit code %d, want %d", c.err, got, c.want)
		}
	}
}

// TestGCSettings checks that only scenarios that access millions of files use a memory limit
// instead of GOGC.
func TestGCSettings(t *testing.T) {
	for name, want := range map[string]bool{
		"load-million": true, "zone-repair-large": true, "load-job": false, "training-epoch": false,
	} {
		s, err := scenario.Load(name)
		if err != nil {
			t.Fatal(err)
		}
		if percent, limit := gcSettings(s); (percent < 0) != want || (limit == manyFilesBytes) != want {
			t.Errorf("%s: at %d%%, limit %d", name, percent, limit)
		}
	}
}
