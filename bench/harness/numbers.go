package harness

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/forebay/forebay/bench/plot"
)

// Number is a measured value in a template. NaN stands for a system that was not measured.
type Number float64

// String formats the number as tables do.
func (n Number) String() string {
	if math.IsNaN(float64(n)) {
		return "(not measured)"
	}
	return plot.Number(float64(n))
}

// Numbers lets a template quote a result:
//
//	{{.Median "epoch" "S3 direct" 2 "images_per_s"}}
//	{{.Ratio "epoch" "Forebay FUSE" "S3 direct" 2 "images_per_s"}}
//
// The arguments are the columns of raw.csv: case, system, x and metric. A value that does not exist
// is an error, unless its system is recorded as missing.
type Numbers struct{ result *Result }

// NumbersOf returns the Numbers of a result.
func NumbersOf(r *Result) Numbers { return Numbers{r} }

// of applies a statistic to the runs of a metric.
func (n Numbers) of(at Point, metric string, statistic func([]float64) float64) (Number, error) {
	if values := n.result.Values(at, metric); len(values) > 0 {
		return Number(statistic(values)), nil
	}
	for missing := range n.result.Manifest.Missing {
		if strings.HasPrefix(at.System, missing) || strings.HasSuffix(at.Case, missing) {
			return Number(math.NaN()), nil
		}
	}
	return 0, fmt.Errorf("the results of %s have no %s for %s", n.result.Manifest.Experiment, metric, at)
}

// Median returns the median of the runs.
func (n Numbers) Median(name, system string, x float64, metric string) (Number, error) {
	return n.of(Point{Case: name, System: system, X: x}, metric,
		func(values []float64) float64 { return Summarize(values).Median })
}

// Latency returns the medians over the runs of p50_ms and p99_ms, as in "1.2 ms (p99: 8.5 ms)".
func (n Numbers) Latency(name, system string, x float64) (string, error) {
	median, err1 := n.Median(name, system, x, "p50_ms")
	tail, err2 := n.Median(name, system, x, "p99_ms")
	if math.IsNaN(float64(median)) {
		return median.String(), nil
	}
	return fmt.Sprintf("%v ms (p99: %v ms)", median, tail), errors.Join(err1, err2)
}

// Cases returns the cases, for a table with a row for each.
func (n Numbers) Cases() []string { return n.result.Cases() }

// Max returns the largest value of any run.
func (n Numbers) Max(name, system string, x float64, metric string) (Number, error) {
	return n.of(Point{Case: name, System: system, X: x}, metric, slices.Max)
}

// Runs returns the number of runs.
func (n Numbers) Runs(name, system string, x float64, metric string) (Number, error) {
	return n.of(Point{Case: name, System: system, X: x}, metric,
		func(values []float64) float64 { return float64(len(values)) })
}

// Ratio compares two systems. Its text names a tie, so that no README can omit one.
type Ratio struct {
	Factor Number // to two significant digits
	Tie    bool   // see Tie
}

// String returns text such as "2.3 times" or "1.1 times (a tie)".
func (r Ratio) String() string {
	if r.Tie {
		return r.Factor.String() + " times (a tie)"
	}
	return r.Factor.String() + " times"
}

// Ratio returns the median of one system divided by the median of another.
func (n Numbers) Ratio(name, system, baseline string, x float64, metric string) (Ratio, error) {
	a, errA := n.Median(name, system, x, metric)
	b, errB := n.Median(name, baseline, x, metric)
	if err := errors.Join(errA, errB); err != nil {
		return Ratio{}, err
	}
	if b == 0 {
		return Ratio{}, fmt.Errorf("the %s of %s is 0, so there is no ratio", metric, baseline)
	}

	factor := float64(a / b)
	if factor > 0 {
		unit := math.Pow(10, math.Floor(math.Log10(factor))-1)
		factor = math.Round(factor/unit) * unit
	}

	summary := func(system string) Summary {
		return Summarize(n.result.Values(Point{Case: name, System: system, X: x}, metric))
	}
	return Ratio{Number(factor), Tie(summary(system), summary(baseline))}, nil
}

// Range holds the smallest and the largest of several numbers.
type Range struct{ Low, High Number }

// RatioRange returns the range of Ratio over all cases that measured the system, except the named
// ones. Unlike two chosen cases, it cannot omit the worst by accident.
func (n Numbers) RatioRange(system, baseline, metric string, except ...string) (Range, error) {
	var ratios []Number
	for _, s := range n.result.Samples {
		if s.System != system || s.Metric != metric || slices.Contains(except, s.Case) {
			continue
		}

		ratio, err := n.Ratio(s.Case, system, baseline, s.X, metric)
		if err != nil {
			return Range{}, err
		}
		ratios = append(ratios, ratio.Factor)
	}

	if len(ratios) == 0 {
		return Range{}, fmt.Errorf("the results of %s have no %s for %s", n.result.Manifest.Experiment, metric, system)
	}
	return Range{slices.Min(ratios), slices.Max(ratios)}, nil
}
