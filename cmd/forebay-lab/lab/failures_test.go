package lab

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// failingBinary returns a fake forebay binary that logs an error and exits immediately.
func failingBinary(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "forebay")
	if err := os.WriteFile(path, []byte("#!/bin/sh\necho 'fake disk error' >&2\nexit 3\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// setTempDir points TMPDIR at a new directory and returns it.
func setTempDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	return dir
}

// TestCrashPrintsSeed checks that crash prints its seed first, and that a failed run still prints
// its report and the location of its logs.
func TestCrashPrintsSeed(t *testing.T) {
	setTempDir(t)
	binary := failingBinary(t)
	out, _, err := runSplit(t.Context(), "crash", "--kills", "1", "--seed", "77", "--forebay", binary)
	if err == nil || !strings.HasPrefix(out, "crash: seed 77\n") || !strings.Contains(err.Error(), "seed 77") {
		t.Fatalf("%v\n%s", err, out)
	}

	var report struct{ Kills, Acknowledged int }
	if e := json.Unmarshal([]byte(strings.TrimPrefix(out, "crash: seed 77\n")), &report); e != nil ||
		report.Kills != 0 {
		t.Errorf("%v, %+v\n%s", e, report, out)
	}

	_, kept, ok := strings.Cut(err.Error(), "kept in ")
	if _, statErr := os.Stat(filepath.Join(strings.TrimSpace(kept), "m1.log")); !ok || statErr != nil {
		t.Errorf("logs are not where the error says: %v, %v", err, statErr)
	}

	out, _, _ = runSplit(t.Context(), "crash", "--kills", "1", "--forebay", binary)
	if seed, _, _ := strings.Cut(strings.TrimPrefix(out, "crash: seed "), "\n"); len(seed) < 10 {
		t.Errorf("time-based seed = %q", seed)
	}
}

// TestEmptyExperimentsRejected checks that flags that would measure nothing are rejected before
// anything starts.
func TestEmptyExperimentsRejected(t *testing.T) {
	for _, args := range [][]string{
		{"crash", "--kills", "0"}, {"crash", "--kills", "-3"},
	} {
		dir := setTempDir(t)
		out, errs, err := runSplit(t.Context(), append(args, "--forebay", filepath.Join(dir, "none"))...)
		if err == nil || out != "" || errs != "" {
			t.Errorf("%q: %v, %q, %q", args, err, out, errs)
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("%q left %v", args, left)
		}
	}
}

// TestNoLeftoverFiles checks that an experiment that cannot start its binary removes its temporary
// directory.
func TestNoLeftoverFiles(t *testing.T) {
	source := t.TempDir()
	dir := setTempDir(t)
	for _, args := range [][]string{
		{"demo", "--files", "1"}, {"crash", "--kills", "1"}, {"workload", "run", "mdtest-easy", "--target", "forebay"},
	} {
		if _, _, err := runSplit(t.Context(),
			append(args, "--forebay", filepath.Join(source, "none"))...); err == nil ||
			!strings.Contains(err.Error(), "start m1") {
			t.Errorf("%q: %v", args, err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("%q left %v, %v", args, left, err)
		}
	}
}
