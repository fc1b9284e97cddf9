//go:build e2e

package lab

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/forebay/forebay/sim/saved"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/shrink"
)

// TestSimSweep checks that a sweep of one seed prints statistics and then fails, because one seed
// cannot cover every operation and fault. It also checks that an interrupted sweep or run fails.
func TestSimSweep(t *testing.T) {
	out, _, err := runSplit(t.Context(), "sim", "sweep", "--first-seed", "7", "--seeds", "1", "--json")
	var w scenario.Sweep
	if e := json.Unmarshal([]byte(out), &w); e != nil || w.Seeds != 1 || len(w.Failed) != 0 || w.Operations == 0 {
		t.Errorf("%v, %+v\n%s", e, w, out)
	}
	if err == nil || !strings.Contains(err.Error(), "no seed reached") {
		t.Errorf("one seed reached everything: %v", err)
	}

	out, _, err = runSplit(t.Context(), "sim", "sweep", "--seeds", "0")
	if err == nil || !strings.Contains(out, "seeds 0, operations 0") ||
		!strings.Contains(out, "coverage operation read ") {
		t.Errorf("no seed: %v\n%s", err, out)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := runSplit(ctx, "sim", "sweep", "--seeds", "5"); err == nil ||
		strings.Contains(err.Error(), "no seed reached") {
		t.Errorf("interrupted: %v", err)
	}
	if _, _, err := runSplit(ctx, "sim", "run", "--scenario", scenarioFile(t, tinyScenario), "--quiet"); err == nil {
		t.Error("an interrupted run succeeded")
	}
}

// TestSimRecord checks that recording events does not change a simulated run, that filters select
// the right events, and that a trace can be replayed.
func TestSimRecord(t *testing.T) {
	file := scenarioFile(t, tinyScenario)
	dir := t.TempDir()
	plain, _, err := runSplit(t.Context(), "sim", "run", "--scenario", file, "--seed", "4", "--quiet")
	if err != nil {
		t.Fatal(err)
	}

	timeline, trace := filepath.Join(dir, "t.txt"), filepath.Join(dir, "t.json")
	out, _, err := runSplit(t.Context(), "sim", "run", "--scenario", file, "--seed", "4", "--quiet", "--timeline",
		timeline, "--trace", trace)
	if err != nil || historyOf(t, out) != historyOf(t, plain) {
		t.Errorf("%v, histories %s and %s", err, historyOf(t, out), historyOf(t, plain))
	}

	all := read(t, timeline)
	for _, want := range []string{
		"# scenario tiny, seed 4, history " + historyOf(t, plain), "leads term 1", " c2 ", "  read /", "  write /own/",
	} {
		if !strings.Contains(all, want) {
			t.Errorf("the timeline lacks %q:\n%.800s", want, all)
		}
	}

	var events struct{ TraceEvents []map[string]any }
	if err := json.Unmarshal([]byte(read(t, trace)), &events); err != nil || len(events.TraceEvents) < 50 {
		t.Errorf("%v, %d events", err, len(events.TraceEvents))
	}

	out, _, err = runSplit(t.Context(), "sim", "replay", trace, "--quiet", "--from", "4s", "--to", "8s", "--node",
		"c1", "--grep", "/own/0")
	if err != nil ||
		!strings.HasSuffix(out,
			"the run passed: no violations\nhistory "+historyOf(t, plain)+": matches the saved run\n") {
		t.Errorf("%v\n%s", err, out)
	}

	ofWorker, _, err := runSplit(t.Context(), "sim", "replay", trace, "--quiet", "--node", "w1")
	lines := strings.Split(ofWorker, "\n")
	if err != nil || len(lines) < 10 || len(ofWorker) >= len(all) {
		t.Fatalf("%v\n%s", err, ofWorker)
	}

	for _, line := range lines[2 : len(lines)-3] {
		if !strings.Contains(line, "w1") {
			t.Errorf("event does not involve w1: %q", line)
		}
	}

	chosen := strings.Split(out, "\n")
	if len(chosen) < 6 || len(out) >= len(all) {
		t.Errorf("the filter selected no events or all events:\n%s", out)
	}

	for _, line := range chosen[2 : len(chosen)-3] {
		if f := strings.Fields(line); !strings.Contains(line, "/own/0") || f[0] < "4" || f[0] >= "9" ||
			(f[1] != "c1" && !strings.Contains(line, "c1")) {
			t.Errorf("event does not match the filter: %q", line)
		}
	}
}

// TestSimReplayErrors checks the errors for a replay that differs from the saved run, a file from
// another version, an invalid file and invalid flags.
func TestSimReplayErrors(t *testing.T) {
	text := strings.TrimPrefix(tinyScenario, "\n")
	good := saved.Run{
		Format: saved.Format, Version: saved.Version(), Name: "tiny", Seed: 1, History: "0123", Scenario: text,
	}
	path := filepath.Join(t.TempDir(), "run.yaml")
	replayed := func(r saved.Run, args ...string) (string, error) {
		if err := r.Save(path); err != nil {
			t.Fatal(err)
		}
		out, _, err := runSplit(t.Context(),
			append([]string{"sim", "replay", path, "--quiet", "--timeline", ""}, args...)...)
		return out, err
	}

	if out, err := replayed(good); err == nil || !strings.Contains(err.Error(), "the saved run has 0123") ||
		strings.Contains(out, "matches the saved run") {
		t.Errorf("another history: %v\n%s", err, out)
	}

	other := good
	other.Version = "a-commit"
	if out, err := replayed(other); err == nil || !strings.Contains(err.Error(), "a-commit") ||
		!strings.Contains(err.Error(), "--any-version") || out != "" {
		t.Errorf("another version: %v\n%s", err, out)
	}
	if out, err := replayed(other, "--any-version"); err != nil ||
		!strings.Contains(out, "not compared; the saved history is 0123") {
		t.Errorf("another version, allowed: %v\n%s", err, out)
	}

	for _, tt := range []struct {
		args []string
		want string
	}{
		{[]string{"replay"}, "accepts 1 arg"},
		{[]string{"replay", "./none.yaml"}, "none.yaml"},
		{[]string{"replay", scenarioFile(t, tinyScenario)}, "sim run --scenario"},
		{[]string{"replay", path, "--grep", "("}, "not a regular expression"},
		{[]string{"run", "--from", "3s"}, "--timeline or --trace"},
		{[]string{"run", "--timeline", "-", "--json"}, "standard output"},
		{[]string{"run", "--timeline", "-", "--max-events", "0"}, "--max-events 0"},
		{[]string{"run", "--trace", "./no/such/dir/t.json"}, "no/such/dir"},
	} {
		out, _, err := runSplit(t.Context(), append([]string{"sim"}, tt.args...)...)
		if err == nil || !strings.Contains(err.Error(), tt.want) || out != "" {
			t.Errorf("%q: %v, %q; want an error with %q", tt.args, err, out, tt.want)
		}
	}
}

// TestSaveFailure checks that a saved failure can be replayed and run as a scenario, and that
// nothing is saved if the directory name is empty.
func TestSaveFailure(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	dir := filepath.Join(t.TempDir(), "failures")
	s := spec.Swarm(5, nil)
	report, err := scenario.Run(t.Context(), s, scenario.Options{Seed: 5})
	if err != nil {
		t.Fatal(err)
	}

	o := scenario.Outcome{
		Seed: 5, Scenario: s, Report: report, Failure: scenario.Failure{Kind: "test", Message: "planted"},
	}
	if err := saveFailure(t.Context(), "", o); err != nil {
		t.Error(err)
	}
	if err := saveFailure(t.Context(), dir, o); err != nil {
		t.Fatal(err)
	}

	file := failureFile(dir, 5)
	out, _, err := runSplit(t.Context(), "sim", "replay", file, "--quiet", "--grep", "^FAULT")
	if err != nil || !strings.Contains(out, "history "+report.History+": matches the saved run") {
		t.Errorf("%v\n%s", err, out)
	}

	out, _, err = runSplit(t.Context(), "sim", "run", "--scenario", file, "--seed", "5", "--quiet")
	if err != nil || historyOf(t, out) != report.History {
		t.Errorf("as a scenario: %v\n%s", err, out)
	}

	if err := saveFailure(t.Context(), file, o); err == nil || !strings.Contains(err.Error(), "save seed 5") {
		t.Errorf("saving below a regular file: %v", err)
	}
}

// TestWriteShrunk checks that the minimized run can be replayed and that its header summarizes the
// reduction.
func TestWriteShrunk(t *testing.T) {
	s, err := spec.Parse([]byte(tinyScenario))
	if err != nil {
		t.Fatal(err)
	}

	s.Name = "tiny"
	report, err := scenario.Run(t.Context(), s, scenario.Options{Seed: 4})
	if err != nil {
		t.Fatal(err)
	}

	before := *s
	before.Clients = 9

	r := &shrink.Result{
		Runs: 5, Done: true, First: scenario.Outcome{Scenario: &before}, Last: scenario.Outcome{
			Seed: 4, Scenario: s, Report: report, Failure: scenario.Failure{Kind: "a-sort", Message: "some words"},
		},
	}

	file := filepath.Join(t.TempDir(), "small.yaml")
	var out strings.Builder
	err = writeShrunk(t.Context(), &out, r, file)
	if err != nil || !strings.Contains(out.String(), "2 of 9 clients; 5 runs") ||
		!strings.Contains(out.String(), "seed 4 fails with a-sort: some words") {
		t.Errorf("%v, %q", err, out.String())
	}

	text, _ := os.ReadFile(file)
	for _, want := range []string{
		"# note: kept 2 of 9 clients", "# seed: 4", "# failure: some words", "# kind: a-sort",
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the file lacks %q:\n%s", want, text)
		}
	}

	if out, _, err := runSplit(t.Context(), "sim", "replay", file, "--quiet", "--timeline", ""); err != nil ||
		!strings.Contains(out, "matches the saved run") {
		t.Errorf("%v\n%s", err, out)
	}
}

// historyOf extracts from a printed report the hash that identifies the simulated run.
func historyOf(t *testing.T, out string) string {
	t.Helper()
	found := regexp.MustCompile(`history ([0-9a-f]{16})`).FindStringSubmatch(out)
	if found == nil {
		t.Fatalf("no history in\n%s", out)
	}
	return found[1]
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
