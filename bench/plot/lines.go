package plot

import (
	"cmp"
	"errors"
	"fmt"
	"image/color"
	"math"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// Lines is a line chart. A linear y axis starts at zero.
type Lines struct {
	Name, Title string
	X, Y        string // axis labels, including units
	LogX, LogY  bool
	// Cumulative marks a chart of cumulative distributions. They all end at the same height, so
	// each label points at a different part of its curve instead of at the end.
	Cumulative bool
	Series     []Series
	Spans      []Span
}

// Series is one line. A series without points is listed as not measured.
type Series struct {
	Label  string
	Points []Point
}

// Point is a point of a line.
type Point struct {
	X float64
	Value
}

// Span is a shaded range of the x axis, such as the duration of a fault.
type Span struct {
	Label    string
	From, To float64
}

// Describe implements Figure.
func (l *Lines) Describe() (name, title string) { return l.Name, l.Title }

func (l *Lines) height() (vg.Length, error) {
	points := 0
	for _, s := range l.Series {
		for _, p := range s.Points {
			points++
			if !p.finite() || p.Low < 0 || (l.LogX && p.X <= 0) || (l.LogY && p.Low <= 0) {
				return 0, fmt.Errorf("the series %q has the point %v, which the axes cannot show", s.Label, p)
			}
		}
	}

	if points == 0 {
		return 0, errors.New("there are no points")
	}
	return 1.75 * vg.Inch, nil
}

// maxMarkers is the number of points up to which a series has markers, and the x axis has a tick at
// each point.
const maxMarkers = 8

func (l *Lines) draw(c draw.Canvas) {
	p := plot.New()
	p.BackgroundColor = nil
	p.X.Label.Text = l.X

	for _, a := range []*plot.Axis{&p.X, &p.Y} {
		a.Label.TextStyle.Font, a.Tick.Label.Font = style(nil).Font, style(nil).Font
		a.Padding, a.Tick.Length, a.Label.Padding = 0, 3, 2
	}

	l.scale(p)
	grid := plotter.NewGrid()
	grid.Horizontal.Color, grid.Vertical.Color = color.Gray{0xdd}, nil
	var labelWidth vg.Length
	for _, s := range l.Series {
		for _, line := range l.label(s) {
			labelWidth = max(labelWidth, style(nil).Width(line)+labelGap)
		}
	}

	p.Add(grid, (*linesPlotter)(l))
	p.Draw(draw.Crop(c, lineHeight+3, -labelWidth, 0, 0))

	// The library would center the y label on the axis's mean value, which is not the middle of a
	// logarithmic axis.
	label := style(color.Black)
	label.Rotation = math.Pi / 2
	label.XAlign = text.XCenter
	label.YAlign = text.YTop
	c.FillText(label, vg.Point{X: c.Min.X, Y: c.Center().Y + lineHeight/2}, l.Y)
}

// labelGap is the space between the plot and the series' labels.
const labelGap = 12

// label returns the lines of a series' label. The only series of a chart needs none.
func (l *Lines) label(s Series) []string {
	switch {
	case len(s.Points) == 0:
		return wrap(s.Label+": not measured", style(nil), width/4)
	case len(l.Series) == 1:
		return nil
	}
	return wrap(s.Label, style(nil), width/4)
}

// scale sets the ranges and ticks of both axes.
func (l *Lines) scale(p *plot.Plot) {
	var xs []float64
	low := math.Inf(1)
	high := 0.0
	for _, s := range l.Series {
		for _, at := range s.Points {
			xs = append(xs, at.X)
			low = min(low, at.Low)
			high = max(high, at.High)
		}
	}

	slices.Sort(xs)
	xs = slices.Compact(xs)
	first, last := xs[0], xs[len(xs)-1]
	switch few := len(xs) <= maxMarkers && !l.Cumulative; {
	case l.LogX && few:
		pad := max(math.Pow(last/first, 0.04), 1.02)
		ticks := ticksAt(xs)
		labeled := first
		for i, x := range xs[1:] { // Omit a label that would overlap the previous one.
			if math.Log(x/labeled) < math.Log(last/first)/8 {
				ticks[i+1].Label = ""
			} else {
				labeled = x
			}
		}

		p.X.Min = first / pad
		p.X.Max = last * pad
		p.X.Tick.Marker = ticks
	case l.LogX:
		logRange(&p.X, first, last)
	case few:
		pad := cmp.Or((last-first)*0.04, 0.5)
		p.X.Min = first - pad
		p.X.Max = last + pad
		p.X.Tick.Marker = ticksAt(xs)
	default:
		p.X.Min = 0
		p.X.Max = cmp.Or(last, 1)
		p.X.Tick.Marker = steps(cmp.Or(last, 1))
	}

	if l.LogX {
		p.X.Scale = plot.LogScale{}
	}

	high = cmp.Or(high, 1)
	if l.LogY {
		p.Y.Scale = plot.LogScale{}
		logRange(&p.Y, low, high)
	} else {
		p.Y.Min, p.Y.Max, p.Y.Tick.Marker = 0, high*1.08, steps(high*1.08)
	}
}

func decadeBelow(x float64) float64 { return math.Pow(10, math.Floor(math.Log10(x))) }

// ticksAt returns labeled ticks at the given values. Large round numbers are abbreviated.
func ticksAt(values []float64) (ticks plot.ConstantTicks) {
	top := slices.Max(values)
	for _, v := range values {
		label := Number(v)
		if v >= 1e6 {
			label = Number(v/1e6) + "M"
		} else if v >= 1e3 && top >= 1e4 {
			label = Number(v/1e3) + "k"
		}
		ticks = append(ticks, plot.Tick{Value: v, Label: label})
	}
	return ticks
}

// logRange makes a logarithmic axis cover low to high. It starts and ends at 1 or 3 times a power
// of ten. It has a tick at each such value if there are few, and otherwise only at the powers.
func logRange(a *plot.Axis, low, high float64) {
	var all, powers []float64
	for e := math.Floor(math.Log10(low)); len(all) < 2 || all[len(all)-1] < high; e += 0.5 {
		v := math.Pow(10, math.Floor(e))
		if e != math.Floor(e) {
			v *= 3
		}
		if v <= low {
			all, powers = nil, nil
		}

		all = append(all, v)
		if e == math.Floor(e) {
			powers = append(powers, v)
		}
	}

	a.Min, a.Max, a.Tick.Marker = all[0], all[len(all)-1], ticksAt(all)
	if len(all) > maxMarkers {
		a.Tick.Marker = ticksAt(powers)
	}
}

// steps returns at most seven ticks from 0 to high, spaced by 1, 2 or 5 times a power of ten.
func steps(high float64) plot.ConstantTicks {
	power := decadeBelow(high / 6)
	step := 10 * power
	for _, times := range []float64{5, 2, 1} {
		if times*power >= high/6 {
			step = times * power
		}
	}

	var values []float64
	for i := 0.0; i*step <= high; i++ {
		values = append(values, i*step)
	}
	return ticksAt(values)
}

var markers = []draw.GlyphDrawer{
	draw.CircleGlyph{}, draw.SquareGlyph{}, draw.TriangleGlyph{}, draw.CrossGlyph{}, draw.RingGlyph{},
	draw.PlusGlyph{}, draw.BoxGlyph{},
}

// dashes keep a line visible where a later one covers it.
var dashes = [][]vg.Length{nil, {5, 2.5}, {2, 2}, {6, 2, 1.5, 2}, {1, 3}, {8, 4}, {3, 5}}

// linesPlotter draws the contents of the axes, and the labels to their right.
type linesPlotter Lines

// endLabel is the label of a series.
type endLabel struct {
	lines []string
	color color.Color
	end   vg.Point  // the last point of the series
	y     vg.Length // the center of the label
	found bool      // the series has points
}

func (e *endLabel) half() vg.Length { return vg.Length(len(e.lines)) * (lineHeight - 0.5) / 2 }

// Plot implements plot.Plotter.
func (l *linesPlotter) Plot(c draw.Canvas, p *plot.Plot) {
	x, y := p.Transforms(&c)
	l.shade(c, x)

	var names []string
	for _, s := range l.Series {
		names = append(names, s.Label)
	}

	colors := colorsOf(names)
	var labels []*endLabel
	for i, s := range l.Series {
		label := &endLabel{lines: (*Lines)(l).label(s), color: colors[s.Label], y: c.Min.Y, found: len(s.Points) > 0}
		var path []vg.Point
		thin := draw.LineStyle{Color: label.color, Width: 0.5}
		for _, at := range s.Points {
			label.end = vg.Point{X: x(at.X), Y: y(at.Y)}
			label.y, path = label.end.Y, append(path, label.end)
			if at.Low < at.High {
				c.StrokeLine2(thin, x(at.X), y(at.Low), x(at.X), y(at.High))
			}

			if len(s.Points) <= maxMarkers && !l.Cumulative {
				c.DrawGlyph(draw.GlyphStyle{Color: label.color, Radius: 2, Shape: markers[i%len(markers)]}, label.end)
				for _, end := range []float64{at.Low, at.High} {
					c.StrokeLine2(thin, x(at.X)-1.5, y(end), x(at.X)+1.5, y(end))
				}
			}
		}

		if l.Cumulative && label.found {
			top, bottom := path[len(path)-1].Y, path[0].Y
			label.y = bottom + (top-bottom)*vg.Length(len(l.Series)-i)/vg.Length(len(l.Series)+1)
			label.end = vg.Point{X: path[slices.IndexFunc(path, func(p vg.Point) bool {
				return p.Y >= label.y
			})].X, Y: label.y}
		}

		c.StrokeLines(draw.LineStyle{Color: label.color, Width: 1, Dashes: dashes[i%len(dashes)]}, path)
		labels = append(labels, label)
	}

	spread(labels, c.Min.Y, c.Max.Y)
	for _, e := range labels {
		if e.found && len(e.lines) > 0 {
			if l.Cumulative {
				c.DrawGlyph(draw.GlyphStyle{Color: e.color, Radius: 1.5, Shape: draw.CircleGlyph{}}, e.end)
			}
			c.StrokeLines(draw.LineStyle{Color: e.color, Width: 0.25},
				[]vg.Point{e.end, {X: c.Max.X + 2, Y: e.end.Y}, {X: c.Max.X + labelGap - 3, Y: e.y}})
		}

		for i, line := range e.lines {
			c.FillText(style(e.color),
				vg.Point{X: c.Max.X + labelGap - 2, Y: e.y + e.half() - (vg.Length(i)+0.5)*(lineHeight-0.5)}, line)
		}
	}
}

// spread moves the labels apart so that they do not overlap. It keeps their order, and keeps them
// between bottom and top if they fit.
func spread(labels []*endLabel, bottom, top vg.Length) {
	slices.SortStableFunc(labels, func(a, b *endLabel) int { return cmp.Compare(a.y, b.y) })
	for _, e := range labels {
		e.y = max(e.y, bottom+e.half())
		bottom = e.y + e.half() + 1
	}
	for _, e := range slices.Backward(labels) {
		e.y = min(e.y, top-e.half())
		top = e.y - e.half() - 1
	}
}

// shade draws the spans. It omits a label that would overlap the previous one.
func (l *linesPlotter) shade(c draw.Canvas, x func(float64) vg.Length) {
	label := style(gray)
	label.YAlign = text.YTop
	free := c.Min.X
	for _, s := range l.Spans {
		from := max(x(s.From), c.Min.X)
		to := min(max(x(s.To), from+0.5), c.Max.X)
		if from >= to {
			continue
		}

		c.FillPolygon(color.NRGBA{0xe6, 0x9f, 0x00, 0x40},
			[]vg.Point{{X: from, Y: c.Min.Y}, {X: to, Y: c.Min.Y}, {X: to, Y: c.Max.Y}, {X: from, Y: c.Max.Y}})
		if end := from + label.Width(s.Label) + 4; from >= free && end <= c.Max.X {
			c.FillText(label, vg.Point{X: from + 1, Y: c.Max.Y}, s.Label)
			free = end
		}
	}
}
