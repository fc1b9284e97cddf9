package plot

import (
	"errors"
	"slices"
	"time"
)

// Sample is a labeled set of durations in any order.
type Sample struct {
	Label  string
	Values []time.Duration
}

// Distribution writes a PNG of each sample's cumulative distribution, with one step per value. It
// does not modify the samples, and fails if no value is positive.
func Distribution(path, title string, samples ...Sample) error {
	f, longest := &figure{}, 0.0
	for _, s := range samples {
		l := line{label: s.Label}
		for i, v := range slices.Sorted(slices.Values(s.Values)) { // one step per value
			x, n := milliseconds(v), float64(len(s.Values))
			l.xs, l.ys = append(l.xs, x, x), append(l.ys, 100*float64(i)/n, 100*float64(i+1)/n)
			longest = max(longest, x)
		}
		f.lines = append(f.lines, l)
	}
	if longest == 0 {
		return errors.New("draw a distribution: there are no values above zero")
	}
	p := styled(title, "milliseconds", "cumulative share (%)")
	p.X.Min, p.X.Max, p.X.Tick.Marker = 0, longest*1.05, ticks{maxSteps: 12}
	p.Y.Min, p.Y.Max, p.Y.Tick.Marker = 0, 104, ticks{maxSteps: 6, steps: []float64{20}}
	addGrid(p)
	legend, err := f.addLines(p)
	if err != nil {
		return err
	}
	return write(p, legend, path)
}
