package main

import "testing"

func TestReplaceCode(t *testing.T) {
	for _, tt := range []struct {
		source, find, replacement, want string
		matches                         int
	}{
		{"x\nf(a,\n\tb) // why\ny", "\tf(a, b)\n", "\tg(a) // bug\n", "x\ng(a) // why\ny", 1},
		{"f(\"a \" +\n\"b\")", `f("a b")`, "g()", "g()", 1},
		{"T{A: 1,\nB: 2,\n}", "A: 1,\n", "A: 3,\n", "T{A: 3,\nB: 2,\n}", 1},
		{"T{A: 1,\nB: 2,\n}", "A: 1,\n", "", "T{\nB: 2,\n}", 1},
		{"f(); f()", "f()", "g()", "f(); f()", 2},
		{"// f()\nff()", "f()", "g()", "// f()\nff()", 0},
	} {
		got, matches := replaceCode(tt.source, tt.find, tt.replacement)
		if got != tt.want || matches != tt.matches {
			t.Errorf("%q in %q: got %q with %d matches, want %q with %d",
				tt.find, tt.source, got, matches, tt.want, tt.matches)
		}
	}
}
