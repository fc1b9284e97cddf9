//go:build e2e

package lab

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/floor"
	"github.com/forebay/forebay/bench/remotestore"
)

// TestServerExits checks that when a server exits unexpectedly, every experiment fails with the
// server's log output, prints no figures or success message, and writes no results.
func TestServerExits(t *testing.T) {
	setTempDir(t)
	binary := failingBinary(t)
	results := t.TempDir()
	for _, args := range [][]string{
		{"demo", "--files", "1"}, {"demo", "--files", "1", "--json"}, {"crash", "--kills", "1", "--seed", "5"},
		{"calibrate", "--out", filepath.Join(results, "model.json")}, {"fidelity"},
		{"workload", "run", "mdtest-easy", "--target", "forebay", "--out", results},
		{"bench", "run", "faults", "--out", results}, {"bench", "run", "scaling", "--quick", "--out", results},
		{"bench", "run", "guarantees", "--out", results},
	} {
		out, _, err := runSplit(t.Context(), append(args, "--forebay", binary)...)
		if err == nil || !strings.Contains(err.Error(), "exited unexpectedly") ||
			!strings.Contains(err.Error(), "fake disk error") {
			t.Errorf("%q: %v", args, err)
		}

		for _, success := range []string{"checks passed", "0 lost", "| system", "version", "| workload"} {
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

// failingBinary returns a fake forebay binary that logs an error and exits immediately.
func failingBinary(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "forebay")
	if err := os.WriteFile(path, []byte("#!/bin/sh\necho 'fake disk error' >&2\nexit 3\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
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

// TestInvalidCommandLines checks that invalid commands and flags return an error.
func TestInvalidCommandLines(t *testing.T) {
	none := filepath.Join(t.TempDir(), "forebay")
	for _, args := range [][]string{
		{"demo", "--files", "1", "--forebay", none}, {"demo", "extra"}, {"demo", "--files", "many"},
		{"crash", "--forebay", none, "--kills", "1"}, {"crash", "--kills", "x"}, {"bench", "extra"}, {"bogus"},
		{"workload", "extra"}, {"bench", "report", none}, {"bench", "compare", none, none}, {"store"},
		{"store", "--upstream", "minio:9000", "--listen", "127.0.0.1:0"},
	} {
		if out, err := run(t, args...); err == nil || err.Error() == "" {
			t.Errorf("%q: no error\n%s", args, out)
		}
	}
}

func TestMain(m *testing.M) {
	remotestore.RunIfChild()
	floor.RunIfChild()
	os.Exit(m.Run())
}
