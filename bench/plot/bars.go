package plot

import (
	"errors"
	"fmt"
	"image/color"
	"strings"

	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// Bars is a chart of horizontal bars in panels. Each panel has its own linear scale, which starts
// at zero. Each bar shows its value, so there is no axis.
type Bars struct {
	Name, Title string
	Panels      []Panel
}

// Panel is a group of bars with the same unit.
type Panel struct {
	Title string // includes the unit
	Bars  []Bar
}

// Bar is one system's value.
type Bar struct {
	Label string
	Value
	Missing bool // the system was not measured
}

// Describe implements Figure.
func (b *Bars) Describe() (name, title string) { return b.Name, b.Title }

const (
	panelGap      = 4
	maxLabelWidth = width / 2
)

func (b *Bars) height() (h vg.Length, err error) {
	for _, p := range b.Panels {
		if len(p.Bars) == 0 {
			return 0, fmt.Errorf("the panel %q has no bars", p.Title)
		}
		for _, bar := range p.Bars {
			if !bar.finite() || bar.Low < 0 {
				return 0, fmt.Errorf("the bar %q has the value %v", bar.Label, bar.Value)
			}
		}
		h += vg.Length(len(p.heading())+len(p.Bars))*lineHeight + panelGap
	}

	if h == 0 {
		return 0, errors.New("there are no panels")
	}
	return h - panelGap, nil
}

// heading returns the lines of the panel's title.
func (p Panel) heading() []string { return wrap(p.Title, style(color.Black), width-2*margin) }

func (b *Bars) draw(c draw.Canvas) {
	plain := style(color.Black)
	var labels []string
	var labelWidth, valueWidth vg.Length
	for _, p := range b.Panels {
		for _, bar := range p.Bars {
			labels = append(labels, bar.Label)
			labelWidth = max(labelWidth, plain.Width(bar.Label))
			valueWidth = max(valueWidth, plain.Width(Number(bar.Y)))
		}
	}

	colors := colorsOf(labels)
	for _, l := range labels { // Bars have their own labels, so variants of one system can share a color.
		system, _, _ := strings.Cut(l, ",")
		if fixedColors[system] == nil {
			system, _, _ = strings.Cut(system, " ")
		}
		if fixedColors[l] == nil && fixedColors[system] != nil {
			colors[l] = fixedColors[system]
		}
	}

	left := c.Min.X + min(labelWidth, maxLabelWidth) + 10
	span := c.Max.X - valueWidth - 3 - left
	y := c.Max.Y - lineHeight/2
	for _, p := range b.Panels {
		for _, line := range p.heading() {
			c.FillText(plain, vg.Point{X: c.Min.X, Y: y}, line)
			y -= lineHeight
		}

		top := 1e-300
		for _, bar := range p.Bars {
			top = max(top, bar.High)
		}

		for _, bar := range p.Bars {
			bar.draw(c, colors[bar.Label], y, func(v float64) vg.Length { return left + span*vg.Length(v/top) })
			y -= lineHeight
		}
		y -= panelGap
	}
}

// draw draws the bar at the height y. x converts a value to a position.
func (b Bar) draw(c draw.Canvas, fill color.Color, y vg.Length, x func(float64) vg.Length) {
	const half = 3
	label := style(gray)
	label.XAlign = text.XRight
	c.FillText(label, vg.Point{X: x(0) - 3, Y: y}, shorten(b.Label, label, maxLabelWidth))
	if b.Missing {
		c.FillText(style(gray), vg.Point{X: x(0) + 3, Y: y}, "not measured")
		return
	}

	end := max(x(b.Y), x(0)+0.4) // A very small value still gets a visible bar.
	c.FillPolygon(fill,
		[]vg.Point{{X: x(0), Y: y - half}, {X: end, Y: y - half}, {X: end, Y: y + half}, {X: x(0), Y: y + half}})

	if b.Low < b.High {
		whisker := draw.LineStyle{Color: color.Black, Width: 0.5}
		c.StrokeLine2(whisker, x(b.Low), y, x(b.High), y)
		for _, at := range []vg.Length{x(b.Low), x(b.High)} {
			c.StrokeLine2(whisker, at, y-1.5, at, y+1.5)
		}
	}
	c.FillText(style(color.Black), vg.Point{X: x(b.High) + 3, Y: y}, Number(b.Y))
}
