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

// deaths are a report of failovers whose gaps are 1 to n milliseconds, and whose worst writers waited twice as long.
func deaths(n int) *failover.Report {
	r := &failover.Report{Acknowledged: 1000, Took: time.Minute}
	for i := range n {
		gap := time.Duration(i+1) * time.Millisecond
		r.Deaths = append(r.Deaths, failover.Death{At: time.Duration(i) * time.Second, Leader: "m1", Next: "m2", Gap: gap, Worst: 2 * gap, Terms: 1, Back: time.Second})
	}
	return r
}

// TestFailoverSummary: the figures are those of the deaths, in milliseconds.
func TestFailoverSummary(t *testing.T) {
	table := summary(failover.Config{How: failover.Pause}, deaths(100))
	for _, want := range []string{
		fmt.Sprintf("%-16s %8d %8d %8d %8d %8d\n", "all writers", 1, 50, 90, 99, 100),
		fmt.Sprintf("%-16s %8d %8d %8d %8d %8d\n", "worst writer", 2, 100, 180, 198, 200),
		"100 leaders taken away (pause), 1000 acknowledged operations, 0 lost",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("no %q in\n%s", want, table)
		}
	}
}

// TestFailoverResults: a run writes its manifest, a row for each death, the summary and a picture, or an error.
func TestFailoverResults(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "failover", "kill")
	cfg := failover.Config{How: failover.Kill, Seed: 7, Writers: 3}
	if err := failoverResults(dir, cfg, deaths(5), "the table\n"); err != nil {
		t.Fatal(err)
	}
	var m record.Manifest
	text, err := os.ReadFile(filepath.Join(dir, "manifest.json"))
	if err != nil || json.Unmarshal(text, &m) != nil || m.Experiment != "failover" || len(m.Notes) != 1 || !strings.Contains(m.Notes[0], "seed 7, 3 writers, 60 s") {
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
	if picture, err := os.ReadFile(filepath.Join(dir, "gaps.png")); err != nil || !strings.HasPrefix(string(picture), "\x89PNG") {
		t.Errorf("the picture has %d bytes: %v", len(picture), err)
	}
	if err := failoverResults(filepath.Join(dir, "table.txt", "below"), cfg, deaths(1), ""); err == nil {
		t.Error("written below a file")
	}
	if err := failoverResults(t.TempDir(), cfg, &failover.Report{}, ""); err == nil {
		t.Error("no death makes a picture")
	}
}

// TestProfiles: a profile that cannot be written is told before anything runs; one that was is not empty, and there is one at a time.
func TestProfiles(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cpu")
	if _, err := startProfile(filepath.Join(file, "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a folder that is not there: %v", err)
	}
	stop, err := startProfile(file)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := startProfile(file + "2"); err == nil || !strings.Contains(err.Error(), file+"2") {
		t.Errorf("two at a time: %v", err)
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
	for _, args := range [][]string{{"sim", "run", "--cpuprofile", "/none/of/this"}, {"bench", "--cpuprofile", "/none/of/this"}} {
		if out, err := run(t, args...); err == nil || !strings.Contains(err.Error(), "CPU profile") {
			t.Errorf("%q: %v\n%s", args, err, out)
		}
	}
}

// TestTune: what the user says in the environment stays, and a heap that is all block map keeps Go's own pace.
func TestTune(t *testing.T) {
	procs, percent := runtime.GOMAXPROCS(0), debug.SetGCPercent(100)
	defer func() { runtime.GOMAXPROCS(procs); debug.SetGCPercent(percent) }()
	for _, c := range []struct {
		procs, gc string
		blocks    int
		wantProcs int
		wantGC    int
	}{{"", "", 0, 1, simGCPercent}, {"3", "", 0, 3, simGCPercent}, {"", "50", 0, 1, 100}, {"", "", manyBlocks, 1, 100}} {
		t.Setenv("GOMAXPROCS", c.procs)
		t.Setenv("GOGC", c.gc)
		runtime.GOMAXPROCS(3)
		debug.SetGCPercent(100)
		tune(&scenario.Scenario{Blocks: c.blocks})
		if p, gc := runtime.GOMAXPROCS(0), debug.SetGCPercent(100); p != c.wantProcs || gc != c.wantGC {
			t.Errorf("%+v: %d processors, GC at %d", c, p, gc)
		}
	}
}

// TestMasterRefuses: the master on a disk that loses power starts as forebay's does, and tells the same mistakes.
func TestMasterRefuses(t *testing.T) {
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

// TestExitCodes: scripts tell a violation from a run that could not be made, also when both come together.
func TestExitCodes(t *testing.T) {
	violation, undecided := &verdictError{codeViolation, "x"}, &verdictError{codeNotDecided, "x"}
	for _, c := range []struct {
		err  error
		want int
	}{
		{nil, 0}, {errors.New("x"), 1}, {violation, 2}, {undecided, 3}, {fmt.Errorf("around: %w", violation), 2},
		{errors.Join(violation, errors.New("the cluster did not come back")), 2},
	} {
		if got := ExitCode(c.err); got != c.want {
			t.Errorf("%v: exit code %d, want %d", c.err, got, c.want)
		}
	}
}

// TestPace: only a run that touches millions of files collects by a limit of memory.
func TestPace(t *testing.T) {
	for name, want := range map[string]bool{"load-million": true, "zone-repair-large": true, "load-job": false, "training-epoch": false} {
		s, err := scenario.Load(name)
		if err != nil {
			t.Fatal(err)
		}
		if percent, limit := pace(s); (percent < 0) != want || (limit == manyFilesBytes) != want {
			t.Errorf("%s: at %d%%, limit %d", name, percent, limit)
		}
	}
}
