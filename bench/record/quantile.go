package record

import (
	"math"
	"slices"
	"time"
)

// Quantile returns the q-quantile of values by the nearest-rank method, or 0 if there are none. It
// does not modify values.
func Quantile(values []time.Duration, q float64) time.Duration {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[max(0, int(math.Ceil(q*float64(len(sorted))))-1)]
}
