//go:build e2e

package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/forebay/forebay/sim/scenario/spec"
)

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
		{"sim", "run", "--cpuprofile", "/none/of/this"},
		{"bench", "run", "faults", "--out", t.TempDir(), "--cpuprofile", "/none/of/this"},
	} {
		if out, err := run(t, args...); err == nil || !strings.Contains(err.Error(), "CPU profile") {
			t.Errorf("%q: %v\n%s", args, err, out)
		}
	}
}

// TestTuneRuntime checks that the environment overrides the runtime settings of a simulation.
func TestTuneRuntime(t *testing.T) {
	procs := runtime.GOMAXPROCS(0)
	percent := debug.SetGCPercent(100)
	defer func() { runtime.GOMAXPROCS(procs); debug.SetGCPercent(percent) }()

	for _, c := range []struct {
		procs, gc string
		wantProcs int
		wantGC    int
	}{{"", "", 1, simGCPercent}, {"3", "", 3, simGCPercent}, {"", "50", 1, 100}} {
		t.Setenv("GOMAXPROCS", c.procs)
		t.Setenv("GOGC", c.gc)
		runtime.GOMAXPROCS(3)
		debug.SetGCPercent(100)
		tuneRuntime(&spec.Scenario{})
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
		s, err := spec.Load(name)
		if err != nil {
			t.Fatal(err)
		}
		if percent, limit := gcSettings(s); (percent < 0) != want || (limit == manyFilesBytes) != want {
			t.Errorf("%s: at %d%%, limit %d", name, percent, limit)
		}
	}
}
