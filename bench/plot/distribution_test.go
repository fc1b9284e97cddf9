package plot

import (
	"image"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestDistribution checks that values produce a PNG and that an empty sample is an error.
func TestDistribution(t *testing.T) {
	path := filepath.Join(t.TempDir(), "d.png")
	if err := Distribution(path, "none", Sample{Label: "a"}); err == nil {
		t.Error("plotting an empty sample succeeded")
	}
	if err := Distribution(path, "some", Sample{"a", []time.Duration{3e6, 1e6}},
		Sample{"b", []time.Duration{5e6}}); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, kind, err := image.DecodeConfig(f); err != nil || kind != "png" {
		t.Errorf("a %s, %v", kind, err)
	}
}

// TestCurves checks that valid curves produce a file, and that no curves, all zeros or a single
// point is an error.
func TestCurves(t *testing.T) {
	path := filepath.Join(t.TempDir(), "c.png")
	for _, c := range [][]Curve{nil, {{"a", []float64{1, 2}, []float64{0, 0}}}, {{"a", []float64{1}, []float64{5}}}} {
		if err := Curves(path, "none", "x", "y", 10, c...); err == nil {
			t.Errorf("plotting %v succeeded", c)
		}
	}
	xs := []float64{1, 5, 50}
	if err := Curves(path, "some", "x", "y", 10, Curve{"a", xs, []float64{1, 2, 3}},
		Curve{"b", xs, []float64{0, 2, 9}}); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Size() < 1000 {
		t.Errorf("%v, %v", info, err)
	}
	if err := Growth(path, "one", "x", "y", 10, Curve{Xs: xs, Ys: []float64{1, 2, 3}}); err != nil {
		t.Error(err)
	}
	if err := Growth(path, "none", "x", "y", 10, Curve{Xs: xs[:1], Ys: []float64{1}}); err == nil {
		t.Error("plotting a single point succeeded")
	}
}
