package workloads

import (
	"cmp"
	"iter"
	"math"
	"math/bits"
	"math/rand/v2"
	"time"
)

// This file has the access patterns and size distributions. The simulator's scenarios use the
// exported ones too, so changing their use of the random source changes the history of every seed.

// Shuffled returns the i-th element of the pseudorandom permutation of 0 to n-1 that key selects.
// It takes constant time and no memory, so n may be very large.
//
// It applies a four-round Feistel network over the next even number of bits, and repeats while the
// result is out of range (cycle walking).
func Shuffled(i, n int, key uint64) int {
	half := (bits.Len(uint(max(n-1, 1))) + 1) / 2
	mask := uint64(1)<<half - 1
	for x := uint64(i); ; {
		for round := range uint64(4) {
			left, right := x>>half, x&mask
			x = right<<half | (left^hash(key, right<<2|round))&mask
		}
		if x < uint64(n) {
			return int(x)
		}
	}
}

// InEpochs returns the file of the i-th access, if each of n files is read once per epoch and every
// epoch has a new order. firstKey selects the order of the first epoch.
func InEpochs(i, n int, firstKey uint64) int { return Shuffled(i%n, n, firstKey+uint64(i/n)) }

// Hot makes some files more popular than others. The fraction Share of accesses goes to the first
// Files files. The remaining accesses are spread uniformly over all files.
type Hot struct {
	Files int     `yaml:"files"`
	Share float64 `yaml:"share"`
}

// Pick draws one of n files. The zero Hot draws uniformly.
func (h Hot) Pick(rng *rand.Rand, n int) int {
	if h.Files > 0 && rng.Float64() < h.Share {
		return rng.IntN(h.Files)
	}
	return rng.IntN(n)
}

// Interarrival draws the time until the next burst of operations, for a Poisson process with the
// given mean number of operations per second.
func Interarrival(rng *rand.Rand, burst int, perSecond float64) time.Duration {
	return time.Duration(rng.ExpFloat64() * float64(burst) * float64(time.Second) / perSecond)
}

// Scan yields the offsets and lengths that a simple query reads from a columnar file of the given
// size: a footer of 64 KiB, and then four chunks of 1 MiB at random offsets.
func Scan(rng *rand.Rand, size int64) iter.Seq2[int64, int64] {
	return func(yield func(offset, length int64) bool) {
		footer, chunk := min(64<<10, size), min(1<<20, size)
		if !yield(size-footer, footer) {
			return
		}
		for range 4 {
			if !yield(rng.Int64N(size-chunk+1), chunk) {
				return
			}
		}
	}
}

// Purposes of random sources. Each has independent numbers.
const (
	forSizes = iota
	forOrder
	forOperations
	forArrivals
)

// hash combines two numbers with the mixing function of SplitMix64.
func hash(a, b uint64) uint64 {
	z := a + (b+1)*0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// key returns a hash of the seed, a purpose and an index.
func (s scope) key(purpose, i int) uint64 { return hash(hash(s.seed, uint64(purpose)), uint64(i)) }

// rand returns the random source for one purpose and index, such as the size of the i-th file. Each
// operation has its own source, so its choices do not depend on which thread runs it.
func (s scope) rand(purpose, i int) *rand.Rand {
	return rand.New(rand.NewPCG(s.key(purpose, i), s.key(purpose, -1-i)))
}

// The distributions of sizes.
const (
	normal    = "normal"
	lognormal = "lognormal"
)

// drawSize draws a size of at least one byte. A normal distribution is truncated there, which
// raises its mean if stddev is large.
func drawSize(rng *rand.Rand, distribution string, mean, stddev Size) int64 {
	m, s := float64(mean), float64(stddev)
	switch {
	case stddev == 0:
		return int64(mean)
	case distribution == lognormal:
		variance := math.Log1p(s * s / (m * m))
		return max(1, int64(m*math.Exp(math.Sqrt(variance)*rng.NormFloat64()-variance/2)))
	}

	for {
		if size := int64(m + s*rng.NormFloat64()); size >= 1 {
			return size
		}
	}
}

// Zipf draws one of n items. The item of rank k, counted from 1, has a probability proportional to
// k^-exponent, where exponent is positive. key selects which item has which rank, so that popular
// items are not neighbors.
//
// It uses rejection-inversion (Hörmann and Derflinger, TOMACS 1996). rand.Zipf does too, but
// supports only exponents above 1, and those of storage workloads are usually lower.
func Zipf(rng *rand.Rand, exponent float64, n int, key uint64) int {
	q := cmp.Or(1-exponent, 1e-9)
	integral := func(x float64) float64 { return math.Expm1(q*math.Log(x)) / q } // of t^-exponent, from 1 to x
	low := integral(1.5) - 1
	high := integral(float64(n) + 0.5)
	for {
		u := low + rng.Float64()*(high-low)
		rank := min(max(math.Round(math.Exp(math.Log1p(q*u)/q)), 1), float64(n))
		if u >= integral(rank+0.5)-math.Pow(rank, -exponent) {
			return Shuffled(int(rank)-1, n, key)
		}
	}
}
