package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// fakeCampaign returns a campaign that builds and runs nothing, and looks up each verdict by the
// mutant's name.
func fakeCampaign(unchanged verdict, verdicts map[string]verdict) (*campaign, *bytes.Buffer) {
	var progress bytes.Buffer
	return &campaign{
		dir: "d", jobs: 2, progress: &progress,
		build: func(_ context.Context, _ string, m *mutant, _ string) error {
			if m != nil && m.Name == "broken" {
				return errors.New("does not build")
			}
			return nil
		},
		sweep: func(_ context.Context, binary string, _ int, _ time.Duration, _ *skippedSeeds) (verdict, error) {
			if name := filepath.Base(binary); name != "unchanged" {
				return verdicts[name], nil
			}
			return unchanged, nil
		},
	}, &progress
}

func namedMutants(names ...string) (all []*mutant) {
	for _, name := range names {
		all = append(all, &mutant{Name: name, Seeds: 10, Contract: "linearizability", Bug: "of " + name})
	}
	return all
}

// TestOutcomes checks how each possible outcome appears in the table, the JSON report and the
// overall result.
func TestOutcomes(t *testing.T) {
	mutants := namedMutants("shown", "hidden", "broken", "excuse", "boast", "whole")
	mutants[3].Explained, mutants[4].Explained = "equivalent", "equivalent"

	c, progress := fakeCampaign(verdict{}, map[string]verdict{
		"shown": {failed: true, seed: 3, message: "it is lost"},
		"boast": {failed: true, seed: 4, message: "shown all the same"},
		"whole": {failed: true, unreached: true, message: "sim: no seed reached [read]"},
	})

	results, err := c.run(t.Context(), mutants)
	if err != nil {
		t.Fatal(err)
	}

	for i, want := range []string{killed, survived, invalid, explained, wronglyKilled, killed} {
		if results[i].Outcome != want || results[i].Name != mutants[i].Name {
			t.Errorf("%s: %s, want %s", mutants[i].Name, results[i].Outcome, want)
		}
	}

	var table bytes.Buffer
	printTable(&table, results, time.Second)

	for _, want := range []string{
		"it is lost", "SURVIVED: hidden: of hidden", "INVALID: broken: of broken: does not build", "KILLED: boast",
		"6 mutants in 1 s: 2 killed, 0 killed by a test, 1 explained, 1 survived, 1 killed though " +
			"explained, 1 invalid",
	} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, &table)
		}
	}

	if !strings.Contains(progress.String(), "6 of 6, about 0s to go") {
		t.Errorf("progress:\n%s", progress)
	}
	if err := checkResults(results); err == nil || !strings.Contains(err.Error(), "3 of 6") {
		t.Errorf("%v", err)
	}
	if err := checkResults([]result{results[0], results[3], results[5]}); err != nil {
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
	if err != nil || json.Unmarshal(text, &back) != nil || back.Killed != 2 || len(back.Mutants) != 6 ||
		back.Mutants[0].Seed != 3 || back.Command != "mutants -x" {
		t.Errorf("%v\n%s", err, text)
	}
}

// TestBounds checks mutants that lower a limit in addition to injecting a bug. Such a mutant is
// invalid if the lower limit alone causes a failure. Otherwise it is simulated with both edits.
func TestBounds(t *testing.T) {
	for _, alone := range []verdict{{}, {failed: true, seed: 2, message: "too low"}} {
		c, _ := fakeCampaign(verdict{}, nil)
		var built *mutant
		c.build = func(_ context.Context, _ string, m *mutant, _ string) error { built = m; return nil }

		c.sweep = func(context.Context, string, int, time.Duration, *skippedSeeds) (verdict, error) {
			switch {
			case built == nil:
				return verdict{}, nil
			case len(built.edits) == 1:
				return alone, nil
			}
			return verdict{failed: true, seed: 9}, nil
		}

		m := namedMutants("m")
		m[0].edits = []edit{{find: "bug"}, {find: "bound", bound: true}}
		want := killed
		if alone.failed {
			want = invalid
		}
		if results, err := c.run(t.Context(), m); err != nil || results[0].Outcome != want ||
			(alone.failed && !strings.Contains(results[0].Message, "bounds alone fail seed 2")) {
			t.Errorf("%+v: %+v, %v", alone, results, err)
		}
	}
}

