//go:build e2e

package metastability

import (
	"testing"

	"github.com/forebay/forebay/bench/plot"
)

// TestFigureShowsWorstSeed checks that one seed that does not recover marks its whole cell.
func TestFigureShowsWorstSeed(t *testing.T) {
	m := &Map{Runs: []Run{
		{Trigger: "outage:1s", Load: 50, Recovered: true, Seconds: 4},
		{Trigger: "outage:1s", Load: 50, Recovered: true},
		{Trigger: "outage:1s", Load: 70}, {Trigger: "outage:1s", Load: 70, Recovered: true},
	}}

	grid := m.Figure("map", "A map")
	if cells := grid.Rows[0].Cells; cells[0] != (plot.Cell{Text: "4 s"}) || !cells[1].Failed {
		t.Errorf("the cells are %v", cells)
	}
	if _, err := plot.Render(grid); err != nil {
		t.Error(err)
	}
}

func TestParseTrigger(t *testing.T) {
	for text, valid := range map[string]bool{
		"outage:1s": true, "outage": false, "outage:0s": false, "flood:1s": false,
	} {
		if trigger, err := ParseTrigger(text); (err == nil) != valid || (valid && trigger.String() != text) {
			t.Errorf("%s: got %v, %v", text, trigger, err)
		}
	}
}
