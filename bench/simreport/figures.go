package simreport

import (
	"fmt"
	"maps"
	"slices"

	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario/measure"
)

// figure is one plot of lines that share a unit.
type figure struct {
	name  string // file name without extension
	title string
	unit  string // y axis label
	log   bool
	lines []line
}

// line is one curve. xs are seconds since the start of the run.
type line struct {
	label string
	xs    []float64
	ys    []float64
}

// empty reports whether no line has a positive value.
func (f *figure) empty() bool {
	for _, l := range f.lines {
		if len(l.ys) > 0 && slices.Max(l.ys) > 0 {
			return false
		}
	}
	return true
}

// plot returns the figure as a chart, with the report's faults shaded.
func (f *figure) plot(r *measure.Report) *plot.Lines {
	chart := &plot.Lines{
		Name: f.name, X: "simulated time (s)", Y: f.unit, LogY: f.log,
		Title: fmt.Sprintf("%s: %s, %d workers, %d clients, seed %d",
			f.title, r.Scenario, r.Workers, r.Clients, r.Seed),
	}

	for _, l := range f.lines {
		s := plot.Series{Label: l.label}
		for i, y := range l.ys {
			if y > 0 || !f.log { // A logarithmic axis cannot show zero.
				s.Points = append(s.Points, plot.Point{X: l.xs[i], Value: plot.Exactly(y)})
			}
		}
		chart.Series = append(chart.Series, s)
	}

	for _, t := range r.Impacts {
		chart.Spans = append(chart.Spans, plot.Span{Label: t.Kind, From: t.At.Seconds(), To: (t.At + t.For).Seconds()})
	}
	return chart
}

// sortedKinds returns the operation kinds in sorted order, for deterministic output.
func sortedKinds(r *measure.Report) []string { return slices.Sorted(maps.Keys(r.Kinds)) }

// timeSeries builds a line from the report's samples, skipping those for which of returns false.
func timeSeries(r *measure.Report, label string, of func(*measure.Sample) (y float64, ok bool)) line {
	l := line{label: label}
	for i := range r.Series.Samples {
		s := &r.Series.Samples[i]
		if y, ok := of(s); ok {
			l.xs, l.ys = append(l.xs, s.At.Seconds()), append(l.ys, y)
		}
	}
	return l
}

// figures returns all figures for a report. Rates are per second. Latency lines skip sampling
// intervals in which no operation finished, so that latency does not appear to be zero during an
// outage.
func figures(r *measure.Report) []*figure {
	step := r.Series.Step.Seconds()
	rate := func(n float64) float64 { return n / max(step, 1e-9) }
	every := func(of func(*measure.Sample) float64) func(*measure.Sample) (float64, bool) {
		return func(s *measure.Sample) (float64, bool) { return of(s), true }
	}
	ended := func(of func(*measure.Sample) float64) func(*measure.Sample) (float64, bool) {
		return func(s *measure.Sample) (float64, bool) { return of(s), s.Operations > 0 }
	}
	blocks, blockUnit := blockScale(r)
	return []*figure{
		{name: "throughput", title: "Throughput", unit: "operations per second", lines: []line{
			timeSeries(r, "succeeded", every(func(s *measure.Sample) float64 {
				return rate(float64(s.Operations - s.Failed))
			})),
			timeSeries(r, "failed", every(func(s *measure.Sample) float64 { return rate(float64(s.Failed)) })),
		}},
		{name: "latency", title: "Latency of finished operations (log scale)", unit: "milliseconds",
			log: true, lines: []line{
				timeSeries(r, "maximum", ended(func(s *measure.Sample) float64 { return milliseconds(s.Max) })),
				timeSeries(r, "99th percentile", ended(func(s *measure.Sample) float64 {
					return milliseconds(s.P99)
				})),
				timeSeries(r, "median", ended(func(s *measure.Sample) float64 { return milliseconds(s.Median) })),
			}},
		// An interval without page reads has no hit ratio, so it is skipped.
		{name: "hits", title: "Worker cache hit ratio", unit: "page reads (%)", lines: []line{
			timeSeries(r, "hit ratio", func(s *measure.Sample) (float64, bool) {
				return 100 * float64(s.Hits) / float64(max(s.Hits+s.Misses, 1)), s.Hits+s.Misses > 0
			}),
		}},
		{name: "master-cpu", title: "CPU of the busiest master", unit: "cores busy", lines: []line{
			timeSeries(r, "busiest master", every(func(s *measure.Sample) float64 { return s.MasterCores })),
		}},
		{name: "master-queue", title: "Longest wait for a CPU core on a master", unit: "milliseconds", lines: []line{
			timeSeries(r, "longest wait", every(func(s *measure.Sample) float64 {
				return milliseconds(s.MasterQueue)
			})),
		}},
		{name: "bytes", title: "Data transfer", unit: "MB per second", lines: []line{
			timeSeries(r, "between machines", every(func(s *measure.Sample) float64 {
				return rate(float64(s.NetworkBytes) / 1e6)
			})),
			timeSeries(r, "read from the under store", every(func(s *measure.Sample) float64 {
				return rate(float64(s.StoreReadBytes) / 1e6)
			})),
			timeSeries(r, "written to the under store", every(func(s *measure.Sample) float64 {
				return rate(float64(s.StoreWriteBytes) / 1e6)
			})),
		}},
		{name: "blocks", title: "Blocks known to the leader", unit: blockUnit, lines: []line{
			timeSeries(r, "blocks", every(func(s *measure.Sample) float64 { return float64(s.Blocks) / blocks })),
			timeSeries(r, "replicas", every(func(s *measure.Sample) float64 {
				return float64(s.BlockReplicas) / blocks
			})),
		}},
		{name: "copies", title: "Replicas of the hottest file", unit: "workers", lines: []line{
			timeSeries(r, "copies", every(func(s *measure.Sample) float64 { return float64(s.HotFileReplicas) })),
		}},
		{name: "moved", title: "Files of cold tables moved by a policy", unit: "files", lines: []line{
			timeSeries(r, "moved", every(func(s *measure.Sample) float64 { return float64(s.Moved) })),
		}},
		{name: "workers", title: "Fully registered workers", unit: "workers", lines: []line{
			timeSeries(r, "registered workers", every(func(s *measure.Sample) float64 {
				return float64(s.Registered)
			})),
		}},
	}
}

// blockScale returns the divisor and unit for block counts, which keep tick labels short.
func blockScale(r *measure.Report) (by float64, unit string) {
	for i := range r.Series.Samples {
		if r.Series.Samples[i].Blocks >= 1_000_000 {
			return 1e6, "million blocks"
		}
	}
	return 1, "blocks"
}
