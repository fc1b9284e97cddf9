package harness

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"gonum.org/v1/gonum/stat"
	"gonum.org/v1/gonum/stat/distuv"

	"github.com/forebay/forebay/bench/plot"
)

// Verdict classifies a change.
type Verdict string

// The verdicts.
const (
	Better     Verdict = "better"
	Worse      Verdict = "worse"
	Unchanged  Verdict = "no change detected"
	TooFewRuns Verdict = "too few runs"
	OnlyOld    Verdict = "only in old"
	OnlyNew    Verdict = "only in new"
)

// Change compares one metric at one point in two results.
type Change struct {
	Experiment string  `json:"experiment"`
	Case       string  `json:"case"`
	System     string  `json:"system"`
	X          float64 `json:"x"`
	Metric     string  `json:"metric"`
	Old        Summary `json:"old"`
	New        Summary `json:"new"`
	P          float64 `json:"p"` // p-value of the difference; 1 if it could not be tested
	Verdict    Verdict `json:"verdict"`
}

// CompareOptions configures Compare.
type CompareOptions struct {
	// Threshold is the smallest relative change of a median that counts, such as 0.05.
	Threshold float64
	// All also compares the metrics that are not the main one of their case.
	All bool
	// RelativeTo names a system that did not change. Each value is then divided by that system's
	// value in the same run, which cancels a difference in the speed of the machine.
	RelativeTo string
}

const (
	// minRuns is the number of runs that each side needs for a test.
	minRuns = 3
	// falseDiscoveryRate bounds the expected share of reported changes that are only noise.
	falseDiscoveryRate = 0.05
)

// Compare compares two results of one experiment. A change counts only if it exceeds the threshold
// and is statistically significant. The test is Welch's t-test on the logarithms of the values,
// with the Benjamini-Hochberg correction for testing many points at once. Metrics without a better
// direction, such as the number of operations, are left out.
func Compare(before, after *Result, o CompareOptions) ([]Change, error) {
	if before.Manifest.Experiment != after.Manifest.Experiment {
		return nil, fmt.Errorf("the results are of different experiments, %s and %s",
			before.Manifest.Experiment, after.Manifest.Experiment)
	}

	order, olds := before.relativeTo(o.RelativeTo).grouped()
	newOrder, news := after.relativeTo(o.RelativeTo).grouped()
	if o.RelativeTo != "" && (len(order) == 0 || len(newOrder) == 0) {
		return nil, fmt.Errorf("%s was not measured beside another system in both results", o.RelativeTo)
	}

	for _, k := range newOrder {
		if olds[k] == nil {
			order = append(order, k)
		}
	}

	main := after.mainMetrics()
	maps.Copy(main, before.mainMetrics())

	var changes []Change
	for _, k := range order {
		if direction(k.metric) == 0 || (!o.All && k.metric != main[k.Case]) {
			continue
		}

		a, b := valuesOf(olds[k]), valuesOf(news[k])
		c := Change{before.Manifest.Experiment, k.Case, k.System, k.X, k.metric, Summarize(a), Summarize(b), 1, ""}
		switch {
		case len(b) == 0:
			c.Verdict = OnlyOld
		case len(a) == 0:
			c.Verdict = OnlyNew
		case min(len(a), len(b)) < minRuns:
			c.Verdict = TooFewRuns
		default:
			c.P = welch(a, b)
			c.Verdict = Unchanged
		}
		changes = append(changes, c)
	}

	decide(changes, o.Threshold)
	return changes, nil
}

// mainMetrics returns the first metric of each case that has a better direction.
func (r *Result) mainMetrics() map[string]string {
	main := map[string]string{}
	for _, name := range r.Cases() {
		for _, metric := range slices.Backward(r.Metrics(name)) {
			if direction(metric) != 0 {
				main[name] = metric
			}
		}
	}
	return main
}

