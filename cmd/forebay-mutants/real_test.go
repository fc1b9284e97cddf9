//go:build e2e

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestCheckReal checks that only a linearizability violation counts as detecting a bug, and that
// any other failure is returned only if no seed finds a violation.
func TestCheckReal(t *testing.T) {
	for name, c := range map[string]struct {
		script string
		want   verdict
		err    string
	}{
		"linearizable": {`exit 0`, verdict{}, ""},
		"a violation": {
			`case "$*" in *"--seed 2 "*) printf 'verdict: violation (in 1 s)\n  key-1-2: get: stale\n'; exit 2;; esac`,
			verdict{failed: true, seed: 2, message: "key-1-2: get: stale"}, "",
		},
		"no leader": {
			`echo "no master leads" >&2; exit 1`, verdict{},
			"seed 3 ended without a verdict: exit status 1: no master leads",
		},
		"no leader, then a violation": {
			`case "$*" in *"--seed 1 "*) exit 1;; *) exit 2;; esac`,
			verdict{failed: true, seed: 2, message: "a violation"}, "",
		},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "forebay-lab"), []byte("#!/bin/sh\n"+c.script+"\n"),
			0o755); err != nil {
			t.Fatal(err)
		}
		got, err := checkReal(t.Context(), dir, 3)
		if got != c.want || (err == nil) != (c.err == "") || (err != nil && !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}
