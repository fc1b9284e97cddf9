package main

import (
	"cmp"
	"go/format"
	"strings"
	"testing"
)

// TestFix checks each rule's rewriting, and that code whose meaning could change is left alone.
func TestFix(t *testing.T) {
	const step = "err = g()\nif err != nil {\nreturn\n}\n"
	for _, tt := range []struct{ body, want string }{ // An empty want means no change.
		{"if x.n++; a {\n}", "x.n++\nif a {\n}"},
		{"if g(); a {\n}", "g()\nif a {\n}"},
		{"if x.n, err = g(); err != nil {\n}", "x.n, err = g()\nif err != nil {\n}"},
		{"switch g(); {\n}", "g()\nswitch {\n}"},
		{"if a {\nreturn\n} else if g(); b {\n}", "if a {\nreturn\n}\ng()\nif b {\n}"},
		{"if a {\n} else if g(); b {\n}", "if a {\n} else {\ng()\nif b {\n}\n}"},
		{"if c := g(); a {\nreturn\n} else if c++; b {\n}", "if c := g(); a {\nreturn\n} else {\nc++\nif b {\n}\n}"},
		{"if err := g(); err != nil {\n}", ""},
		{"if _, err = g(); err != nil {\n}", ""},

		{"g(a && b || c && (d || e && a))", "g((a && b) || (c && (d || (e && a))))"},

		{"a, c, d := 1, 2, 3 // why", "// why\na = 1\nc := 2\nd := 3"},
		{"c, d := g(), h()", "c := g()\nd := h()"},
		{"c, d := g(1), g(2)", ""},
		{"a, b, x = b, x, a", ""},
		{"x.n, a = 1, x.get()", ""},
		{"c, d := x.n, x.next()", ""},
		{"a, x[a], b = 1, 2, 3", ""},

		{step + step, ""},
		{step + step + "defer h()\n" + step + "return", step + "\n" + step + "defer h()\n\n" + step + "return"},
	} {
		got, err := fix(function(t, tt.body))
		if want := function(t, cmp.Or(tt.want, tt.body)); err != nil || string(got) != string(want) {
			t.Errorf("got %v:\n%s\nwant:\n%s", err, got, want)
		}
	}
}

// function returns a formatted file with one function.
func function(t *testing.T, body string) []byte {
	text, err := format.Source([]byte("package p\nfunc f(a, b, x T) {\n" + strings.TrimSpace(body) + "\n}\n"))
	if err != nil {
		t.Fatal(err)
	}
	return text
}