// direction returns 1 if higher values of a metric are better, -1 if lower ones are, and otherwise
// 0.
func direction(metric string) float64 {
	name, _, _ := strings.Cut(metric, ".")
	has := func(suffixes ...string) bool {
		return slices.ContainsFunc(suffixes, func(s string) bool { return strings.HasSuffix(name, s) })
	}
	switch {
	case has("_per_s", "utilization_pct", "hit_pct"):
		return 1
	case has("_ms", "_s", "_mb", "_requests", "_cores"):
		return -1
	}
	return 0
}

// relativeTo returns the values of the other systems, divided by those of the given one. It returns
// r if system is empty.
func (r *Result) relativeTo(system string) *Result {
	if system == "" {
		return r
	}

	key := func(s Sample) Sample { s.System, s.Value = "", 0; return s }
	base, ratios := map[Sample]float64{}, &Result{}
	for _, s := range r.Samples {
		if s.System == system {
			base[key(s)] = s.Value
		}
	}

	for _, s := range r.Samples {
		if by := base[key(s)]; by != 0 && s.System != system {
			s.Value /= by
			ratios.Samples = append(ratios.Samples, s)
		}
	}
	return ratios
}

// welch returns the two-sided p-value for the hypothesis that a and b have the same mean. Noise in
// timings is proportional to their size, so it compares logarithms if all values are positive.
func welch(a, b []float64) float64 {
	positive := min(slices.Min(a), slices.Min(b)) > 0
	moments := func(values []float64) (mean, varianceOfMean float64) {
		values = slices.Clone(values)
		for i := 0; i < len(values) && positive; i++ {
			values[i] = math.Log(values[i])
		}
		mean, variance := stat.MeanVariance(values, nil)
		return mean, variance / float64(len(values))
	}

	meanA, va := moments(a)
	meanB, vb := moments(b)
	if va+vb < 1e-24 { // Counts and simulations can be free of noise.
		if math.Abs(meanA-meanB) < 1e-12 {
			return 1
		}
		return 0
	}

	freedom := (va + vb) * (va + vb) / (va*va/float64(len(a)-1) + vb*vb/float64(len(b)-1))
	return 2 * distuv.StudentsT{Sigma: 1, Nu: freedom}.CDF(-math.Abs(meanA-meanB)/math.Sqrt(va+vb))
}

// decide marks the tested changes that are significant and exceed the threshold.
func decide(changes []Change, threshold float64) {
	var tested []*Change
	for i := range changes {
		if changes[i].Verdict == Unchanged {
			tested = append(tested, &changes[i])
		}
	}

	slices.SortFunc(tested, func(a, b *Change) int { return cmp.Compare(a.P, b.P) })
	significant := 0
	for i, c := range tested {
		if c.P <= falseDiscoveryRate*float64(i+1)/float64(len(tested)) {
			significant = i + 1
		}
	}

	for _, c := range tested[:significant] {
		gain, limit := (c.New.Median-c.Old.Median)*direction(c.Metric), threshold*math.Abs(c.Old.Median)
		if gain > limit {
			c.Verdict = Better
		} else if gain < -limit {
			c.Verdict = Worse
		}
	}
}

// ChangeTable formats changes as Markdown.
func ChangeTable(changes []Change) string {
	rows := [][]string{{"measurement", "metric", "old", "new", "change", "p", "verdict"}}
	median := func(s Summary) string {
		if s.Runs == 0 {
			return "-"
		}
		return plot.Number(s.Median)
	}

	for _, c := range changes {
		change, p := "-", "-"
		if c.Old.Median != 0 && c.New.Runs > 0 {
			change = fmt.Sprintf("%+.1f%%", 100*(c.New.Median/c.Old.Median-1))
		}
		if min(c.Old.Runs, c.New.Runs) >= minRuns {
			p = fmt.Sprintf("%.3f", c.P)
		}

		rows = append(rows, []string{
			Point{c.Case, c.System, c.X}.String(), heading(c.Metric), median(c.Old), median(c.New), change, p,
			string(c.Verdict),
		})
	}
	return markdown(rows)
}
