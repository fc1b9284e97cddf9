package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// fakeChecker builds and runs nothing, and looks up each verdict by the mutant's name.
type fakeChecker struct {
	unchanged error
	verdicts  map[string]verdict
}

func (f fakeChecker) checkUnchanged(context.Context, []*mutant) error { return f.unchanged }

func (f fakeChecker) check(_ context.Context, m *mutant, passed int) (verdict, error) {
	if m.Name == "broken" {
		return verdict{}, errors.New("does not build")
	}
	if v := f.verdicts[m.Name]; v.seed == 0 || v.seed > passed {
		return v, nil
	}
	return verdict{}, nil
}

func fakeCampaign(unchanged error, verdicts map[string]verdict) (*campaign, *bytes.Buffer) {
	var progress bytes.Buffer
	return &campaign{checker: fakeChecker{unchanged, verdicts}, seeds: 10, jobs: 2, progress: &progress}, &progress
}

func namedMutants(names ...string) (all []*mutant) {
	for _, name := range names {
		all = append(all, &mutant{Name: name, Contract: "linearizability", Bug: "of " + name})
	}
	return all
}

// TestOutcomes checks how each possible outcome appears in the table, the JSON report and the
// overall result. Only the sweep counts toward the rate.
func TestOutcomes(t *testing.T) {
	mutants := namedMutants("shown", "hidden", "broken", "excused", "tested", "test-passes", "swept-first")
	mutants[3].Why = "equivalent"
	for _, m := range mutants[4:] {
		m.ShownBy, m.Why = testRef{"./p", "TestP"}, "it is rare"
	}

	c, progress := fakeCampaign(nil, map[string]verdict{
		"shown": {failed: true, seed: 3, message: "it is lost"}, "hidden": {reachedBy: 2},
		"swept-first": {failed: true},
	})
	c.test = func(_ context.Context, m *mutant) (verdict, error) { return verdict{failed: m.Name == "tested"}, nil }

	results, err := c.run(t.Context(), mutants)
	if err != nil {
		t.Fatal(err)
	}

	for i, want := range []string{killed, survived, invalid, explained, killedByTest, survived, killed} {
		if results[i].Outcome != want || results[i].Name != mutants[i].Name {
			t.Errorf("%s: %s, want %s", mutants[i].Name, results[i].Outcome, want)
		}
	}

	var table bytes.Buffer
	printTable(&table, results, time.Second)

	for _, want := range []string{
		"it is lost", "SURVIVED: hidden: of hidden", "INVALID: broken: of broken: does not build",
		"7 mutants in 1 s: the sweep reached 3 and killed 2 (28.6%)",
		"1 killed by a test, 1 explained, 2 survived, 1 invalid",
	} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, &table)
		}
	}

	if !strings.Contains(progress.String(), "7 of 7, about 0s to go") {
		t.Errorf("progress:\n%s", progress)
	}
	if err := checkResults(results); err == nil || !strings.Contains(err.Error(), "3 of 7") {
		t.Errorf("%v", err)
	}
	if err := checkResults([]result{results[0], results[3], results[4]}); err != nil {
		t.Errorf("expected outcomes were rejected: %v", err)
	}

	path := filepath.Join(t.TempDir(), "out.json")
	if err := writeJSON(path, newReport("abc1234", []string{"-x"}, results)); err != nil {
		t.Fatal(err)
	}

	text, err := os.ReadFile(path)
	var back struct {
		Command string
		Killed  int
		Mutants []struct {
			Name string
			Seed int
		}
	}
	if err != nil || json.Unmarshal(text, &back) != nil || back.Killed != 2 || len(back.Mutants) != 7 ||
		back.Mutants[0].Seed != 3 || back.Command != "mutants -x" {
		t.Errorf("%v\n%s", err, text)
	}
}

// TestUnchangedTree checks that a failure of the unchanged code stops the command, and so does an
// interruption.
func TestUnchangedTree(t *testing.T) {
	failure := errors.New("seed 5 fails")
	c, _ := fakeCampaign(failure, nil)
	if _, err := c.run(t.Context(), namedMutants("a")); !errors.Is(err, failure) {
		t.Errorf("%v", err)
	}

	c, _ = fakeCampaign(nil, nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.run(ctx, namedMutants("a", "b")); !errors.Is(err, context.Canceled) {
		t.Errorf("interrupted: %v", err)
	}
}

// TestSeedsFor checks which seeds are run for a mutant, and which count as reaching it.
func TestSeedsFor(t *testing.T) {
	const source = `package a

import "io"

const limit = 1

func f(err error) int {
	if err == io.EOF {
		return limit
	}
	return 0
}
`

	files := []string{"a.go"}
	var c coverage
	for _, profile := range []string{
		"mode: set\n" + module + "a.go:7.23,8.19 1 0\n" + module + "b.go:7.23,12.2 1 1\n",
		module + "a.go:7.23,8.19 1 1\n" + module + "a.go:8.19,10.3 1 0\n",
		module + "a.go:7.23,8.19 1 1\n" + module + "a.go:8.19,10.3 1 1\n",
	} {
		c = append(c, executedBlocks([]byte(profile), files))
	}

	withImport := edit{"a.go", `"io"`, `"io"; import "os"`}
	for _, want := range []struct {
		edit      edit
		seeds     []int
		reachedBy int
	}{
		{edit{"a.go", "err == io.EOF", "err != nil"}, []int{2, 3}, 2},
		{edit{"a.go", "if err == io.EOF {\nreturn limit", "if err == io.EOF {\nreturn 2"}, []int{2, 3}, 1},
		{edit{"a.go", "limit = 1", "limit = 2"}, []int{1, 2, 3}, 0},
	} {
		m := &mutant{edits: []edit{withImport, want.edit}}
		sites, err := m.sites(func(string) (string, error) { return source, nil })
		seeds, reachedBy := c.seedsFor(sites)
		if err != nil || !slices.Equal(seeds, want.seeds) || reachedBy != want.reachedBy {
			t.Errorf("%q: seeds %v, reached by %d, %v", want.edit.replace, seeds, reachedBy, err)
		}
	}
}

// TestOptions checks that invalid flags and unknown mutant names are rejected.
func TestOptions(t *testing.T) {
	for _, args := range [][]string{
		{"extra"}, {"-jobs", "0"}, {"-seeds", "-1"}, {"-seeds", "99999999"}, {"-bogus"},
	} {
		if _, err := parseOptions(args, &bytes.Buffer{}); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}

	all := namedMutants("rename-a", "rename-b", "other")
	for only, want := range map[string]int{"": 3, "other": 1, "rename*": 2, "other,rename-b": 2} {
		if got, err := selectMutants(all, only); err != nil || len(got) != want {
			t.Errorf("%q: %d, %v", only, len(got), err)
		}
	}

	for _, only := range []string{"rename", "other,none", "none*"} {
		if _, err := selectMutants(all, only); err == nil {
			t.Errorf("%q was accepted", only)
		}
	}
}
