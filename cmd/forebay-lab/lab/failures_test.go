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

// TestServerExits checks that when a server exits unexpectedly, every experiment fails with the
// server's log output, prints no figures or success message, and writes no results.
func TestServerExits(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	setTempDir(t)
	binary, source, results := failingBinary(t), t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(source, "file"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"demo", "--source", source}, {"demo", "--source", source, "--json"}, {"crash", "--kills", "1", "--seed", "5"},
		{"bench", "--only", "network", "--out", results}, {"bench", "--only", "data", "--runs", "1", "--out", results},
		{"calibrate", "--out", filepath.Join(results, "model.json")}, {"fidelity", "--out", results},
		{"failover", "--kills", "1", "--out", results}, {"clients", "--clients", "5", "--out", results},
		{"catch-up", "--out", results},
	} {
		if args[2] == "data" && testing.Short() {
			continue
		}
		out, _, err := runSplit(t.Context(), append(args, "--forebay", binary)...)
		if err == nil || !strings.Contains(err.Error(), "exited unexpectedly") ||
			!strings.Contains(err.Error(), "fake disk error") {
			t.Errorf("%q: %v", args, err)
		}
		for _, success := range []string{"checks held", "0 lost", "| measurement", "ops/s", "version", "| workload"} {
			if strings.Contains(out, success) {
				t.Errorf("%q failed but printed %q:\n%s", args, success, out)
			}
		}
		if args[len(args)-1] == "--json" && out != "" {
			t.Errorf("%q failed but printed a report: %s", args, out)
		}
	}
	if left, err := os.ReadDir(results); err != nil || len(left) > 0 {
		t.Errorf("failed experiments left results: %v, %v", left, err)
	}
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
		{"crash", "--kills", "0"}, {"crash", "--kills", "-3"}, {"bench", "--runs", "0"}, {"bench", "--runs", "-1"},
		{"bench", "--files", "0"},
		{"bench", "--files", "-5"}, {"bench", "--only", "lookups", "--files", "100"}, {"bench", "--only", "lookups,"},
		{"fuse", "--only", "small,nothing"},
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
	if err := os.WriteFile(filepath.Join(source, "file"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	dir := setTempDir(t)
	for _, args := range [][]string{
		{"demo", "--source", source}, {"crash", "--kills", "1"}, {"bench", "--only", "network"},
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

// TestBenchWritesResults checks that bench runs only the selected groups, prints the table, and
// with --out writes the table and raw data.
func TestBenchWritesResults(t *testing.T) {
	setTempDir(t)
	results := t.TempDir()
	out, errs, err := runSplit(t.Context(), "bench", "--only", "lookups", "--files", "2000", "--runs",
		"1", "--out", results)
	if err != nil || !strings.Contains(out, "| lookup hot, heap store |") || strings.Contains(out, "create") ||
		strings.Contains(out, "run 1") {
		t.Fatalf("%v\n%s", err, out)
	}
	_, dir, _ := strings.Cut(errs, "written to ")
	table, err := os.ReadFile(filepath.Join(strings.TrimSpace(dir), "table.md"))
	if err != nil || string(table) != out {
		t.Errorf("%v: written table differs from printed table:\n%s", err, table)
	}
	raw, err := os.ReadFile(filepath.Join(strings.TrimSpace(dir), "raw.csv"))
	if err != nil || strings.Count(string(raw), "\n") != 3 {
		// A header and one row for each of the two inode stores.
		t.Errorf("%v\n%s", err, raw)
	}
	file := filepath.Join(results, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, _, err := runSplit(t.Context(), "bench", "--only", "lookups", "--files", "2000", "--runs", "1", "--out",
		file); err == nil {
		t.Error("bench succeeded although it could not write its results")
	}
}
