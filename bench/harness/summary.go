package harness

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"gonum.org/v1/gonum/stat/distuv"

	"github.com/forebay/forebay/bench/plot"
)

// Summary describes the runs of one metric at one point.
type Summary struct {
	Runs   int     `json:"runs"`
	Median float64 `json:"median"`
	// Low and High bound a confidence interval for the median, which assumes no particular
	// distribution. It is the narrowest interval between two runs with a confidence of at least
	// 95%. With fewer than six runs there is no such interval, so it spans all runs.
	Low        float64 `json:"low"`
	High       float64 `json:"high"`
	Confidence float64 `json:"confidence"` // 0.75 for three runs, 0.94 for five
}

// Summarize computes the Summary of values. It returns the zero Summary if there are none.
func Summarize(values []float64) Summary {
	n := len(values)
	if n == 0 {
		return Summary{}
	}

	sorted := slices.Sorted(slices.Values(values))
	// The interval from sorted[k] to sorted[n-1-k] misses the true median if at most k runs fall on
	// one side of that median.
	confidence := func(k int) float64 { return 1 - 2*distuv.Binomial{N: float64(n), P: 0.5}.CDF(float64(k)) }
	k := 0
	for confidence(k+1) >= 0.95 {
		k++
	}
	return Summary{n, (sorted[(n-1)/2] + sorted[n/2]) / 2, sorted[k], sorted[n-1-k], max(confidence(k), 0)}
}

func (s Summary) value() plot.Value { return plot.Value{Y: s.Median, Low: s.Low, High: s.High} }

// Values returns what each run measured for a metric at a point.
func (r *Result) Values(at Point, metric string) (values []float64) {
	for _, s := range r.Samples {
		if s.Point == at && s.Metric == metric {
			values = append(values, s.Value)
		}
	}
	return values
}

// distinct returns the distinct keys of the samples that match, in order of their first appearance.
func distinct[K comparable](r *Result, key func(Sample) (k K, matches bool)) (keys []K) {
	seen := map[K]bool{}
	for _, s := range r.Samples {
		if k, ok := key(s); ok && !seen[k] {
			seen[k], keys = true, append(keys, k)
		}
	}
	return keys
}

// Cases returns the cases in order of their first appearance.
func (r *Result) Cases() []string {
	return distinct(r, func(s Sample) (string, bool) { return s.Case, true })
}

// Metrics returns the metrics of a case, with the most important one first.
func (r *Result) Metrics(name string) []string {
	metrics := distinct(r, func(s Sample) (string, bool) { return s.Metric, s.Case == name })
	slices.SortFunc(metrics, compareMetrics)
	return metrics
}

// Points returns the points of a case, ordered by system and then by X.
func (r *Result) Points(name string) []Point {
	systems := distinct(r, func(s Sample) (string, bool) { return s.System, true })
	points := distinct(r, func(s Sample) (Point, bool) { return s.Point, s.Case == name })
	slices.SortFunc(points, func(a, b Point) int {
		return cmp.Or(slices.Index(systems, a.System)-slices.Index(systems, b.System), cmp.Compare(a.X, b.X))
	})
	return points
}

// Series returns one line for each system that has the metric in a case, followed by an empty line
// for each missing system.
func (r *Result) Series(name, metric string) (all []plot.Series) {
	for _, at := range r.Points(name) {
		s := Summarize(r.Values(at, metric))
		if s.Runs == 0 {
			continue
		}
		if len(all) == 0 || all[len(all)-1].Label != at.System {
			all = append(all, plot.Series{Label: at.System})
		}
		line := &all[len(all)-1]
		line.Points = append(line.Points, plot.Point{X: at.X, Value: s.value()})
	}

	for _, system := range slices.Sorted(maps.Keys(r.Manifest.Missing)) {
		all = append(all, plot.Series{Label: system})
	}
	return all
}

// Panel returns one bar for each system that has the metric in a case at x, followed by the missing
// systems.
func (r *Result) Panel(title, name string, x float64, metric string) plot.Panel {
	p := plot.Panel{Title: title}
	for _, s := range r.Series(name, metric) {
		if len(s.Points) == 0 {
			p.Bars = append(p.Bars, plot.Bar{Label: s.Label, Missing: true})
		}
		for _, at := range s.Points {
			if at.X == x {
				p.Bars = append(p.Bars, plot.Bar{Label: s.Label, Value: at.Value})
			}
		}
	}
	return p
}

// Row is the summary of one metric at one point, for JSON output.
type Row struct {
	Case      string  `json:"case"`
	System    string  `json:"system"`
	X         float64 `json:"x"`
	Metric    string  `json:"metric"`
	Simulated bool    `json:"simulated,omitempty"`
	Summary
}

// series identifies the runs of one metric at one point.
type series struct {
	Point
	metric    string
	simulated bool
}

