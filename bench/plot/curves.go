package plot

import (
	"errors"
	"strconv"

	"gonum.org/v1/plot"
)

// Curve is one line of values ys at xs, which are as many.
type Curve struct {
	Label  string
	Xs, Ys []float64
}

// Curves draws, as a PNG, lines over a logarithmic horizontal axis whose marks are the first curve's xs, in their order and above zero. The
// vertical axis goes from 0 to top. Without a value above zero there is nothing to draw, which is an error.
//
// The axis ends where the values do: what lies beyond was not measured.
func Curves(path, title, x, y string, top float64, curves ...Curve) error {
	return drawCurves(path, title, x, y, top, curves, func(a *plot.Axis, xs []float64) {
		var marks []plot.Tick
		for _, at := range xs {
			marks = append(marks, plot.Tick{Value: at, Label: strconv.FormatFloat(at, 'g', 3, 64)})
		}
		// The marks are the points that were measured, and tell how many there are.
		a.Min, a.Scale, a.Tick.Marker = xs[0], plot.LogScale{}, plot.ConstantTicks(marks)
	})
}

// Growth draws a line as Curves does, over axes that begin at zero and are both linear: what grows in proportion is straight.
func Growth(path, title, x, y string, top float64, curve Curve) error {
	return drawCurves(path, title, x, y, top, []Curve{curve}, func(a *plot.Axis, _ []float64) {
		a.Min, a.Tick.Marker = 0, ticks{most: 10}
	})
}

// drawCurves is what both have in common; axis sets up the horizontal one but for its end.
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
		return errors.New("draw curves: a line needs two points or more")
	}
	p := styled(title, x, y)
	axis(&p.X, xs)
	p.X.Max = xs[len(xs)-1]
	p.Y.Min, p.Y.Max, p.Y.Tick.Marker = 0, top, ticks{most: 7}
	addGrid(p)
	legend, err := f.addLines(p)
	if err != nil {
		return err
	}
	return write(p, legend, path)
}
