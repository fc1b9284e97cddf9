package main

import (
	"strings"
	"testing"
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

// TestParseShownBy checks that a mutant file may name a test, if it says why.
func TestParseShownBy(t *testing.T) {
	m, err := parse("name", byTest)
	if err != nil || m.ShownBy != (testRef{"./system/a", "TestMemory"}) ||
		m.Why != "nothing in a run asks again" {
		t.Errorf("%v, %+v", err, m)
	}

	for _, c := range []struct{ from, to, want string }{
		{"why: nothing in a run asks again\n", "", "why is missing"},
		{"./system/a TestMemory", "system/a TestMemory", "want a package and one of its tests"},
		{"./system/a TestMemory", "./system/a", "want a package and one of its tests"},
		{"./system/a TestMemory", "./system/a Test.*", "want a package and one of its tests"},
		{"./system/a TestMemory", "./system/a TestMemory TestOther", "want a package and one of its tests"},
		{"./system/a TestMemory", "./system/../a TestMemory", "want a package and one of its tests"},
	} {
		if _, err := parse("name", strings.Replace(byTest, c.from, c.to, 1)); err == nil ||
			!strings.Contains(err.Error(), c.want) {
			t.Errorf("%q for %q: %v, want %q", c.to, c.from, err, c.want)
		}
	}
}
