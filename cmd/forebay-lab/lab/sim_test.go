//go:build e2e

package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// runSplit executes a command line and returns standard output and standard error separately.
func runSplit(ctx context.Context, args ...string) (out, errs string, err error) {
	var o, e bytes.Buffer
	cmd := Command()
	cmd.SetArgs(args)
	cmd.SetOut(&o)
	cmd.SetErr(&e)
	err = cmd.ExecuteContext(ctx)
	return o.String(), e.String(), err
}

// scenarioFile writes text to a temporary file named tiny.yaml and returns its path.
func scenarioFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "tiny.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const tinyScenario = `
description: a moment
masters: 1
workers: 1
clients: 2
duration: 12s
rate: 2
files: 3
fileSize: 1000
mix: {read: 3, write: 1}
`

// TestSimRunOutput checks that the report goes to standard output and progress to standard error,
// and that the hash of the run's events depends only on the seed.
func TestSimRunOutput(t *testing.T) {
	file := scenarioFile(t, tinyScenario)
	histories := map[string]string{}
	for _, seed := range []string{"1", "1", "2"} {
		out, errs, err := runSplit(t.Context(), "sim", "run", "--scenario", file, "--seed", seed, "--json")
		if err != nil {
			t.Fatal(err)
		}

		var r measure.Report
		if err := json.Unmarshal([]byte(out), &r); err != nil || r.Scenario != "tiny" || r.Workers != 1 ||
			r.Clients != 2 || r.ViolationCount != 0 || r.Operations() == 0 {
			t.Fatalf("report %+v, %v:\n%s", r, err, out)
		}
		if errs == "" {
			t.Error("no progress output in 12 simulated seconds")
		}
		if before, ran := histories[seed]; ran && before != r.History {
			t.Errorf("seed %s: histories %s and %s", seed, before, r.History)
		}
		histories[seed] = r.History
	}

	if histories["1"] == histories["2"] {
		t.Error("two different seeds produced the same history")
	}

	out, errs, err := runSplit(t.Context(), "sim", "run", "--scenario", file, "--seed", "1", "--quiet")
	if err != nil || errs != "" || !strings.Contains(out, "violations 0\nhistory "+histories["1"]+"\n") {
		t.Errorf("%v\n%s%s", err, out, errs)
	}

	out, errs, err = runSplit(t.Context(), "sim", "run", "--scenario", file, "--quiet", "--trace-scheduler",
		"--duration", "1s")
	if err != nil || strings.Count(errs, "\n") < 10 || strings.Contains(out, "user") {
		t.Errorf("the trace: %v, %d lines on standard error\n%s", err, strings.Count(errs, "\n"), out)
	}
}

// TestSimOverrides checks that flags override scenario keys, and that invalid values are rejected
// rather than ignored.
func TestSimOverrides(t *testing.T) {
	file := scenarioFile(t, tinyScenario)
	out, _, err := runSplit(t.Context(), "sim", "run", "--scenario", file, "--workers", "2", "--clients", "3",
		"--duration", "2s", "--rate", "5", "--quiet", "--json")
	var r measure.Report
	if err != nil || json.Unmarshal([]byte(out), &r) != nil || r.Workers != 2 || r.Clients != 3 ||
		r.Simulated < 2*time.Second || r.Simulated > 4*time.Second {
		t.Errorf("%v, %+v", err, r)
	}

	for _, bad := range [][]string{
		{"--workers", "-1"}, {"--clients", "-2"}, {"--duration", "-1s"}, {"--rate", "-3"}, {"--workers", "1000000000"},
	} {
		_, _, err := runSplit(t.Context(), append([]string{"sim", "run", "--quiet", "--scenario", file}, bad...)...)
		if err == nil || !strings.Contains(err.Error(), strings.TrimPrefix(bad[0], "--")) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// TestOverrideText checks that apply returns exactly the flags that were set.
func TestOverrideText(t *testing.T) {
	for _, tt := range []struct {
		o    overrides
		want string
	}{
		{overrides{}, ""},
		{overrides{workers: 3}, " --workers 3"},
		{overrides{clients: 4, rate: 2.5}, " --clients 4 --rate 2.5"},
		{overrides{workers: 1, clients: 2, duration: 90 * time.Second, rate: 7},
			" --workers 1 --clients 2 --duration 1m30s --rate 7"},
	} {
		s := spec.Scenario{
			Workers: 10, Clients: 20, Duration: time.Hour,
			Traffic: spec.Traffic{Rate: 30},
		}
		before := s
		if got := tt.o.apply(&s); got != tt.want {
			t.Errorf("%+v: %q, want %q", tt.o, got, tt.want)
		}
		if (s.Workers != before.Workers) != (tt.o.workers != 0) || (s.Rate != before.Rate) != (tt.o.rate != 0) {
			t.Errorf("%+v gives %+v", tt.o, s)
		}
	}
}

// TestSimInvalidArguments checks that invalid arguments and scenarios produce a descriptive error
// and no report.
func TestSimInvalidArguments(t *testing.T) {
	for _, tt := range []struct {
		args []string
		want string
	}{
		{[]string{"run", "--scenario", "none-of-this-name"}, "mixed"},
		{[]string{"run", "--scenario", "./none.yaml"}, "none.yaml"},
		{[]string{"run", "--scenario", scenarioFile(t, "wrokers: 3")}, "wrokers"},
		{[]string{
			"run", "--scenario", scenarioFile(t, "workers: 1\nclients: 1\nduration: 1s\nrate: 1\nmix: {fly: 1}"),
		}, "fly"},
		{[]string{"run", "--scenario", scenarioFile(t, "workers: 1\nclients: 1\nduration: 1s\nrate: 1")},
			"mix is empty"},
		{[]string{"run", "--seed", "-1"}, "seed"},
		{[]string{"run", "extra"}, "extra"},
		{[]string{"sweep", "extra"}, "extra"},
		{[]string{"sweep", "--seeds", "x"}, "seeds"},
		{[]string{"scenarios", "extra"}, "extra"},
		{[]string{"bogus"}, "bogus"},
	} {
		out, _, err := runSplit(t.Context(), append([]string{"sim"}, tt.args...)...)
		if err == nil || !strings.Contains(err.Error(), tt.want) || out != "" {
			t.Errorf("%q: %v, %q; want an error with %q", tt.args, err, out, tt.want)
		}
	}

	if out, _, err := runSplit(t.Context(), "sim"); err != nil || !strings.Contains(out, "scenarios") {
		t.Errorf("sim without a subcommand: %v, %q", err, out)
	}
}

// TestSimScenarios checks that each built-in scenario is listed on one line with its description.
func TestSimScenarios(t *testing.T) {
	out, errs, err := runSplit(t.Context(), "sim", "scenarios")
	if err != nil || errs != "" {
		t.Fatal(err, errs)
	}

	lines := strings.Split(strings.TrimSpace(out), "\n")
	if len(lines) != len(spec.Names()) {
		t.Fatalf("%d lines for %d scenarios:\n%s", len(lines), len(spec.Names()), out)
	}

	for i, name := range spec.Names() {
		if fields := strings.Fields(lines[i]); len(fields) < 3 || fields[0] != name {
			t.Errorf("line %q, want %s and a description", lines[i], name)
		}
	}
}

// TestSimRunFaultsAndModel checks that --faults and --model take effect, and that invalid values
// are rejected before the run.
func TestSimRunFaultsAndModel(t *testing.T) {
	text, err := (&model.Model{Version: model.Version, Cores: 2, Disk: model.Disk{BytesPerSecond: 1e9},
		Methods:    map[string]model.Method{model.Other: {}},
		Operations: map[string]model.Operation{model.Other: {ServerNs: 50e6}}}).Encode()
	if err != nil {
		t.Fatal(err)
	}

	run := []string{"sim", "run", "--scenario", scenarioFile(t, tinyScenario), "--json", "--quiet", "--duration", "16s"}
	out, _, err := runSplit(t.Context(), append(run, "--model", scenarioFile(t, string(text)), "--faults", "drift")...)
	var r measure.Report
	if err != nil || json.Unmarshal([]byte(out), &r) != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	if r.Faults == 0 || r.Kinds["read"].Median < 40*time.Millisecond {
		t.Errorf("%d faults; median read takes %v although a stat costs 50 ms", r.Faults, r.Kinds["read"].Median)
	}

	for flag, want := range map[string]string{"--faults": "unknown kind", "--model": "forebay-lab calibrate"} {
		if out, _, err := runSplit(t.Context(), append(run, flag, "nonsense")...); err == nil || out != "" ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", flag, err, want)
		}
	}
}

// TestSimScenariosAsJSON checks that the JSON listing includes names and sizes.
func TestSimScenariosAsJSON(t *testing.T) {
	out, _, err := runSplit(t.Context(), "sim", "scenarios", "--json")
	var all []struct {
		Name    string
		Workers int
	}
	if err != nil || json.Unmarshal([]byte(out), &all) != nil || len(all) != len(spec.Names()) ||
		all[0].Name == "" || all[0].Workers == 0 {
		t.Errorf("%v:\n%s", err, out)
	}
}
