package plot

import (
	"errors"
	"strconv"

	"gonum.org/v1/plot"
)

// Curve is a line through the points (Xs[i], Ys[i]).
type Curve struct {
	Label  string
	Xs, Ys []float64
}

// Curves writes a PNG of the curves with a logarithmic x axis and a y axis from 0 to top. The first
// curve's Xs, which must be positive and ascending, become the x ticks. It fails if no y value is
// positive.
func Curves(path, title, x, y string, top float64, curves ...Curve) error {
	return drawCurves(path, title, x, y, top, curves, func(a *plot.Axis, xs []float64) {
		var marks []plot.Tick
		for _, at := range xs {
			marks = append(marks, plot.Tick{Value: at, Label: strconv.FormatFloat(at, 'g', 3, 64)})
		}
		// Put the ticks at the measured points.
		a.Min, a.Scale, a.Tick.Marker = xs[0], plot.LogScale{}, plot.ConstantTicks(marks)
	})
}

// Growth is like Curves for one curve, with linear axes that start at zero.
func Growth(path, title, x, y string, top float64, curve Curve) error {
	return drawCurves(path, title, x, y, top, []Curve{curve}, func(a *plot.Axis, _ []float64) {
		a.Min, a.Tick.Marker = 0, ticks{maxSteps: 10}
	})
}

// drawCurves implements Curves and Growth. axis configures the x axis, except for its maximum.
func drawCurves(path, title, x, y string, top float64, curves []Curve, axis func(a *plot.Axis, xs []float64)) error {
	f := &figure{tapered: true}
	for _, c := range curves {
		f.lines = append(f.lines, line{label: c.Label, xs: c.Xs, ys: c.Ys})
	}
	if f.empty() {
		return errors.New("draw curves: there are no values above zero")
	}
	xs := curves[0].Xs
	if len(xs) < 2 {
		return errors.New("draw curves: a line needs at least two points")
	}
	p := styled(title, x, y)
	axis(&p.X, xs)
	p.X.Max = xs[len(xs)-1]
	p.Y.Min, p.Y.Max, p.Y.Tick.Marker = 0, top, ticks{maxSteps: 7}
	addGrid(p)
	legend, err := f.addLines(p)
	if err != nil {
		return err
	}
	return write(p, legend, path)
}
