package study

import (
	"fmt"
	"maps"
	"slices"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario/measure"
)

// seriesCase is the case whose points are the samples of a run. Their X is in simulated seconds.
const seriesCase = "series"

// WriteRun adds the operations and the samples of one simulated run to r, and writes r to dir with
// plots over simulated time, in which the faults are shaded.
func WriteRun(dir string, r *harness.Result, report *measure.Report) error {
	for _, name := range slices.Sorted(maps.Keys(report.Kinds)) {
		k := report.Kinds[name]
		r.AddSimulated(harness.Point{Case: "operations", System: name}, 1, harness.Metrics{
			"count": float64(k.Count), "failed": float64(k.Failed), "p50_ms": harness.Milliseconds(k.Median),
			"p99_ms": harness.Milliseconds(k.P99), "max_ms": harness.Milliseconds(k.Max),
		})
	}

	for _, s := range report.Series.Samples {
		at := harness.Point{Case: seriesCase, System: report.Scenario, X: s.At.Seconds()}
		r.AddSimulated(at, 1, sampleMetrics(s, report.Series.Step.Seconds()))
	}

	var figures []plot.Figure
	for _, f := range seriesFigures {
		if chart := f.draw(r, report); chart != nil {
			figures = append(figures, chart)
		}
	}
	return r.Write(dir, figures, nil)
}

// sampleMetrics returns the values of a sample that covers the given time. An interval without
// finished operations has no latency, so that it does not appear to be zero during an outage.
func sampleMetrics(s measure.Sample, seconds float64) harness.Metrics {
	m := harness.Metrics{
		"succeeded_per_s":        float64(s.Operations-s.Failed) / seconds,
		"failed_per_s":           float64(s.Failed) / seconds,
		"network_mb_per_s":       float64(s.NetworkBytes) / 1e6 / seconds,
		"store_read_mb_per_s":    float64(s.StoreReadBytes) / 1e6 / seconds,
		"store_written_mb_per_s": float64(s.StoreWriteBytes) / 1e6 / seconds,
		"store_requests_per_s":   float64(s.StoreRequests) / seconds,
		"store_refused_per_s":    float64(s.StoreFailed) / seconds,
		"master_cores":           s.MasterCores,
		"master_queue_ms":        harness.Milliseconds(s.MasterQueue),
		"leader":                 float64(s.Leader),
		"registered_workers":     float64(s.Registered),
		"blocks":                 float64(s.Blocks),
		"block_replicas":         float64(s.BlockReplicas),
		"hot_file_replicas":      float64(s.HotFileReplicas),
		"moved_files":            float64(s.Moved),
	}

	if s.Operations > 0 {
		m["p50_ms"] = harness.Milliseconds(s.Median)
		m["p99_ms"] = harness.Milliseconds(s.P99)
		m["max_ms"] = harness.Milliseconds(s.Max)
	}
	if pages := s.Hits + s.Misses; pages > 0 {
		m["hit_ratio_pct"] = 100 * float64(s.Hits) / float64(pages)
	}
	return m
}

// seriesFigure is a plot of some metrics of the samples, which share a unit.
type seriesFigure struct {
	name, title, unit string
	log               bool
	lines             []seriesLine
}

type seriesLine struct{ label, metric string }

var seriesFigures = []seriesFigure{
	{"throughput", "Throughput", "operations per second", false,
		[]seriesLine{{"succeeded", "succeeded_per_s"}, {"failed", "failed_per_s"}}},
	{"latency", "Latency of finished operations (log scale)", "milliseconds", true,
		[]seriesLine{{"maximum", "max_ms"}, {"99th percentile", "p99_ms"}, {"median", "p50_ms"}}},
	{"hits", "Worker cache hit ratio", "page reads (%)", false, []seriesLine{{"hit ratio", "hit_ratio_pct"}}},
	{"master-cpu", "CPU of the busiest master", "cores busy", false, []seriesLine{{"busiest master", "master_cores"}}},
	{"master-queue", "Longest wait for a CPU core on a master", "milliseconds", false,
		[]seriesLine{{"longest wait", "master_queue_ms"}}},
	{"bytes", "Data transfer", "MB per second", false, []seriesLine{
		{"between machines", "network_mb_per_s"}, {"read from the under store", "store_read_mb_per_s"},
		{"written to the under store", "store_written_mb_per_s"},
	}},
	{"blocks", "Blocks known to the leader", "blocks", false,
		[]seriesLine{{"blocks", "blocks"}, {"replicas", "block_replicas"}}},
	{"copies", "Replicas of the hottest file", "workers", false, []seriesLine{{"copies", "hot_file_replicas"}}},
	{"moved", "Files of cold tables moved by a policy", "files", false, []seriesLine{{"moved", "moved_files"}}},
	{"workers", "Fully registered workers", "workers", false,
		[]seriesLine{{"registered workers", "registered_workers"}}},
}

// draw returns the figure for the samples in r, or nil if none of its values is positive.
func (f seriesFigure) draw(r *harness.Result, report *measure.Report) *plot.Lines {
	chart := &plot.Lines{
		Name: f.name, X: "simulated time (s)", Y: f.unit, LogY: f.log,
		Title: fmt.Sprintf("%s: %s, %d workers, %d clients, seed %d",
			f.title, report.Scenario, report.Workers, report.Clients, report.Seed),
	}

	empty := true
	for _, l := range f.lines {
		series := plot.Series{Label: l.label}
		for _, s := range r.Samples {
			drawable := s.Value > 0 || !f.log
			if s.Case == seriesCase && s.Metric == l.metric && drawable {
				series.Points = append(series.Points, plot.Point{X: s.X, Value: plot.Exactly(s.Value)})
				empty = empty && s.Value <= 0
			}
		}
		chart.Series = append(chart.Series, series)
	}

	if empty {
		return nil
	}

	for _, t := range report.Impacts {
		chart.Spans = append(chart.Spans, plot.Span{Label: t.Kind, From: t.At.Seconds(), To: (t.At + t.For).Seconds()})
	}
	return chart
}
