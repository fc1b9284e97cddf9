//go:build e2e

package simreport

import (
	"encoding/csv"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/sim/scenario/measure"
)

// report returns a one-minute run with one fault and no cache hits.
func report() *measure.Report {
	r := &measure.Report{Scenario: "test", Workers: 2, Clients: 3, Kinds: map[string]*measure.OperationStats{
		"write": {Count: 7, Failed: 2, Median: time.Millisecond, P99: 20 * time.Millisecond, Max: time.Second},
		"read":  {Count: 5}},
		Impacts: []*measure.FaultImpact{{Kind: "outage", At: 30 * time.Second, For: 10 * time.Second}}}
	r.Series.Step = time.Second

	for i := range 60 {
		r.Series.Samples = append(r.Series.Samples,
			measure.Sample{At: time.Duration(i+1) * time.Second, Operations: 100 + i, Failed: 3,
				Median: time.Millisecond, P99: 30 * time.Millisecond, Max: 2500 * time.Millisecond, MasterCores: 1.5,
				MasterQueue:  12 * time.Millisecond,
				NetworkBytes: 5_000_000, Leader: 1, Registered: 2, Blocks: 42})
	}
	return r
}

// TestWrite checks the raw data, and that exactly the non-empty plots are written.
func TestWrite(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "sim-test")
	if err := Write(dir, report(), harness.New("test", nil, nil)); err != nil {
		t.Fatal(err)
	}

	var names []string
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if filepath.Ext(e.Name()) != ".pdf" {
			names = append(names, e.Name())
		}
	}

	if want := []string{
		"blocks.png", "bytes.png", "latency.png", "manifest.json", "master-cpu.png", "master-queue.png",
		"operations.csv", "report.json", "series.csv", "throughput.png", "workers.png",
	}; !slices.Equal(names, want) {
		t.Errorf("files %v, want %v", names, want)
	}

	series := rows(t, filepath.Join(dir, "series.csv"))
	at := func(row int, name string) float64 {
		f, err := strconv.ParseFloat(series[row][slices.Index(series[0], name)], 64)
		if err != nil {
			t.Error(err)
		}
		return f
	}
	if len(series) != 61 || at(1, "time_s") != 1 || at(60, "operations") != 159 || at(5, "max_ms") != 2500 ||
		at(5, "master_queue_ms") != 12 || at(9, "leader") != 1 {
		t.Errorf("%d rows, the first are %v", len(series), series[:2])
	}

	operations := rows(t, filepath.Join(dir, "operations.csv"))
	if len(operations) != 3 ||
		!slices.Equal(operations[2], []string{"write", "7", "2", "1.000", "20.000", "1000.000"}) {
		t.Errorf("operations %v", operations)
	}
}

func rows(t *testing.T, path string) [][]string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	all, err := csv.NewReader(f).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// TestNothingToDraw checks that an empty report produces data files but no plots.
func TestNothingToDraw(t *testing.T) {
	dir := t.TempDir()
	if err := Write(dir, &measure.Report{}, harness.New("test", nil, nil)); err != nil {
		t.Fatal(err)
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 4 {
		t.Errorf("%v", entries)
	}
}
