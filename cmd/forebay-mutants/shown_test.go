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
contract: C3
shown-by: ./system/a TestMemory
why: nothing in a run asks again
--- find
	one
--- replace
	uno
--- end
`

// TestParseShown: a test and why stand in for seeds, and not beside them.
func TestParseShown(t *testing.T) {
	m, err := parse("name", byTest)
	if err != nil || m.ShownBy != (shown{"./system/a", "TestMemory"}) || m.Why != "nothing in a run asks again" || m.Seeds != 0 {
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
		if _, err := parse("name", strings.Replace(byTest, c.from, c.to, 1)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q for %q: %v, want %q", c.to, c.from, err, c.want)
		}
	}
}

// TestShownOutcomes: a test that fails with the bug kills; one that passes with it leaves a survivor; one that does not pass
// without it is unfit. No seed is swept for them.
func TestShownOutcomes(t *testing.T) {
	c, _ := fake(verdict{failed: true, seed: 1, words: "the unchanged tree was swept"}, nil)
	mutants := named("shown", "passes", "broken")
	for _, m := range mutants {
		m.Seeds, m.ShownBy = 0, shown{"./system/a", "TestMemory"}
	}
	c.test = func(_ context.Context, _, _ string, m *mutant) (verdict, error) {
		if m.Name == "broken" {
			return verdict{}, errors.New("it does not pass without the bug")
		}
		return verdict{failed: m.Name == "shown", words: "of " + m.Name}, nil
	}
	results, err := c.run(t.Context(), mutants)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{tested, survived, unfit} {
		if results[i].Outcome != want {
			t.Errorf("%s: %s, want %s", mutants[i].Name, results[i].Outcome, want)
		}
	}
	var table bytes.Buffer
	printTable(&table, results, time.Second)
	for _, want := range []string{"killed by a test  seconds", "TestMemory", "SURVIVED: passes", "0 killed, 1 killed by a test, 0 explained, 1 survived"} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, &table)
		}
	}
	if judge(results[:1]) != nil || judge(results[:2]) == nil {
		t.Errorf("%v, %v", judge(results[:1]), judge(results[:2]))
	}
}

// TestRunTest builds a small module with and without a bug. What does not compile with it, is not there, is skipped, or fails
// anyway is told apart from what the bug breaks.
func TestRunTest(t *testing.T) {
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
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		test, replace string
		want          verdict
		err           string
	}{
		{"TestOne", "return 2", verdict{failed: true, words: "one is 2"}, ""},
		{"TestOne", `panic("no")`, verdict{failed: true, words: "panic: no [recovered, repanicked]"}, ""},
		{"TestOther", "return 2", verdict{words: "TestOther passes with it"}, ""},
		{"TestOne", "return nothing", verdict{}, "it does not build"},
		{"TestNone", "return 2", verdict{}, "TestNone was not run"},
		{"TestSkipped", "return 2", verdict{}, "TestSkipped was not run"},
		{"TestFailing", "return 2", verdict{}, "does not pass without the bug: always"},
	} {
		m := &mutant{Name: "m", ShownBy: shown{"./system/a", c.test}, edits: []edit{{file: "system/a/b.go", find: "return 1", replace: c.replace}}}
		got, err := runTest(t.Context(), root, t.TempDir(), m)
		if c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) || c.err == "" && (err != nil || got != c.want) {
			t.Errorf("%s, %s: %+v, %v; want %+v, %q", c.test, c.replace, got, err, c.want, c.err)
		}
		if there := m.ShownBy.check(root) == nil; there == (c.test == "TestNone") {
			t.Errorf("%s is there: %v", c.test, there)
		}
	}
	hangs := filepath.Join(root, "hangs")
	if err := os.WriteFile(hangs, []byte("#!/bin/sh\nexec sleep 600\n"), 0o700); err != nil { //nolint:gosec // it is run
		t.Fatal(err)
	}
	if got, err := judgeTest(t.Context(), hangs, root, "TestOne", 50*time.Millisecond); err != nil || !strings.Contains(got.words, "TestOne hangs") {
		t.Errorf("%+v, %v", got, err)
	}
}
