//go:build e2e

package main

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestSweep checks, with fake binaries, that a sweep reports its failing seed, and that a hang,
// a crash and a silent nonzero exit count as failures.
func TestSweep(t *testing.T) {
	script := func(text string) string {
		path := filepath.Join(t.TempDir(), "sh")
		if err := os.WriteFile(path, []byte("#!/bin/sh\n"+text),
			0o700); err != nil { //nolint:gosec // the script must be executable
			t.Fatal(err)
		}
		return path
	}

	for name, c := range map[string]struct {
		text  string
		limit time.Duration
		want  verdict
	}{
		"fails": {
			"echo sim: seed 2: lost >&2; exit 1", time.Minute, verdict{failed: true, seed: 2, message: "lost"},
		},
		"hangs": {
			"exec sleep 600", 200 * time.Millisecond, verdict{failed: true, message: "hangs: not finished after 0s"},
		},
		"dies": {"exit 3", time.Minute, verdict{failed: true, message: "exit status 3"}},
		"passes": {
			`[ "$*" = "2 9" ]`,
			time.Minute, verdict{},
		},
		"panics": {"echo panic: what >&2; exit 2", time.Minute, verdict{failed: true, message: "panic: what"}},
	} {
		if got, err := sweep(t.Context(), script(c.text), []int{2, 9}, c.limit); err != nil || got != c.want {
			t.Errorf("%s: %+v, %v; want %+v", name, got, err, c.want)
		}
	}

	if _, err := sweep(t.Context(), filepath.Join(t.TempDir(), "none"), nil, time.Minute); err == nil {
		t.Error("sweeping a missing binary succeeded")
	}
}
