package workloads

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"gonum.org/v1/gonum/stat/distuv"
)

// TestShuffled checks that each epoch is a permutation that differs from the identity and from the
// other epochs.
func TestShuffled(t *testing.T) {
	for _, n := range []int{1, 2, 3, 10, 1000, 1 << 12, 5000} {
		orders := map[string]bool{}
		for epoch := range uint64(3) {
			var order []int
			for i := range n {
				order = append(order, Shuffled(i, n, epoch))
			}

			orders[fmt.Sprint(order)] = true
			if n >= 1000 && slices.IsSorted(order[:20]) {
				t.Errorf("%d files, epoch %d: %v...", n, epoch, order[:20])
			}

			slices.Sort(order)
			if order[0] != 0 || len(slices.Compact(order)) != n || order[n-1] != n-1 {
				t.Fatalf("%d files: epoch %d is not a permutation", n, epoch)
			}
		}

		if n >= 1000 && len(orders) != 3 {
			t.Errorf("%d files: three epochs have %d orders", n, len(orders))
		}
	}
}

// significance is the level of the statistical tests. Their seeds are fixed, so they cannot fail by
// chance from one run to the next.
const significance = 0.001

// fitsCDF reports whether the Kolmogorov-Smirnov test accepts that values follow a distribution.
func fitsCDF(values []float64, cdf func(float64) float64) bool {
	n, distance := float64(len(values)), 0.0
	for i, v := range slices.Sorted(slices.Values(values)) {
		distance = max(distance, cdf(v)-float64(i)/n, float64(i+1)/n-cdf(v))
	}
	return distance < math.Sqrt(-math.Log(significance/2)/2/n)
}

// fitsWeights reports whether the chi-squared test accepts that counts are proportional to weight.
func fitsWeights(counts []int, weight func(i int) float64) bool {
	var total, weights, statistic float64
	for i, n := range counts {
		total, weights = total+float64(n), weights+weight(i)
	}
	for i, n := range counts {
		expected := total * weight(i) / weights
		statistic += (float64(n) - expected) * (float64(n) - expected) / expected
	}
	return distuv.ChiSquared{K: float64(len(counts) - 1)}.Survival(statistic) > significance
}

// TestFileSizes checks the sizes in the data sets against their published distributions, and that
// the test would notice a mean that is 5% off.
func TestFileSizes(t *testing.T) {
	variance := math.Log1p(math.Pow(100e3/114660, 2))
	imageNet := distuv.LogNormal{Mu: math.Log(114660) - variance/2, Sigma: math.Sqrt(variance)}
	unet := distuv.Normal{Mu: 146600628, Sigma: 68341808}
	for name, cdf := range map[string]func(float64) float64{
		"tf-small-files": imageNet.CDF,
		"mlperf-unet3d":  func(x float64) float64 { return (unet.CDF(x) - unet.CDF(0)) / (1 - unet.CDF(0)) },
	} {
		var sizes []float64
		for f := range load(t, name, "files=20000", "scale=1").DataSet() {
			sizes = append(sizes, float64(f.Size))
		}
		if !fitsCDF(sizes, cdf) {
			t.Errorf("%s: the sizes do not follow the distribution", name)
		}
		if fitsCDF(sizes, func(x float64) float64 { return cdf(x * 1.05) }) {
			t.Errorf("%s: the test accepts a wrong distribution", name)
		}
	}

	if files, bytes, _ := load(t, "mlperf-resnet50", "scale=1").Size(); files != 1024 || bytes != 1024*1251*114660 {
		t.Errorf("resnet50 has %d files and %d bytes", files, bytes)
	}
}

// TestPopularity checks how often a mix picks each file, for every order.
func TestPopularity(t *testing.T) {
	const files = 50
	hot := func(i int) float64 {
		if i < 5 {
			return 0.6/5 + 0.4/files
		}
		return 0.4 / files
	}

	for _, tt := range []struct {
		overrides []string
		byRank    bool
		weight    func(int) float64
	}{
		{[]string{"order=random"}, false, func(int) float64 { return 1 }},
		{[]string{"order=random", "hot={files: 5, share: 0.6}"}, false, hot},
		{[]string{"order=zipf", "zipf=0.8"}, true, func(k int) float64 { return math.Pow(float64(k+1), -0.8) }},
		{[]string{"order=zipf", "zipf=1"}, true, func(k int) float64 { return 1 / float64(k+1) }},
		{[]string{"order=zipf", "zipf=1.1"}, true, func(k int) float64 { return math.Pow(float64(k+1), -1.1) }},
	} {
		m := load(t, "mixed", append(tt.overrides, fmt.Sprint("files=", files))...).gen.(*mix)
		in, counts := scope{".", 1}, make([]int, files)
		for n := range 50_000 {
			counts[m.pick(in, in.rand(forOperations, n), n)]++
		}

		if byFile := slices.Clone(counts); tt.byRank {
			for rank := range counts {
				counts[rank] = byFile[Shuffled(rank, files, in.key(forOrder, 0))]
			}
		}

		if !fitsWeights(counts, tt.weight) {
			t.Errorf("%v: the counts %v do not fit", tt.overrides, counts)
		}
		if fitsWeights(counts, func(i int) float64 { return tt.weight(i) * math.Pow(float64(i+1), 0.05) }) {
			t.Errorf("%v: the test accepts a wrong distribution", tt.overrides)
		}
	}
}

// TestEmbeddingLookups checks that the rows of the smallest Criteo tables have Zipf popularity.
func TestEmbeddingLookups(t *testing.T) {
	const table = 5 // has 24 rows
	g := load(t, "recommendation", "batch=1", "pageSize=128").gen.(*recommendation)
	in, byRow := scope{".", 1}, map[int]int{}
	for batch := range 10_000 {
		byRow[int(g.pages(in, batch)[table].offset/128)]++
	}

	counts := make([]int, criteoRows[table])
	for rank := range counts {
		counts[rank] = byRow[Shuffled(rank, len(counts), in.key(forSizes, table))]
	}

	if !fitsWeights(counts, func(k int) float64 { return math.Pow(float64(k+1), -1.05) }) {
		t.Errorf("the counts %v do not fit", counts)
	}
}

// TestArrivals checks that the times between open-loop operations are exponentially distributed.
func TestArrivals(t *testing.T) {
	due := load(t, "mixed", "operations=20000", "rate=500").gen.(*mix).arrivals(scope{".", 1}, 1)
	var gaps []float64
	for i := 1; i < len(due); i++ {
		gaps = append(gaps, (due[i] - due[i-1]).Seconds())
	}
	if !fitsCDF(gaps, distuv.Exponential{Rate: 500}.CDF) || fitsCDF(gaps, distuv.Exponential{Rate: 550}.CDF) {
		t.Error("the arrivals are not a Poisson process with 500 operations per second")
	}
}

// TestShuffleIsUniform checks that a file is equally likely to be at any position of an epoch.
func TestShuffleIsUniform(t *testing.T) {
	const files = 1500
	counts := make([]int, 30)
	for epoch := range 30_000 {
		counts[Shuffled(7, files, scope{".", 1}.key(forOrder, epoch))*len(counts)/files]++
	}
	if !fitsWeights(counts, func(int) float64 { return 1 }) {
		t.Errorf("the positions %v are not uniform", counts)
	}
}
