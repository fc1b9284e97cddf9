package plot

import (
	"errors"
	"slices"
	"time"
)

// Sample is values of one kind, in any order.
//
// The values are not changed.
type Sample struct {
	Label  string
	Values []time.Duration
}

// Distribution draws, as a PNG, what share of each sample's values is at most so long. Without values there is nothing to draw, which is
// an error.
//
// Shares are shown and not densities, which would need buckets: their width decides what is seen. Each value is one
// step, so that with a hundred values the last of them is still a line that can be pointed at.
func Distribution(path, title string, samples ...Sample) error {
	f, longest := &figure{}, 0.0
	for _, s := range samples {
		l := line{label: s.Label}
		for i, v := range slices.Sorted(slices.Values(s.Values)) { // a step up at each value
			x, n := milliseconds(v), float64(len(s.Values))
			l.xs, l.ys = append(l.xs, x, x), append(l.ys, 100*float64(i)/n, 100*float64(i+1)/n)
			longest = max(longest, x)
		}
		f.lines = append(f.lines, l)
	}
	if longest == 0 {
		return errors.New("draw a distribution: there are no values above zero")
	}
	p := styled(title, "milliseconds", "per cent that took at most so long")
	p.X.Min, p.X.Max, p.X.Tick.Marker = 0, longest*1.05, ticks{most: 12}
	p.Y.Min, p.Y.Max, p.Y.Tick.Marker = 0, 104, ticks{most: 6, steps: []float64{20}}
	addGrid(p)
	legend, err := f.addLines(p)
	if err != nil {
		return err
	}
	return write(p, legend, path)
}
