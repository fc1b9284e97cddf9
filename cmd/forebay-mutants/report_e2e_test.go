//go:build e2e

package main

import (
	"os/exec"
	"strings"
	"testing"
)

func TestOnlyResultsKeepCommitClean(t *testing.T) {
	root := t.TempDir()
	for _, step := range []struct {
		script string
		dirty  bool
	}{
		{"git init -q; mkdir results; touch results/raw.csv main.go; git add .; " +
			"git -c user.name=test -c user.email=test@example.com commit -qm first", false},
		{"echo new > results/raw.csv", false},
		{"echo new > main.go", true},
	} {
		shell := exec.CommandContext(t.Context(), "sh", "-ec", step.script)
		shell.Dir = root
		if out, err := shell.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", step.script, err, out)
		}

		if got := commitOf(t.Context(), root); got == "" || strings.HasSuffix(got, "-dirty") != step.dirty {
			t.Errorf("after %s: the commit is %q, want dirty %v", step.script, got, step.dirty)
		}
	}
}
