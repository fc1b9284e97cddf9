package main

import (
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	retired, err := parseWords("# comment\nloan, lend: backing file\nsees to it: ensures\nnobody: name the subject\n")
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		name, text string
		problems   int
	}{
		{"a.go", "func takeLoan()", 1},
		{"a.proto", "bool may_lend = 1;", 1},
		{"loan.go", "", 1},
		{"a.md", "The leader sees to it.", 1},
		{"a.md", "A calendar of the user `nobody`.", 0},
		{"a.go", "\t// " + strings.Repeat("x", 93), 0},
		{"a.go", "\t// " + strings.Repeat("x", 94), 1},
	} {
		if got := check(tt.name, tt.text, retired); len(got) != tt.problems {
			t.Errorf("%s, %q: got %q, want %d problems", tt.name, tt.text, got, tt.problems)
		}
	}

	if _, err := parseWords("loan\n"); err == nil {
		t.Error("a word without a replacement was accepted")
	}
}
