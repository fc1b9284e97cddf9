//go:build e2e

package lab

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/linearizability/checker"
)

// row returns the rest of the table line that starts with name, with single spaces between columns.
func row(t *testing.T, table, name string) string {
	t.Helper()
	for line := range strings.Lines(table) {
		if after, ok := strings.CutPrefix(line, name); ok {
			return strings.Join(strings.Fields(after), " ")
		}
	}
	t.Errorf("no line starts with %q in\n%s", name, table)
	return ""
}

// TestFlagValidation checks that invalid flags produce a helpful error before anything is started
// or written.
func TestFlagValidation(t *testing.T) {
	dir := setTempDir(t)
	for _, tt := range []struct{ args, want string }{
		{"workload run", "give one workload"}, {"workload run nothing", "tf-small-files"},
		{"workload run olap --set querys=1", `unknown key "querys"`}, {"workload run olap --scale 0", "scale is 0"},
		{"workload run olap --runs 0", "--runs"}, {"workload run olap --masters 2", "1, 3 or 5"},
		{"workload run olap --target forbay", "unknown target"}, {"workload run olap --eviction fifo", "s3-fifo"},
		{"workload run olap --target local --target local", "NAME=TARGET"},
		{"workload run olap --store-latency -1s", "latency"}, {"workload run olap --write-type BACK", "--write-type"},
		{"workload run olap --target /none/of/this", "must exist"},
		{"workload run olap --target s3://key:secret@bucket", "AWS_ACCESS_KEY_ID"},
		{"workload run checkpoint --set ranks=4000 --set shardSize=60GiB", "--temp-dir"},
		{"workload run replay --set trace=none.csv", "none.csv"},
		{"bench run", "bench list"}, {"bench run falts", "faults"}, {"bench run faults --set kills=0", "above 0"},
		{"bench run main --set kills=3", `unknown key "kills"`}, {"bench run scaling --set workers=[]", "above 0"},
		{"demo --files 0", "files is 0"},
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

// TestCheckReportLines checks that the text report lists operation counts, faults, violations, and
// the trees and keys whose check timed out.
func TestCheckReportLines(t *testing.T) {
	var out bytes.Buffer
	printReport(&out, &checker.Report{Verdict: "a violation", Masters: 3, Clients: 16, Seconds: 61.25, Seed: 7,
		Operations: checker.Count{Subjects: 5, All: 100, OK: 80, Failed: 15, Unknown: 5},
		Trees:      checker.Count{Subjects: 2, All: 60, OK: 60},
		Faults:     map[string]checker.FaultCount{"pause": {Injected: 3}, "kill": {Injected: 4}},
		Undecided:  []string{"tree-9"},
		Violations: []*checker.Window{{Subject: "key-4", Operations: 6, Last: "get 3"}}})

	text := out.String()
	for name, want := range map[string]string{
		"on trees": "2 60 60 0 0", "on keys": "0 0 0 0 0", "all": "5 100 80 15 5", "kill": "4 0", "pause": "3 0",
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

// TestFirstError checks that the first non-nil error is returned.
func TestFirstError(t *testing.T) {
	a, b := errors.New("a"), errors.New("b")
	for _, tt := range []struct{ first, second, want error }{{nil, nil, nil}, {a, nil, a}, {nil, b, b}, {a, b, a}} {
		if got := firstError(tt.first, tt.second); got != tt.want {
			t.Errorf("%v, %v: %v", tt.first, tt.second, got)
		}
	}
}
