package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/clients"
	"github.com/forebay/forebay/bench/hitratio"
	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/linearizability/checker"
)

// clientsReport returns a report with two phases. The second is the phase that gets plotted.
func clientsReport() *clients.Report {
	return &clients.Report{
		Clients: 40, Connections: 3, Idle: clients.Usage{MemoryBytes: 30e6, Descriptors: 9, Goroutines: 50},
		Phases: []clients.Phase{
			{Name: "arrive", Operations: 40, Median: 1500 * time.Microsecond, MinOps: 1, MaxOps: 1},
			{Name: "an operation each 1s", Operations: 123, Median: 2 * time.Millisecond, P99: 30 * time.Millisecond,
				Max: 1234567 * time.Microsecond, MinOps: 2, MaxOps: 5,
				Slowest: 9 * time.Millisecond, Fastest: time.Millisecond,
				Master: clients.Usage{MemoryBytes: 99e6, Descriptors: 77, Goroutines: 555},
				Worker: clients.Usage{MemoryBytes: 88e6}, Latencies: []time.Duration{2e6, 30e6}},
		},
	}
}

// row returns the rest of the table line that starts with name, with single spaces between columns.
func row(t *testing.T, table, name string) string {
	t.Helper()
	for line := range strings.Lines(table) {
		if strings.HasPrefix(line, name) {
			return strings.Join(strings.Fields(strings.TrimPrefix(line, name)), " ")
		}
	}
	t.Errorf("no line starts with %q in\n%s", name, table)
	return ""
}

// TestClientsTable checks the units in the table, and that each server has a row per phase.
func TestClientsTable(t *testing.T) {
	table := clientsTable(clientsReport())
	for name, want := range map[string]string{
		"arrive": "40 1.5 0.0 0.0 1 to 1 0.0 to 0.0", "an operation each 1s": "123 2.0 30.0 1234.6 2 to 5 1.0 to 9.0",
		"master, idle": "30 9 50", "master, an operation each 1s": "99 77 555",
		"worker, an operation each 1s": "88 0 0", "40 clients on 3 connections": "to each server, 0 errors",
	} {
		if got := row(t, table, name); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}

// TestClientsResults checks which files are written, and that the JSON report omits individual
// latencies.
func TestClientsResults(t *testing.T) {
	rec := record.New("clients", io.Discard)
	rec.Add(record.Row{Name: "arrive", Run: 1, Ops: 40, Wall: time.Second})
	dir, err := clientsResults(t.TempDir(), rec, clientsReport(), "the table\n")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"manifest.json", "raw.csv", "report.json", "clients.txt", "latencies.png"} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Size() == 0 {
			t.Errorf("%s: %v", name, err)
		}
	}
	text, _ := os.ReadFile(filepath.Join(dir, "report.json"))
	var back clients.Report
	if err := json.Unmarshal(text, &back); err != nil || back.Phases[1].P99 != 30*time.Millisecond ||
		back.Phases[1].Latencies != nil {
		t.Errorf("%v: %+v", err, back)
	}
	file := filepath.Join(dir, "clients.txt")
	if _, err := clientsResults(file, rec, clientsReport(), ""); err == nil {
		t.Error("writing results below a regular file succeeded")
	}
}

