// Package missratio predicts what a cache of a given size would miss. Cache is the one model behind
// all such predictions. The savings report and `forebay-lab cache` run traces through it. Each
// worker runs a sample of its reads through six of them, in an Estimator, for `forebay admin
// cache-advice`.
//
// An Estimator samples blocks by their hash, at a rate that falls to bound memory (SHARDS:
// Waldspurger et al., "Efficient MRC construction with SHARDS", FAST 2015). That paper computes
// reuse distances, which describe only LRU, and LRU is a poor model of a cache under ML training.
// So the sampled reads instead run through the worker's own eviction policy, in caches that are
// scaled down by the sampling rate (Waldspurger et al., "Cache modeling and optimization using
// miniature simulations", USENIX ATC 2017).
//
// Only misses are extrapolated from the sample, and all reads are counted. The estimate therefore
// hardly depends on whether the most popular blocks happen to be sampled.
package missratio

import (
	"cmp"
	"math/bits"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/eviction"
)

// scales lists the modeled capacities in ascending order, as multiples of the real one.
var scales = []float64{0.25, 0.5, 1, 2, 4, 8}

const (
	// maxPages limits the pages of each modeled cache. Beyond it, the sampling rate is halved.
	maxPages = 1 << 20
	// maxBlocks does the same for blocks. All caches together then need about 10 MB.
	maxBlocks = 1 << 14
)

// Estimator models one worker's cache at several capacities. It is safe for concurrent use.
type Estimator struct {
	policy   string
	capacity Capacity // of the real cache

	mu          sync.Mutex
	read, found int64 // bytes of all reads, and of those that the real cache served
	shift       int   // one block in 2^shift is sampled
	caches      []sampledCache
}

// sampledCache is a modeled cache that holds only the sampled blocks.
type sampledCache struct {
	*Cache // nil until the first sampled read
	scale  float64
	missed Miss // extrapolated to all blocks
}

// NewEstimator returns an estimator with empty caches. policy is one of eviction.Names.
func NewEstimator(policy string, capacity Capacity) *Estimator {
	e := &Estimator{policy: policy, capacity: capacity, caches: make([]sampledCache, len(scales))}
	for i, scale := range scales {
		e.caches[i].scale = scale
	}
	return e
}

// Hash returns the hash by which a block is sampled. It is independent of the block's placement.
func Hash(b dfs.BlockID) uint64 {
	h := uint64(0x5a4d5c0ffee)
	for _, part := range [...]uint64{uint64(b.File.Inode), b.File.Version<<32 | uint64(b.Index)} {
		h += part // The next three lines are the finalizer of SplitMix64.
		h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
		h = (h ^ h>>27) * 0x94d049bb133111eb
		h ^= h >> 31
	}
	return h
}

func (e *Estimator) sampled(b dfs.BlockID) bool { return bits.LeadingZeros64(Hash(b)) >= e.shift }

// Read records a read of a range of a valid file, of which the real cache served cachedBytes.
func (e *Estimator) Read(f *proto.FileRef, offset, length, cachedBytes int64) {
	e.mu.Lock()
	defer e.mu.Unlock()

	e.read, e.found = e.read+length, e.found+cachedBytes
	id := dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version}
	for r := range (File{ID: id, Length: f.Length, BlockBytes: f.BlockSize}).Ranges(offset, length) {
		for i := 0; i < len(e.caches) && e.sampled(r.Block); i++ {
			e.readSampled(&e.caches[i], r)
		}
	}
}

func (e *Estimator) readSampled(c *sampledCache, r Range) {
	if c.Cache == nil {
		c.Cache = NewCache(eviction.New(e.policy), e.sampledCapacity(c))
	}

	miss := c.Read(r)
	c.missed.Bytes += miss.Bytes << e.shift
	c.missed.FetchedBytes += miss.FetchedBytes << e.shift
	for len(c.blocks) > maxBlocks || c.pages > maxPages {
		e.halveRate()
	}
}

func (e *Estimator) sampledCapacity(c *sampledCache) Capacity {
	return e.capacity.scaled(c.scale / float64(uint64(1)<<e.shift))
}

// halveRate halves the sampling rate, and removes the blocks that are no longer sampled.
func (e *Estimator) halveRate() {
	e.shift++
	for i := range e.caches {
		c := &e.caches[i]
		if c.Cache == nil {
			continue
		}

		c.resize(e.sampledCapacity(c))
		var removed []dfs.BlockID
		for id := range c.blocks {
			if !e.sampled(id) {
				removed = append(removed, id)
			}
		}

		// The order can affect a policy's state, so it must be deterministic.
		slices.SortFunc(removed, func(a, b dfs.BlockID) int { return cmp.Compare(Hash(a), Hash(b)) })
		for _, id := range removed {
			c.Remove(id)
		}
	}
}

// Curve returns the totals since NewEstimator.
func (e *Estimator) Curve() *proto.MissRatioCurve {
	e.mu.Lock()
	defer e.mu.Unlock()
	curve := &proto.MissRatioCurve{ReadBytes: e.read, CachedBytes: e.found}
	for _, c := range e.caches {
		curve.Points = append(curve.Points,
			&proto.MissRatioPoint{Scale: c.scale, MissedBytes: c.missed.Bytes, FetchedBytes: c.missed.FetchedBytes})
	}
	return curve
}