// TestUnchangedTree checks that a seed that fails on the unchanged code stops the command, unless
// -skip-failing-seeds is set. It also checks that missing coverage does not count as detecting a
// bug if the unchanged code lacks that coverage too.
func TestUnchangedTree(t *testing.T) {
	c, _ := fakeCampaign(verdict{failed: true, seed: 5, message: "it is lost"}, nil)
	if _, err := c.run(t.Context(), namedMutants("a")); err == nil || !strings.Contains(err.Error(), "fails seed 5") {
		t.Errorf("%v", err)
	}

	c.skipFailingSeeds = true
	c.sweep = func(_ context.Context, _ string, _ int, _ time.Duration, skipped *skippedSeeds) (verdict, error) {
		for seed := range 7 {
			if (seed == 5 || seed == 6) && !skipped.skip(seed) {
				return verdict{failed: true, seed: seed}, nil
			}
		}
		return verdict{}, nil
	}

	if results, err := c.run(t.Context(), namedMutants("a")); err != nil || results[0].Outcome != survived ||
		len(c.skipped.seeds) != 2 {
		t.Errorf("failing seeds were not skipped: %v, %v, %v", results, err, c.skipped)
	}

	missing := verdict{failed: true, unreached: true, message: "sim: no seed reached [read]"}
	c, _ = fakeCampaign(missing, map[string]verdict{"a": missing})
	if results, err := c.run(t.Context(), namedMutants("a")); err != nil || results[0].Outcome != survived {
		t.Errorf("%+v, %v", results, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.run(ctx, namedMutants("a", "b")); !errors.Is(err, context.Canceled) {
		t.Errorf("interrupted: %v", err)
	}
}

// TestScanSweepOutput checks that the verdict holds the first failing seed, or the panic message of
// a crashed process.
func TestScanSweepOutput(t *testing.T) {
	for text, want := range map[string]verdict{
		"sim: 50 of 100 seeds\nsim: seed 60: left out\nsim: seed 61: at 3s: lost\nsim: seed 70: x\n": {
			failed: true, seed: 61, message: "at 3s: lost",
		},
		"sim: 50 of 100 seeds\n": {},
		"sim: no seed reached [list]: run more seeds\n": {
			failed: true, unreached: true, message: "sim: no seed reached [list]: run more seeds",
		},
		"panic: what\n\ngoroutine 1\n": {failed: true, message: "panic: what"},
		"fatal error: all goroutines are asleep\n": {
			failed: true, message: "fatal error: all goroutines are asleep",
		},
	} {
		if got := scanSweepOutput(strings.NewReader(text), &skippedSeeds{seeds: map[int]bool{60: true}}); got != want {
			t.Errorf("%q: %+v, want %+v", text, got, want)
		}
	}
}

// TestOptions checks that invalid flags and unknown mutant names are rejected.
func TestOptions(t *testing.T) {
	for _, args := range [][]string{
		{"extra"}, {"-jobs", "0"}, {"-jobs", "3"}, {"-seeds", "-1"}, {"-seeds", "99999999"}, {"-bogus"},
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

// TestLateSeedIsCheckedUnchanged checks that a high seed does not count as a detection if it also
// fails without the bug.
func TestLateSeedIsCheckedUnchanged(t *testing.T) {
	const late = usualSeeds + 1
	c, _ := fakeCampaign(verdict{}, nil)
	c.sweep = func(_ context.Context, _ string, seeds int, _ time.Duration, _ *skippedSeeds) (verdict, error) {
		return verdict{failed: seeds >= late, seed: late}, nil
	}

	if _, err := c.run(t.Context(), []*mutant{{Name: "late", Seeds: late}}); err == nil {
		t.Error("the failure of the unchanged tree went unnoticed")
	}
}

// TestSweepBeforeTest checks that a mutant with both seeds and a test is credited to the test only
// if the sweep misses it.
func TestSweepBeforeTest(t *testing.T) {
	c, _ := fakeCampaign(verdict{}, map[string]verdict{"found": {failed: true, seed: 2}})
	c.test = func(context.Context, string, string, *mutant) (verdict, error) { return verdict{failed: true}, nil }

	mutants := namedMutants("found", "missed")
	for _, m := range mutants {
		m.ShownBy = testRef{"./p", "TestP"}
	}

	results, err := c.run(t.Context(), mutants)
	if err != nil || results[0].Outcome != killed || results[1].Outcome != killedByTest {
		t.Errorf("%+v, %v", results, err)
	}
}