// TestFlagValidation checks that invalid flags produce a helpful error before anything is started
// or written.
func TestFlagValidation(t *testing.T) {
	dir := setTempDir(t)
	t.Setenv("PATH", dir)
	t.Setenv("FOREBAY_VERSITYGW", "")
	t.Chdir(dir) // so that no .bin directory is found
	for _, tt := range []struct{ args, want string }{
		{"fuse --runs 0", "at least 1"}, {"fuse --files 0", "at least 1"}, {"fuse --peer /mnt", "NAME=/ABSOLUTE/PATH"},
		{"fuse --peer =/mnt", "NAME="}, {"fuse --peer a=relative", "a=relative"},
		{"jobs load --runs 0", "at least 1"}, {"jobs load --workers 0", "at least 1"},
		{"jobs load --files 0 --large-files 0", "at least 1"},
		{"jobs load --files -1", "at least 1"}, {"jobs load --kib 0", "at least 1"},
		{"jobs load --mib -5", "at least 1"}, {"jobs load", "make versitygw"},
		{"jobs schedule --runs 0", "at least 1"}, {"jobs schedule --tasks 9", "10 of each"},
		{"jobs schedule --jobs 0", "10 of each"},
		{"training", "--torch"}, {"training --torch python", "versitygw"},
		{"training --torch python --s3-server x --samples 0", "at least 1"},
		{"training --tensorflow python --s3-server x --epochs 0", "at least 1"},
		{"clients --clients 0", "at least 1 client"}, {"clients --duration 1s --think-time 2s", "think time"},
		{"clients --think-time 0s", "think time"},
		{"check run --duration 1s", "at least 2s"}, {"check run --masters 0", "one master"},
		{"check run --faults rain", "rain"}, {"check verify", "arg"},
	} {
		out, _, err := runSplit(t.Context(), append(strings.Fields(tt.args), "--out", filepath.Join(dir, "results"))...)
		if tt.args == "check verify" {
			out, _, err = runSplit(t.Context(), strings.Fields(tt.args)...)
		}
		if err == nil || !strings.Contains(err.Error(), tt.want) || out != "" {
			t.Errorf("%s: %v, %q; want an error with %q", tt.args, err, out, tt.want)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

// TestFindRclone checks that PATH takes precedence over forebay's directory, and that
// non-executable files are ignored.
func TestFindRclone(t *testing.T) {
	path, sibling := t.TempDir(), t.TempDir()
	t.Setenv("PATH", path)
	if got := findRclone(sibling); got != "" {
		t.Errorf("found %q in empty directories", got)
	}
	for _, tt := range []struct {
		dir  string
		mode os.FileMode
		want string
	}{{sibling, 0o600, ""}, {sibling, 0o700, filepath.Join(sibling, "rclone")},
		{path, 0o700, filepath.Join(path, "rclone")}} {
		file := filepath.Join(tt.dir, "rclone")
		if err := errors.Join(os.WriteFile(file, []byte("#!/bin/sh\n"), tt.mode), os.Chmod(file, tt.mode)); err != nil {
			t.Fatal(err)
		}
		if got := findRclone(sibling); got != tt.want {
			t.Errorf("found %q, want %q", got, tt.want)
		}
	}
}

// TestRunExperiment checks that the table is printed and optionally written, and that a failed
// experiment produces no output.
func TestRunExperiment(t *testing.T) {
	broken := errors.New("broken")
	for _, tt := range []struct {
		fails error
		out   bool
	}{{nil, false}, {nil, true}, {broken, true}} {
		var out, errs bytes.Buffer
		cmd := &cobra.Command{}
		cmd.SetOut(&out)
		cmd.SetErr(&errs)
		dir := ""
		if tt.out {
			dir = t.TempDir()
		}
		err := runExperiment(cmd, "x", dir, func(_ context.Context, rec *record.Recorder) error {
			rec.Add(record.Row{Name: "a thing", Run: 1, Ops: 5, Wall: time.Second})
			return tt.fails
		})
		if !errors.Is(err, tt.fails) || strings.Contains(out.String(), "a thing") != (tt.fails == nil) ||
			strings.Contains(errs.String(), "x: written to") != (tt.out && err == nil) {
			t.Errorf("%+v: %v\n%s%s", tt, err, &out, &errs)
		}
		if tt.out {
			if found, _ := os.ReadDir(dir); len(found) > 0 != (err == nil) {
				t.Errorf("%+v: directory contains %v", tt, found)
			}
		}
	}
}

// TestCheckReportLines checks that the text report lists operation counts, faults, violations, and
// the trees and keys whose check timed out.
func TestCheckReportLines(t *testing.T) {
	var out bytes.Buffer
	printReport(&out, &checker.Report{Verdict: "a violation", Masters: 3, Clients: 16, Seconds: 61.25, Seed: 7,
		Operations: checker.Count{Subjects: 5, All: 100, OK: 80, Failed: 15, Unknown: 5},
		Trees:      checker.Count{Subjects: 2, All: 60, OK: 60},
		Faults:     map[string]int{"pause": 3, "kill": 4}, Undecided: []string{"tree-9"},
		Violations: []*checker.Window{{Subject: "key-4", Operations: 6, Last: "get 3"}}})
	text := out.String()
	for name, want := range map[string]string{
		"on trees": "2 60 60 0 0", "on keys": "0 0 0 0 0", "all": "5 100 80 15 5", "kill": "4", "pause": "3",
		"verdict:": "a violation (in 0.0 s and 0 MiB)", "  key-4,": "6 operations: get 3", "  tree-9:": "undecided",
		"3 masters,": "16 clients, 61.2 s, seed 7",
	} {
		if got := row(t, text, name); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	if strings.Index(text, "kill") > strings.Index(text, "pause") {
		t.Error("faults are not sorted")
	}
}

// TestCachePlots checks that a trace is plotted only if it has hits.
func TestCachePlots(t *testing.T) {
	dir := t.TempDir()
	percent := []float64{1, 10}
	for name, ratio := range map[string]float64{"some hits": .5, "all hits": 1, "no hits": 0} {
		var results []hitratio.Result
		for _, policy := range []string{"lru", "sieve"} {
			for i := range percent {
				results = append(results, hitratio.Result{Trace: name, Policy: policy, HitRatio: ratio * float64(i)})
			}
		}
		if err := drawTrace(dir, results, percent); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := os.Stat(
			filepath.Join(dir, strings.ReplaceAll(name, " ", "-")+".png")); (err == nil) != (ratio > 0) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestFirstError checks that the first non-nil error is returned.
func TestFirstError(t *testing.T) {
	a, b := errors.New("a"), errors.New("b")
	for _, tt := range []struct{ first, second, want error }{{nil, nil, nil}, {a, nil, a}, {nil, b, b}, {a, b, a}} {
		if got := firstError(tt.first, tt.second); got != tt.want {
			t.Errorf("%v, %v: %v", tt.first, tt.second, got)
		}
	}
}
