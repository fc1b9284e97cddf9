// Package harness runs measurements and stores their results. Every experiment uses it, so every
// results directory has the same files:
//
//   - manifest.json: the command, scenario, commit and machine.
//   - raw.csv: one row per run and metric.
//   - table.md: medians and confidence intervals, computed from raw.csv.
//   - the figures, as PNG and PDF, also computed from raw.csv.
//
// The name of a metric ends in its unit, as in images_per_s or p99_ms. A metric of one process has
// the process's name after a dot, as in cpu_s.worker.
package harness

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/forebay/forebay/bench/plot"
)

// Point identifies what was measured.
type Point struct {
	Case   string  // the operation or phase
	System string  // the system or configuration that is compared with others
	X      float64 // the parameter that varies along a curve; 0 if there is none
}

// Metrics holds the values that one run measured, by metric.
type Metrics map[string]float64

// Sample is one row of raw.csv.
type Sample struct {
	Point
	Run       int // the repetition or seed, from 1
	Metric    string
	Value     float64
	Simulated bool
}

// Result holds an experiment's data in memory until Write, so that a failed experiment leaves no
// partial results. Add, AddSimulated, Note and Missing are safe for concurrent use.
type Result struct {
	Manifest Manifest
	Samples  []Sample

	mu       sync.Mutex
	progress io.Writer
}

// Add records what one run measured, and prints a progress line. It discards run 0, the warm-up.
func (r *Result) Add(at Point, run int, m Metrics) { r.add(at, run, m, false) }

// AddSimulated is like Add for values from the simulator.
func (r *Result) AddSimulated(at Point, run int, m Metrics) { r.add(at, run, m, true) }

func (r *Result) add(at Point, run int, m Metrics, simulated bool) {
	if run == 0 {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	names := slices.SortedFunc(maps.Keys(m), compareMetrics)
	for _, name := range names {
		r.Samples = append(r.Samples, Sample{at, run, name, m[name], simulated})
	}

	if r.progress != nil && len(names) > 0 {
		fmt.Fprintf(r.progress, "  run %d  %-60s %10s %s\n", run, at, plot.Number(m[names[0]]), heading(names[0]))
	}
}

// String describes the point in a message.
func (p Point) String() string {
	if p.X == 0 {
		return p.Case + ": " + p.System
	}
	return fmt.Sprintf("%s %s: %s", p.Case, plot.Number(p.X), p.System)
}

// Quietly calls add without progress lines. It is for adding a long series of points.
func (r *Result) Quietly(add func()) {
	progress := r.progress
	r.progress = nil
	add()
	r.progress = progress
}

// Note adds a line of text to the manifest and the table, unless it is already there.
func (r *Result) Note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if note := fmt.Sprintf(format, args...); !slices.Contains(r.Manifest.Notes, note) {
		r.Manifest.Notes = append(r.Manifest.Notes, note)
	}
}

// Missing records why a system could not be measured. Tables and figures then show it as missing.
func (r *Result) Missing(system string, why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Manifest.Missing == nil {
		r.Manifest.Missing = map[string]string{}
	}
	if r.progress != nil && r.Manifest.Missing[system] == "" {
		fmt.Fprintf(r.progress, "  skipping %s: %v\n", system, why)
	}
	r.Manifest.Missing[system] = why.Error()
}

// Repeat runs each trial the given number of times. It interleaves the trials, and starts each
// round with a different one, so that changes in the machine's speed affect all of them alike. If
// warmUp is set, it first runs a round with the number 0, whose values Result.Add discards.
func Repeat(ctx context.Context, runs int, warmUp bool, trials ...func(run int) error) error {
	first := 1
	if warmUp {
		first = 0
	}

	for run := first; run <= runs; run++ {
		for i := range trials {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := trials[(i+run-first)%len(trials)](run); err != nil {
				return err
			}
		}
	}
	return nil
}

// isResource reports whether a metric describes one process instead of the workload.
func isResource(metric string) bool { return strings.Contains(metric, ".") }

// compareMetrics orders metrics for display: throughput, then utilization and latency, then the
// others.
func compareMetrics(a, b string) int {
	rank := func(metric string) int {
		switch {
		case isResource(metric):
			return 6
		case metric == "mb_per_s":
			return 1
		case strings.HasSuffix(metric, "_per_s"):
			return 0
		case strings.HasSuffix(metric, "_pct"):
			return 2
		case strings.HasPrefix(metric, "p") && strings.HasSuffix(metric, "_ms"):
			return 3
		case strings.HasPrefix(metric, "store_"):
			return 5
		}
		return 4
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b))
}

var headings = strings.NewReplacer("mb_per_s", "MB/s", "_per_s", "/s", "_pct", " %", "_mb", " MB", "cpu", "CPU",
	"rss", "RSS", "_usd", " USD", "_", " ", ".", ", ")

// heading returns the readable name of a metric, such as "images/s".
func heading(metric string) string { return headings.Replace(metric) }
