package plot

import (
	"math"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario"
)

// TestTicksOfAnyAxis checks on random ranges that ticks are ascending, within the axis, correctly
// labeled and limited in number.
func TestTicksOfAnyAxis(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 9))
	for range 2000 {
		high := math.Pow(10, -3+12*r.Float64())
		low := 0.0
		if r.IntN(3) == 0 {
			low = high * r.Float64() / 2
		}
		axis := ticks{maxSteps: 2 + r.IntN(12)}
		if r.IntN(2) == 0 {
			axis.steps = []float64{1, 5, 60, 3600}
		}
		marks := axis.Ticks(low, high)
		if len(marks) > axis.maxSteps+1 {
			t.Fatalf("%v to %v: %d ticks, want at most %d steps", low, high, len(marks), axis.maxSteps)
		}
		for i, m := range marks {
			output, err := strconv.ParseFloat(m.Label, 64)
			if err != nil || math.Abs(output-m.Value) > 1e-6*max(high, 1) {
				t.Fatalf("%v to %v: the tick at %v is labeled %q", low, high, m.Value, m.Label)
			}
			if m.Value < low*(1-1e-6)-1e-9 || m.Value > high*(1+1e-6) || i > 0 && m.Value <= marks[i-1].Value {
				t.Fatalf("%v to %v: marks %v", low, high, marks)
			}
		}
	}
	if marks := (ticks{maxSteps: 5}).Ticks(0, 10); marks[0].Label != "0" {
		t.Errorf("zero is %q", marks[0].Label)
	}
}

// TestDecades checks that only powers of ten are labeled and that no tick is beyond the axis.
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
		t.Errorf("labels = %q", labelled)
	}
	if n := len((decades{}).Ticks(1, 10)); n != 10 {
		t.Errorf("from 1 to 10 there are %d marks", n)
	}
}

// TestFiguresOfSamples checks that rates are per second, that the latency and hit ratio lines skip
// intervals without operations, and that large block counts are shown in millions.
func TestFiguresOfSamples(t *testing.T) {
	r := &scenario.Report{Series: scenario.Series{Step: 2 * time.Second, Samples: []scenario.Sample{
		{At: 2 * time.Second, Operations: 10, Failed: 4, Median: time.Millisecond, Hits: 1, Misses: 3, Blocks: 5,
			NetworkBytes: 4e6},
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
		{"throughput", 0, []float64{3, 0}}, {"throughput", 1, []float64{2, 0}}, {"latency", 2, []float64{1}},
		{"hits", 0, []float64{25}},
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
		t.Errorf("a million blocks are scaled by %v %s", by, unit)
	}
}
