// Package plot draws experiment results as PNG files. Write plots a simulated run (package
// scenario) over simulated time, with its faults marked, and saves the raw data next to the plots.
// Distribution, Curves and Growth plot other measurements in the same style.
//
// To add a figure, add its values to columns and its lines to figures. Everything that is plotted
// must be in the CSV, so that the plots can be regenerated.
package plot

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/forebay/forebay/sim/scenario"
)

// Write creates dir and writes report.json, the raw data as CSV, and the plots. If a plot would be
// empty, Write skips it and removes any file that an earlier run left under its name. An error can
// leave the directory incomplete.
func Write(dir string, r *scenario.Report) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	text, err := json.MarshalIndent(compact(r), "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "report.json"), append(text, '\n'), 0o644); err != nil {
		return err
	}
	if err := writeCSV(filepath.Join(dir, "series.csv"), seriesRows(r)); err != nil {
		return err
	}
	if err := writeCSV(filepath.Join(dir, "operations.csv"), operationRows(r)); err != nil {
		return err
	}
	for _, f := range figures(r) {
		path := filepath.Join(dir, f.name+".png")
		if f.empty() {
			if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
				return err
			}
			continue
		}
		if err := f.save(path, r); err != nil {
			return fmt.Errorf("draw %s: %w", path, err)
		}
	}
	return nil
}

// compact returns a shallow copy of r without its samples, which go to series.csv.
func compact(r *scenario.Report) *scenario.Report {
	short := *r
	short.Series.Samples = nil
	return &short
}

// writeCSV replaces the file at path. An error can leave a partial file.
func writeCSV(path string, rows [][]string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // a no-op after the Close below
	if err := csv.NewWriter(f).WriteAll(rows); err != nil {
		return err
	}
	return f.Close()
}

// column is one column of series.csv.
type column struct {
	name string
	of   func(*scenario.Sample) float64
}

// columns defines the columns of series.csv. Scripts depend on their names and order, so add new
// columns only at the end. Counts cover one sampling interval. Cumulative counts would be reset by
// process restarts.
var columns = []column{
	{"time_s", func(s *scenario.Sample) float64 { return s.At.Seconds() }},
	{"operations", func(s *scenario.Sample) float64 { return float64(s.Operations) }},
	{"failed", func(s *scenario.Sample) float64 { return float64(s.Failed) }},
	{"median_ms", func(s *scenario.Sample) float64 { return milliseconds(s.Median) }},
	{"p99_ms", func(s *scenario.Sample) float64 { return milliseconds(s.P99) }},
	{"max_ms", func(s *scenario.Sample) float64 { return milliseconds(s.Max) }},
	{"hit_pages", func(s *scenario.Sample) float64 { return float64(s.Hits) }},
	{"missed_pages", func(s *scenario.Sample) float64 { return float64(s.Misses) }},
	{"master_cores", func(s *scenario.Sample) float64 { return s.MasterCores }},
	{"master_queue_ms", func(s *scenario.Sample) float64 { return milliseconds(s.MasterQueue) }},
	{"network_bytes", func(s *scenario.Sample) float64 { return float64(s.NetworkBytes) }},
	{"store_read_bytes", func(s *scenario.Sample) float64 { return float64(s.StoreReadBytes) }},
	{"store_written_bytes", func(s *scenario.Sample) float64 { return float64(s.StoreWriteBytes) }},
	{"store_requests", func(s *scenario.Sample) float64 { return float64(s.StoreRequests) }},
	{"store_refused", func(s *scenario.Sample) float64 { return float64(s.StoreFailed) }},
	{"leader", func(s *scenario.Sample) float64 { return float64(s.Leader) }},
	{"registered_workers", func(s *scenario.Sample) float64 { return float64(s.Registered) }},
	{"blocks", func(s *scenario.Sample) float64 { return float64(s.Blocks) }},
	{"block_replicas", func(s *scenario.Sample) float64 { return float64(s.BlockReplicas) }},
	{"copies", func(s *scenario.Sample) float64 { return float64(s.HotFileReplicas) }},
	{"moved", func(s *scenario.Sample) float64 { return float64(s.Moved) }},
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// seriesRows returns a header and one row per sampling interval. Numbers have no exponents, because
// some spreadsheets treat such numbers as text.
func seriesRows(r *scenario.Report) [][]string {
	head := make([]string, len(columns))
	for i, c := range columns {
		head[i] = c.name
	}
	rows := [][]string{head}
	for i := range r.Series.Samples {
		row := make([]string, len(columns))
		for j, c := range columns {
			row[j] = strconv.FormatFloat(c.of(&r.Series.Samples[i]), 'f', -1, 64)
		}
		rows = append(rows, row)
	}
	return rows
}

// operationRows returns a header and one row per operation kind, sorted so that runs can be
// compared with diff.
func operationRows(r *scenario.Report) [][]string {
	rows := [][]string{{"operation", "count", "failed", "median_ms", "p99_ms", "max_ms"}}
	for _, name := range sortedKinds(r) {
		k := r.Kinds[name]
		ms := func(d time.Duration) string { return strconv.FormatFloat(milliseconds(d), 'f', 3, 64) }
		rows = append(rows,
			[]string{name, strconv.Itoa(k.Count), strconv.Itoa(k.Failed), ms(k.Median), ms(k.P99), ms(k.Max)})
	}
	return rows
}
