package record

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// TestQuantile checks nearest-rank quantiles of unsorted values, and that the input is not
// modified.
func TestQuantile(t *testing.T) {
	values := []time.Duration{5, 1, 4, 2, 3}
	for q, want := range map[float64]time.Duration{0: 1, 0.2: 1, 0.21: 2, 0.5: 3, 0.99: 5, 1: 5} {
		if got := Quantile(values, q); got != want {
			t.Errorf("quantile %v is %d, want %d", q, got, want)
		}
	}
	if !slices.Equal(values, []time.Duration{5, 1, 4, 2, 3}) {
		t.Errorf("the values were sorted: %v", values)
	}
	if Quantile(nil, 0.5) != 0 {
		t.Error("the median of no values is not 0")
	}
}

// TestQuantileIsSmallest checks on random data that Quantile returns the smallest value v such that
// at least the fraction q of all values is at most v.
func TestQuantileIsSmallest(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	for range 500 {
		values := make([]time.Duration, 1+rnd.IntN(200))
		for i := range values {
			values[i] = time.Duration(rnd.IntN(50))
		}
		q := float64(rnd.IntN(101)) / 100
		got := Quantile(values, q)
		upTo := func(limit time.Duration) (n int) {
			for _, v := range values {
				if v <= limit {
					n++
				}
			}
			return n
		}
		const rounding = 1e-9
		if !slices.Contains(values, got) || float64(upTo(got)) < q*float64(len(values))-rounding {
			t.Fatalf("%v of %v is %d, which %d do not exceed", q, values, got, upTo(got))
		}
		if n := upTo(got - 1); n > 0 && float64(n) >= q*float64(len(values))+rounding {
			t.Fatalf("%v of %v is %d, and %d are below", q, values, got, n)
		}
	}
}
