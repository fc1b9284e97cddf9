package measure

import (
	"math/bits"
	"time"
)

// histogram counts durations in bounded memory. Each power of two of nanoseconds is divided into
// subBuckets equal buckets, so a quantile is overestimated by at most 1/64 (1.6%) and never
// underestimated. Durations are capped at one hour.
type histogram struct {
	counts []uint64 // grows on demand, to at most 2,368 buckets
	total  uint64
	max    time.Duration // exact maximum
}

// Incrementing subBits halves the error and doubles the number of buckets.
const (
	subBits    = 6
	subBuckets = 1 << subBits
	longest    = time.Hour
)

// add counts d. A negative duration, which a clock jump can cause, counts as zero.
func (h *histogram) add(d time.Duration) {
	d = max(d, 0)
	h.max = max(h.max, d)
	i := bucketOf(uint64(min(d, longest)))
	if i >= len(h.counts) {
		h.counts = append(h.counts, make([]uint64, i+1-len(h.counts))...)
	}
	h.counts[i]++
	h.total++
}

// quantile returns the q-quantile of the durations, or 0 if there are none.
func (h *histogram) quantile(q float64) time.Duration {
	if h.total == 0 {
		return 0
	}

	rank := min(uint64(q*float64(h.total)), h.total-1)
	for i, n := range h.counts {
		if rank < n {
			return min(time.Duration(bucketEnd(i)), h.max)
		}
		rank -= n
	}
	return h.max
}

// bucketOf returns the bucket index of v. Values below subBuckets have their own buckets; larger
// ones are grouped by their leading subBits+1 bits.
func bucketOf(v uint64) int {
	shift := max(bits.Len64(v)-subBits-1, 0)
	return shift<<subBits + int(v>>shift)
}

// bucketEnd returns the largest value in bucket i.
func bucketEnd(i int) uint64 {
	shift := max(i>>subBits-1, 0)
	return (uint64(i-shift<<subBits)+1)<<shift - 1
}