// grouped returns the samples of each series, and the series in order of their first appearance.
func (r *Result) grouped() (order []series, samples map[series][]Sample) {
	samples = map[series][]Sample{}
	for _, s := range r.Samples {
		key := series{s.Point, s.Metric, s.Simulated}
		if samples[key] == nil {
			order = append(order, key)
		}
		samples[key] = append(samples[key], s)
	}
	return order, samples
}

func valuesOf(samples []Sample) (values []float64) {
	for _, s := range samples {
		values = append(values, s.Value)
	}
	return values
}

// Rows summarizes every metric at every point.
func (r *Result) Rows() (rows []Row) {
	order, samples := r.grouped()
	for _, k := range order {
		rows = append(rows, Row{k.Case, k.System, k.X, k.metric, k.simulated, Summarize(valuesOf(samples[k]))})
	}
	return rows
}

// Table formats the medians as Markdown, with one table per case. The first metric of each table
// also has its confidence interval. If resources is set, each table is followed by one of the CPU
// time and memory of the processes.
func (r *Result) Table(resources bool) string {
	var b strings.Builder
	summaries := map[Point]map[string]Row{}
	for _, row := range r.Rows() {
		at := Point{row.Case, row.System, row.X}
		if summaries[at] == nil {
			summaries[at] = map[string]Row{}
		}
		summaries[at][row.Metric] = row
	}

	for _, name := range r.Cases() {
		metrics := r.Metrics(name)
		split := len(metrics)
		if i := slices.IndexFunc(metrics, isResource); i >= 0 {
			split = i
		}
		fmt.Fprintf(&b, "## %s\n\n%s\n", name, caseTable(r.Points(name), metrics[:split], summaries))
		if resources && split < len(metrics) {
			fmt.Fprintln(&b, caseTable(r.Points(name), metrics[split:], summaries))
		}
	}

	b.WriteString("Values are medians over the runs. Brackets hold a confidence interval for the median, at 95%;\n" +
		"with fewer than six runs they hold the range of the runs. A column x holds the number of the\n" +
		"epoch or round, or the parameter that the experiment varies.\n")
	if len(r.Manifest.Missing)+len(r.Manifest.Notes) > 0 {
		b.WriteString("\n")
	}

	for _, system := range slices.Sorted(maps.Keys(r.Manifest.Missing)) {
		fmt.Fprintf(&b, "- %s was not measured: %s\n", system, r.Manifest.Missing[system])
	}

	for _, note := range r.Manifest.Notes {
		fmt.Fprintf(&b, "- %s\n", note)
	}
	return b.String()
}

// caseTable formats some metrics of the points of one case.
func caseTable(points []Point, metrics []string, summaries map[Point]map[string]Row) string {
	hasX := slices.ContainsFunc(points, func(p Point) bool { return p.X != 0 })
	rows := [][]string{{"system", "x", "runs"}}
	for _, m := range metrics {
		rows[0] = append(rows[0], heading(m))
	}

	for _, at := range points {
		row, runs := []string{at.System, plot.Number(at.X), ""}, 0
		for i, m := range metrics {
			s, cell := summaries[at][m], "-"
			runs = max(runs, s.Runs)
			if s.Runs > 0 {
				cell = plot.Number(s.Median)
			}
			if i == 0 && s.Low < s.High {
				cell += fmt.Sprintf(" [%s, %s]", plot.Number(s.Low), plot.Number(s.High))
			}
			if s.Simulated && !strings.Contains(row[0], "simulated") {
				row[0] += " (simulated)"
			}
			row = append(row, cell)
		}

		row[2] = fmt.Sprint(runs)
		rows = append(rows, row)
	}

	for i := 0; i < len(rows) && !hasX; i++ {
		rows[i] = slices.Delete(rows[i], 1, 2)
	}
	return markdown(rows)
}

// markdown formats a header and rows as a Markdown table whose columns also line up in a terminal.
// All columns but the first are aligned right.
func markdown(rows [][]string) string {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			row[i] = strings.ReplaceAll(cell, "|", `\|`)
			widths[i] = max(widths[i], utf8.RuneCountInString(row[i]), 2)
		}
	}

	var b strings.Builder
	for n, row := range rows {
		fmt.Fprintf(&b, "| %-*s |", widths[0], row[0])
		for i, cell := range row[1:] {
			fmt.Fprintf(&b, " %*s |", widths[i+1], cell)
		}

		b.WriteString("\n")
		if n == 0 {
			fmt.Fprintf(&b, "| %s |", strings.Repeat("-", widths[0]))
			for _, w := range widths[1:] {
				fmt.Fprintf(&b, " %s: |", strings.Repeat("-", w-1))
			}
			b.WriteString("\n")
		}
	}
	return b.String()
}

// finite reports whether x is neither infinite nor NaN.
func finite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }
