//go:build e2e

package main

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestSweep checks, with fake binaries, that a sweep is stopped at its first failing seed, that a
// hang is detected, and that a silent nonzero exit counts as a failure.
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
			"echo sim: seed 2: lost >&2; exec sleep 600", time.Minute, verdict{failed: true, seed: 2, message: "lost"},
		},
		"hangs": {
			"exec sleep 600", 200 * time.Millisecond, verdict{failed: true, message: "hangs: not finished after 0s"},
		},
		"dies": {"exit 3", time.Minute, verdict{failed: true, message: "exited with code 3"}},
		"passes": {
			`[ "$*" = "9" ]`,
			time.Minute, verdict{},
		},
		"sometimes": {
			"echo 'sim: no seed reached [x]' >&2; exit 1", time.Minute,
			verdict{failed: true, unreached: true, message: "sim: no seed reached [x]"},
		},
	} {
		if got, err := sweep(t.Context(), script(c.text), 9, c.limit, &skippedSeeds{}); err != nil || got != c.want {
			t.Errorf("%s: %+v, %v; want %+v", name, got, err, c.want)
		}
	}

	if _, err := sweep(t.Context(), filepath.Join(t.TempDir(), "none"), 9, time.Minute, &skippedSeeds{}); err == nil {
		t.Error("sweeping a missing binary succeeded")
	}
}
