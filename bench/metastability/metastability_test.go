package metastability

import (
	"io"
	"runtime"
	"testing"

	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestClusterRecovers runs two cells of the map in which the cluster once stayed down for good.
func TestClusterRecovers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	base, err := spec.Load("metastability")
	if err != nil {
		t.Fatal(err)
	}

	m, err := Search(t.Context(), Options{
		Base: base, Loads: []int{70}, Triggers: []string{"kill-masters:20s", "kill-all:3s"}, Within: DefaultWithin,
		Seeds: 1, Jobs: runtime.GOMAXPROCS(0), Progress: io.Discard,
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, r := range m.Failures() {
		t.Error(r.String())
	}
}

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
