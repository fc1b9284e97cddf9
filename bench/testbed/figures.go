package testbed

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
)

// Figures returns the figures for a result whose cases are the phases of one workload. A phase that
// repeats, such as an epoch, gets a line chart of its throughput. All phases appear in bar charts
// of throughput, of latency and of the requests to the store.
func Figures(r *harness.Result) (figures []plot.Figure) {
	name := r.Manifest.Experiment
	throughput := &plot.Bars{Name: "throughput", Title: name + ": throughput (higher is better)"}
	latency := &plot.Bars{Name: "latency", Title: name + ": 99th percentile latency (lower is better)"}
	requests := &plot.Bars{Name: "store-requests", Title: name + ": requests to the store (lower is better)"}
	for _, phase := range r.Cases() {
		metrics := r.Metrics(phase)
		metric := metrics[0]
		unit := strings.TrimSuffix(metric, "_per_s") + " per second"
		if metric == "shards_per_s" { // The size of a shard is arbitrary.
			metric, unit = "mb_per_s", "MB per second"
		}

		var xs []float64
		for _, at := range r.Points(phase) {
			xs = append(xs, at.X)
		}

		slices.Sort(xs)
		xs = slices.Compact(xs)
		if len(xs) > 1 {
			figures = append(figures, &plot.Lines{
				Name: "by-" + strings.ReplaceAll(phase, " ", "-"), Title: name + ": " + unit + " by " + phase,
				X: phase, Y: unit, Series: r.Series(phase, metric),
			})
			xs = []float64{xs[0], xs[len(xs)-1]}
		}

		for _, x := range xs {
			label := phase
			if x != 0 {
				label = fmt.Sprint(phase, " ", x)
			}
			throughput.Panels = append(throughput.Panels, r.Panel(label+", "+unit, phase, x, metric))
			latency.Panels = append(latency.Panels, r.Panel(label+", ms", phase, x, "p99_ms"))
			if slices.Contains(metrics, "store_requests") {
				requests.Panels = append(requests.Panels, r.Panel(label+", requests", phase, x, "store_requests"))
			}
		}
	}

	figures = append(figures, throughput, latency)
	if len(requests.Panels) > 0 {
		figures = append(figures, requests)
	}
	return figures
}
