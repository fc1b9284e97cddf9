package plot

import (
	"fmt"
	"image/color"

	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// Grid is a table of outcomes that shows which combinations of two parameters fail.
type Grid struct {
	Name, Title string
	X           string // describes the columns, including their unit
	Columns     []string
	Rows        []Row
}

// Row is a row of a Grid, with one cell for each column.
type Row struct {
	Label string
	Cells []Cell
}

// Cell is one outcome. Its text must tell a failure from a success without the color.
type Cell struct {
	Text   string
	Failed bool
}

// Describe implements Figure.
func (g *Grid) Describe() (name, title string) { return g.Name, g.Title }

const rowHeight = lineHeight + 2

func (g *Grid) height() (vg.Length, error) {
	if len(g.Rows) == 0 || len(g.Columns) == 0 {
		return 0, fmt.Errorf("there are %d rows and %d columns", len(g.Rows), len(g.Columns))
	}
	for _, r := range g.Rows {
		if len(r.Cells) != len(g.Columns) {
			return 0, fmt.Errorf("the row %q has %d cells for %d columns", r.Label, len(r.Cells), len(g.Columns))
		}
	}
	return vg.Length(len(g.Rows)+2) * rowHeight, nil
}

func (g *Grid) draw(c draw.Canvas) {
	label := style(gray)
	label.XAlign = text.XRight
	var labelWidth vg.Length
	for _, r := range g.Rows {
		labelWidth = max(labelWidth, label.Width(r.Label))
	}

	left := c.Min.X + min(labelWidth, maxLabelWidth) + 4
	cellWidth := (c.Max.X - left) / vg.Length(len(g.Columns))
	center := func(column int) vg.Length { return left + (vg.Length(column)+0.5)*cellWidth }

	y := c.Max.Y - rowHeight/2
	for _, r := range g.Rows {
		c.FillText(label, vg.Point{X: left - 3, Y: y}, shorten(r.Label, label, maxLabelWidth))
		for i, cell := range r.Cells {
			cell.draw(c, vg.Point{X: center(i), Y: y}, cellWidth)
		}
		y -= rowHeight
	}

	for i, name := range g.Columns {
		c.FillText(centered(color.Black), vg.Point{X: center(i), Y: y}, name)
	}
	c.FillText(centered(color.Black), vg.Point{X: (left + c.Max.X) / 2, Y: y - rowHeight}, g.X)
}

func centered(c color.Color) text.Style {
	s := style(c)
	s.XAlign = text.XCenter
	return s
}

// draw draws the cell around the point at.
func (x Cell) draw(c draw.Canvas, at vg.Point, cellWidth vg.Length) {
	fill := rgb(0xd9, 0xec, 0xf8)
	ink := color.Color(color.Black)
	if x.Failed {
		fill, ink = vermilion, color.White
	}

	dx := cellWidth/2 - 0.5
	const dy = rowHeight/2 - 0.5
	c.FillPolygon(fill, []vg.Point{
		{X: at.X - dx, Y: at.Y - dy}, {X: at.X + dx, Y: at.Y - dy},
		{X: at.X + dx, Y: at.Y + dy}, {X: at.X - dx, Y: at.Y + dy},
	})
	c.FillText(centered(ink), at, x.Text)
}
