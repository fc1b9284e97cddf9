//go:build e2e

package study

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/sim/scenario/measure"
)

// TestWriteRun checks the raw data of a run with an outage, and that only plots with data are
// drawn.
func TestWriteRun(t *testing.T) {
	report := &measure.Report{
		Scenario: "test",
		Kinds:    map[string]*measure.OperationStats{"write": {Count: 7, Failed: 2}},
		Impacts:  []*measure.FaultImpact{{Kind: "outage", At: 2 * time.Second, For: 2 * time.Second}},
		Series: measure.Series{Step: 2 * time.Second, Samples: []measure.Sample{
			{At: 2 * time.Second, Operations: 103, Failed: 3, Median: time.Millisecond, Registered: 2},
			{At: 4 * time.Second},
		}},
	}

	dir := t.TempDir()
	if err := WriteRun(dir, harness.New("test", nil, nil), report); err != nil {
		t.Fatal(err)
	}

	r, err := harness.Read(dir)
	if err != nil {
		t.Fatal(err)
	}

	plots := slices.DeleteFunc(r.Manifest.Files, func(name string) bool { return filepath.Ext(name) != ".png" })
	if want := []string{"latency.png", "throughput.png", "workers.png"}; !slices.Equal(plots, want) {
		t.Errorf("the plots are %v, want %v", plots, want)
	}

	for _, c := range []struct {
		at     harness.Point
		metric string
		want   []float64
	}{
		{harness.Point{Case: "operations", System: "write"}, "failed", []float64{2}},
		{harness.Point{Case: seriesCase, System: "test", X: 2}, "succeeded_per_s", []float64{50}},
		{harness.Point{Case: seriesCase, System: "test", X: 2}, "p50_ms", []float64{1}},
		{harness.Point{Case: seriesCase, System: "test", X: 4}, "p50_ms", nil},
	} {
		if got := r.Values(c.at, c.metric); !slices.Equal(got, c.want) {
			t.Errorf("%v: %s is %v, want %v", c.at, c.metric, got, c.want)
		}
	}
}
