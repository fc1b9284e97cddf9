package plot

import (
	"math"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario"
)

// TestTicksOfAnyAxis: marks of an axis ascend by one step, lie on it, say their own value, and are few enough to be read; zero is "0".
func TestTicksOfAnyAxis(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 9))
	for range 2000 {
		high := math.Pow(10, -3+12*r.Float64())
		low := 0.0
		if r.IntN(3) == 0 {
			low = high * r.Float64() / 2
		}
		axis := ticks{most: 2 + r.IntN(12)}
		if r.IntN(2) == 0 {
			axis.steps = []float64{1, 5, 60, 3600}
		}
		marks := axis.Ticks(low, high)
		if len(marks) > axis.most+1 {
			t.Fatalf("%v to %v: %d marks, %d at the most are wanted", low, high, len(marks), axis.most)
		}
		for i, m := range marks {
			said, err := strconv.ParseFloat(m.Label, 64)
			if err != nil || math.Abs(said-m.Value) > 1e-6*max(high, 1) {
				t.Fatalf("%v to %v: the mark at %v says %q", low, high, m.Value, m.Label)
			}
			if m.Value < low*(1-1e-6)-1e-9 || m.Value > high*(1+1e-6) || i > 0 && m.Value <= marks[i-1].Value {
				t.Fatalf("%v to %v: marks %v", low, high, marks)
			}
		}
	}
	if marks := (ticks{most: 5}).Ticks(0, 10); marks[0].Label != "0" {
		t.Errorf("zero is %q", marks[0].Label)
	}
}

// TestDecades: powers of ten are labelled, what lies between is marked, and nothing lies beyond the axis.
func TestDecades(t *testing.T) {
	labelled := ""
	for _, m := range (decades{}).Ticks(0.1, 100) {
		if m.Value < 0.0999 || m.Value > 100.0001 {
			t.Errorf("a mark at %v", m.Value)
		}
		if m.Label != "" {
			labelled += m.Label + " "
		}
	}
	if labelled != "0.1 1 10 100 " {
		t.Errorf("labelled are %q", labelled)
	}
	if n := len((decades{}).Ticks(1, 10)); n != 10 {
		t.Errorf("from 1 to 10 there are %d marks", n)
	}
}

// TestFiguresOfSamples: rates are by the second however long a step is, latencies leave steps out in which nothing ended, and a hit
// ratio those in which nobody asked; blocks are counted in millions where there are some.
func TestFiguresOfSamples(t *testing.T) {
	r := &scenario.Report{Series: scenario.Series{Step: 2 * time.Second, Samples: []scenario.Sample{
		{At: 2 * time.Second, Operations: 10, Failed: 4, Median: time.Millisecond, Hits: 1, Misses: 3, Blocks: 5, NetworkBytes: 4e6},
		{At: 4 * time.Second, Blocks: 999_999},
	}}}
	byName := map[string]*figure{}
	for _, f := range figures(r) {
		byName[f.name] = f
	}
	for _, tt := range []struct {
		figure string
		line   int
		want   []float64
	}{
		{"throughput", 0, []float64{3, 0}}, {"throughput", 1, []float64{2, 0}}, {"latency", 2, []float64{1}}, {"hits", 0, []float64{25}},
		{"bytes", 0, []float64{2, 0}}, {"blocks", 0, []float64{5, 999_999}},
	} {
		got := byName[tt.figure].lines[tt.line]
		if len(got.ys) != len(tt.want) || len(got.xs) != len(got.ys) {
			t.Errorf("%s, %s: %v at %v, want %v", tt.figure, got.label, got.ys, got.xs, tt.want)
			continue
		}
		for i := range got.ys {
			if math.Abs(got.ys[i]-tt.want[i]) > 1e-9 || got.xs[i] != float64(2*(i+1)) {
				t.Errorf("%s, %s: %v at %v, want %v", tt.figure, got.label, got.ys, got.xs, tt.want)
			}
		}
	}
	if !byName["master-cpu"].empty() || byName["throughput"].empty() {
		t.Error("a line of zeros is drawn, or one with values is not")
	}
	r.Series.Samples[1].Blocks++
	if by, unit := blockScale(r); by != 1e6 || unit != "million blocks" {
		t.Errorf("a million blocks are counted by %v %s", by, unit)
	}
}
