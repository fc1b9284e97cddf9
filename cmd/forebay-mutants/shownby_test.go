package main

import (
	"bytes"
	"context"
	"errors"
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
