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
	// Cumulative marks a chart of cumulative distributions, whose curves have no markers.
	Cumulative bool
	// Percent makes a linear y axis reach 100, so that it shows the whole of which y is a share.
	Percent bool
	Series  []Series
	Spans   []Span
}

// Series is one line. A series without points is listed as not measured.
type Series struct {
	Label  string
	Points []Point
	// Reference marks a line that is not a measurement, such as an ideal. It is thin and gray.
	Reference bool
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

	_, legend := l.legend()
	return 1.6*vg.Inch + legend, nil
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
	p.Add(grid, (*linesPlotter)(l))

	entries, legend := l.legend()
	pens := l.pens()
	for i, e := range entries {
		at := vg.Point{X: c.Min.X + e.x, Y: c.Max.Y - e.y}
		if len(l.Series[i].Points) > 0 {
			c.StrokeLine2(pens[i].line, at.X, at.Y, at.X+sampleWidth, at.Y)
			c.DrawGlyph(pens[i].marker, vg.Point{X: at.X + sampleWidth/2, Y: at.Y})
		}
		c.FillText(style(color.Black), vg.Point{X: at.X + sampleWidth + 3, Y: at.Y}, e.text)
	}

	c = draw.Crop(c, 0, 0, 0, -legend)
	p.Draw(draw.Crop(c, lineHeight+3, 0, 0, 0))

	// The library would center the y label on the axis's mean value, which is not the middle of a
	// logarithmic axis.
	label := style(color.Black)
	label.Rotation = math.Pi / 2
	label.XAlign = text.XCenter
	label.YAlign = text.YTop
	c.FillText(label, vg.Point{X: c.Min.X, Y: c.Center().Y + lineHeight/2}, l.Y)
}

// sampleWidth is the length of a line in the legend.
const sampleWidth = 16

// legendEntry is the label of a series, and its distance from the top left corner.
type legendEntry struct {
	text string
	x, y vg.Length
}

// legend arranges the labels in rows above the axes. The only series of a chart needs none.
func (l *Lines) legend() (entries []legendEntry, height vg.Length) {
	if len(l.Series) == 1 {
		return nil, 0
	}

	const room = width - 2*margin - sampleWidth - 3
	e := legendEntry{y: lineHeight / 2}
	for _, s := range l.Series {
		if len(s.Points) == 0 {
			s.Label += ": not measured"
		}

		e.text = shorten(s.Label, style(nil), room)
		if e.x+style(nil).Width(e.text) > room {
			e.x = 0
			e.y += lineHeight
		}

		entries = append(entries, e)
		e.x += sampleWidth + style(nil).Width(e.text) + 11
	}
	return entries, e.y + lineHeight
}

// pen is the appearance of a series. Its marker has no shape if the points are not marked.
type pen struct {
	line   draw.LineStyle
	marker draw.GlyphStyle
}

// pens returns the pen of each series.
func (l *Lines) pens() []pen {
	var names []string
	for _, s := range l.Series {
		names = append(names, s.Label)
	}

	colors := colorsOf(names)
	pens := make([]pen, len(l.Series))
	for i, s := range l.Series {
		pens[i].line = draw.LineStyle{Color: colors[s.Label], Width: 1, Dashes: dashes[i%len(dashes)]}
		if s.Reference {
			pens[i].line = draw.LineStyle{Color: gray, Width: 0.5, Dashes: []vg.Length{1, 1.5}}
		} else if len(s.Points) <= maxMarkers && !l.Cumulative {
			pens[i].marker = draw.GlyphStyle{Color: colors[s.Label], Radius: 2, Shape: markers[i%len(markers)]}
		}
	}
	return pens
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

	if l.Percent {
		high = max(high, 100)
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

// linesPlotter draws the contents of the axes.
type linesPlotter Lines

// Plot implements plot.Plotter.
func (l *linesPlotter) Plot(c draw.Canvas, p *plot.Plot) {
	x, y := p.Transforms(&c)
	l.shade(c, x)

	for i, pen := range (*Lines)(l).pens() {
		var path []vg.Point
		thin := draw.LineStyle{Color: pen.line.Color, Width: 0.5}
		for _, at := range l.Series[i].Points {
			path = append(path, vg.Point{X: x(at.X), Y: y(at.Y)})
			if at.Low < at.High {
				c.StrokeLine2(thin, x(at.X), y(at.Low), x(at.X), y(at.High))
			}

			if pen.marker.Shape != nil {
				c.DrawGlyph(pen.marker, path[len(path)-1])
				for _, end := range []float64{at.Low, at.High} {
					c.StrokeLine2(thin, x(at.X)-1.5, y(end), x(at.X)+1.5, y(end))
				}
			}
		}
		c.StrokeLines(pen.line, path)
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
