// Package simreport saves a simulated run (package scenario): its report, its measurements over
// simulated time as CSV, and plots of those measurements with the faults marked.
//
// To add a plot, extend the variable named columns and the function named figures.
// Everything that is plotted must be in the CSV, so that the plots can be regenerated.
package simreport

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"strconv"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario/measure"
)

// Write writes report.json, series.csv, operations.csv and the plots that are not empty to dir,
// together with the manifest of result.
func Write(dir string, r *measure.Report, result *harness.Result) error {
	text, err := json.MarshalIndent(compact(r), "", "  ")
	if err != nil {
		return err
	}

	files := map[string][]byte{"report.json": append(text, '\n')}
	for name, rows := range map[string][][]string{"series.csv": seriesRows(r), "operations.csv": operationRows(r)} {
		var b bytes.Buffer
		if err := csv.NewWriter(&b).WriteAll(rows); err != nil {
			return err
		}
		files[name] = b.Bytes()
	}

	var plots []plot.Figure
	for _, f := range figures(r) {
		if !f.empty() {
			plots = append(plots, f.plot(r))
		}
	}
	return result.Write(dir, plots, files)
}

// compact returns a shallow copy of r without its samples, which go to series.csv.
func compact(r *measure.Report) *measure.Report {
	short := *r
	short.Series.Samples = nil
	return &short
}

// column is one column of series.csv.
type column struct {
	name string
	of   func(*measure.Sample) float64
}

// columns defines the columns of series.csv. Scripts depend on their names and order, so add new
// columns only at the end. Counts cover one sampling interval. Cumulative counts would be reset by
// process restarts.
var columns = []column{
	{"time_s", func(s *measure.Sample) float64 { return s.At.Seconds() }},
	{"operations", func(s *measure.Sample) float64 { return float64(s.Operations) }},
	{"failed", func(s *measure.Sample) float64 { return float64(s.Failed) }},
	{"median_ms", func(s *measure.Sample) float64 { return milliseconds(s.Median) }},
	{"p99_ms", func(s *measure.Sample) float64 { return milliseconds(s.P99) }},
	{"max_ms", func(s *measure.Sample) float64 { return milliseconds(s.Max) }},
	{"hit_pages", func(s *measure.Sample) float64 { return float64(s.Hits) }},
	{"missed_pages", func(s *measure.Sample) float64 { return float64(s.Misses) }},
	{"master_cores", func(s *measure.Sample) float64 { return s.MasterCores }},
	{"master_queue_ms", func(s *measure.Sample) float64 { return milliseconds(s.MasterQueue) }},
	{"network_bytes", func(s *measure.Sample) float64 { return float64(s.NetworkBytes) }},
	{"store_read_bytes", func(s *measure.Sample) float64 { return float64(s.StoreReadBytes) }},
	{"store_written_bytes", func(s *measure.Sample) float64 { return float64(s.StoreWriteBytes) }},
	{"store_requests", func(s *measure.Sample) float64 { return float64(s.StoreRequests) }},
	{"store_refused", func(s *measure.Sample) float64 { return float64(s.StoreFailed) }},
	{"leader", func(s *measure.Sample) float64 { return float64(s.Leader) }},
	{"registered_workers", func(s *measure.Sample) float64 { return float64(s.Registered) }},
	{"blocks", func(s *measure.Sample) float64 { return float64(s.Blocks) }},
	{"block_replicas", func(s *measure.Sample) float64 { return float64(s.BlockReplicas) }},
	{"copies", func(s *measure.Sample) float64 { return float64(s.HotFileReplicas) }},
	{"moved", func(s *measure.Sample) float64 { return float64(s.Moved) }},
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// seriesRows returns a header and one row per sampling interval. Numbers have no exponents, because
// some spreadsheets treat such numbers as text.
func seriesRows(r *measure.Report) [][]string {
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
func operationRows(r *measure.Report) [][]string {
	rows := [][]string{{"operation", "count", "failed", "median_ms", "p99_ms", "max_ms"}}
	for _, name := range sortedKinds(r) {
		k := r.Kinds[name]
		ms := func(d time.Duration) string { return strconv.FormatFloat(milliseconds(d), 'f', 3, 64) }
		rows = append(rows,
			[]string{name, strconv.Itoa(k.Count), strconv.Itoa(k.Failed), ms(k.Median), ms(k.P99), ms(k.Max)})
	}
	return rows
}
