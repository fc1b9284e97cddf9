package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const byTest = `file: system/a/b.go
bug: it forgets
contract: durability
shown-by: ./system/a TestMemory
why: nothing in a run asks again
--- find
	one
--- replace
	uno
--- end
`

// TestParseShownBy checks that a mutant file may have the keys "shown-by" and "why" instead of
// "seeds", but not in addition to it.
func TestParseShownBy(t *testing.T) {
	m, err := parse("name", byTest)
	if err != nil || m.ShownBy != (testRef{"./system/a", "TestMemory"}) ||
		m.Why != "nothing in a run asks again" || m.Seeds != 0 {
		t.Errorf("%v, %+v", err, m)
	}
	for _, c := range []struct{ from, to, want string }{
		{"why: nothing in a run asks again\n", "", "why is missing"},
		{"why:", "seeds: 4\nwhy:", "seeds is out of place"},
		{"why:", "explained: so\nwhy:", "explained is out of place"},
		{"shown-by: ./system/a TestMemory", "seeds: 4", "why is out of place"},
		{"./system/a TestMemory", "system/a TestMemory", "want a package and one of its tests"},
		{"./system/a TestMemory", "./system/a", "want a package and one of its tests"},
		{"./system/a TestMemory", "./system/a Test.*", "want a package and one of its tests"},
		{"./system/a TestMemory", "./system/a TestMemory TestOther", "want a package and one of its tests"},
		{"./system/a TestMemory", "./system/../a TestMemory", "want a package and one of its tests"},
		{"--- end", "--- bound\nfour\n--- replace\ntwo\n--- end", "a test sets its own"},
	} {
		if _, err := parse("name", strings.Replace(byTest, c.from, c.to, 1)); err == nil ||
			!strings.Contains(err.Error(), c.want) {
			t.Errorf("%q for %q: %v, want %q", c.to, c.from, err, c.want)
		}
	}
}

// TestShownByOutcomes checks mutants that name a unit test. The bug counts as detected if the test
// fails and as undetected if it passes. The mutant is invalid if the test also fails without the
// bug. No simulations run.
func TestShownByOutcomes(t *testing.T) {
	c, _ := fakeCampaign(verdict{failed: true, seed: 1, message: "the unchanged tree was swept"}, nil)
	mutants := namedMutants("shown", "passes", "broken")
	for _, m := range mutants {
		m.Seeds, m.ShownBy = 0, testRef{"./system/a", "TestMemory"}
	}
	c.test = func(_ context.Context, _, _ string, m *mutant) (verdict, error) {
		if m.Name == "broken" {
			return verdict{}, errors.New("it does not pass without the bug")
		}
		return verdict{failed: m.Name == "shown", message: "of " + m.Name}, nil
	}
	results, err := c.run(t.Context(), mutants)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{killedByTest, survived, invalid} {
		if results[i].Outcome != want {
			t.Errorf("%s: %s, want %s", mutants[i].Name, results[i].Outcome, want)
		}
	}
	var table bytes.Buffer
	printTable(&table, results, time.Second)
	for _, want := range []string{
		"killed by a test  seconds", "TestMemory", "SURVIVED: passes",
		"0 killed, 1 killed by a test, 0 explained, 1 survived",
	} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, &table)
		}
	}
	if checkResults(results[:1]) != nil || checkResults(results[:2]) == nil {
		t.Errorf("%v, %v", checkResults(results[:1]), checkResults(results[:2]))
	}
}

// TestRunTest builds a small module with and without a bug. It checks that runTest distinguishes a
// detected bug from a compile error, and from a test that is missing, skipped or always failing.
func TestRunTest(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	root := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":        "module m\n\ngo 1.21\n",
		"system/a/b.go": "package a\n\nfunc one() int { return 1 }\n",
		"system/a/b_test.go": `package a

import "testing"

func TestOne(t *testing.T) {
	if got := one(); got != 1 {
		t.Errorf("one is %d", got)
	}
}

func TestOther(t *testing.T)   {}
func TestSkipped(t *testing.T) { t.Skip() }
func TestFailing(t *testing.T) { t.Fatal("always") }
`,
	} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700),
			os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		test, replace string
		want          verdict
		err           string
	}{
		{"TestOne", "return 2", verdict{failed: true, message: "one is 2"}, ""},
		{"TestOne", `panic("no")`, verdict{failed: true, message: "panic: no [recovered, repanicked]"}, ""},
		{"TestOther", "return 2", verdict{message: "TestOther passes with the bug"}, ""},
		{"TestOne", "return nothing", verdict{}, "build failed"},
		{"TestNone", "return 2", verdict{}, "TestNone was not run"},
		{"TestSkipped", "return 2", verdict{}, "TestSkipped was not run"},
		{"TestFailing", "return 2", verdict{}, "does not pass without the bug: always"},
	} {
		m := &mutant{
			Name: "m", ShownBy: testRef{"./system/a", c.test},
			edits: []edit{{file: "system/a/b.go", find: "return 1", replace: c.replace}},
		}
		got, err := runTest(t.Context(), root, t.TempDir(), m)
		if c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) ||
			c.err == "" && (err != nil || got != c.want) {
			t.Errorf("%s, %s: %+v, %v; want %+v, %q", c.test, c.replace, got, err, c.want, c.err)
		}
		if there := m.ShownBy.check(root) == nil; there == (c.test == "TestNone") {
			t.Errorf("%s is there: %v", c.test, there)
		}
	}
	hangs := filepath.Join(root, "hangs")
	if err := os.WriteFile(hangs, []byte("#!/bin/sh\nexec sleep 600\n"),
		0o700); err != nil { //nolint:gosec // the script must be executable
		t.Fatal(err)
	}
	if got, err := runTestBinary(t.Context(), hangs, root, "TestOne", 50*time.Millisecond); err != nil ||
		!strings.Contains(got.message, "TestOne hangs") {
		t.Errorf("%+v, %v", got, err)
	}
}
