// Package missratio estimates how many bytes a worker would miss with a smaller or a larger cache.
// The data server reports its reads to it, and `forebay admin cache-advice` shows the result.
//
// Blocks are sampled by their hash, at a rate that falls as needed to bound memory (SHARDS:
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

// Config describes the real cache.
type Config struct {
	Eviction string // one of eviction.Names
	// Eviction starts when more than HighBytes are used, and stops at LowBytes.
	HighBytes, LowBytes float64
	// PageSpace returns the bytes that a cached page takes. If it is nil, a page takes its length.
	PageSpace func(length int64, isWholeFile bool) int64
}

// Estimator models one worker's cache at several capacities. It is safe for concurrent use.
type Estimator struct {
	c Config

	mu          sync.Mutex
	read, found int64 // bytes of all reads, and of those that the real cache served
	shift       int   // one block in 2^shift is sampled
	caches      []cache
}

// cache is a modeled cache. It holds only sampled blocks, and no data.
type cache struct {
	scale           float64
	policy          eviction.Policy[eviction.Key] // nil until the first sampled read
	blocks          map[dfs.BlockID]block
	used            int64 // bytes
	pages           int
	missed, fetched int64 // bytes, extrapolated to all blocks
}

type block struct {
	read  eviction.ReadVolume
	bytes int64
	pages []uint32 // sorted indexes within the block
}

// New returns an estimator whose modeled caches are empty.
func New(c Config) *Estimator {
	e := &Estimator{c: c, caches: make([]cache, len(scales))}
	for i, scale := range scales {
		e.caches[i].scale = scale
	}
	return e
}

// Hash returns the hash by which a block is sampled. It is independent of the block's placement.
func Hash(b dfs.BlockID) uint64 {
	h := uint64(0x5a4d5c0ffee)
	for _, part := range [...]uint64{uint64(b.File.Inode), uint64(b.File.Version)<<32 | uint64(b.Index)} {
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
	id := dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version}}
	for end := min(offset+length, f.Length); offset < end; {
		id.Index = uint32(offset / f.BlockSize)
		start := offset - offset%f.BlockSize
		size := min(f.BlockSize, f.Length-start)
		for i := 0; i < len(e.caches) && e.sampled(id); i++ {
			c := &e.caches[i]
			e.readBlock(c, id, size, offset-start, min(end-start, size))
			for len(c.blocks) > maxBlocks || c.pages > maxPages {
				e.halveRate()
			}
		}
		offset = start + size
	}
}

// readBlock models a read of the bytes [from, to) of a block with the given size.
func (e *Estimator) readBlock(c *cache, id dfs.BlockID, size, from, to int64) {
	if c.policy == nil {
		c.policy = eviction.New(e.c.Eviction)
		c.blocks = map[dfs.BlockID]block{}
	}

	b, added := c.blocks[id], int64(0)
	for start := from - from%dfs.PageSizeBytes; start < to; start += dfs.PageSizeBytes {
		page, end := uint32(start/dfs.PageSizeBytes), min(start+dfs.PageSizeBytes, size)
		at, hit := slices.BinarySearch(b.pages, page)
		if hit {
			c.policy.Touch(id)
			continue
		}

		b.pages = slices.Insert(b.pages, at, page)
		c.pages++
		c.missed += (min(end, to) - max(start, from)) << e.shift
		c.fetched += (end - start) << e.shift
		added += e.c.pageSpace(end-start, id.Index == 0 && end-start == size)
	}

	b.bytes += added
	resistance := eviction.ResistanceOf(c.policy)
	resistance.SetCapacity(int64(c.scale*e.c.LowBytes) >> e.shift)
	if b.read.Add(to-from, min(b.bytes, size)) {
		resistance.Reread(id)
	}

	c.blocks[id] = b
	if added > 0 {
		c.used += added
		c.policy.Add(id, added)
		e.evict(c)
	}
}

// evict applies the watermarks to a modeled cache.
func (e *Estimator) evict(c *cache) {
	factor := c.scale / float64(uint64(1)<<e.shift)
	if float64(c.used) <= factor*e.c.HighBytes {
		return
	}
	for float64(c.used) > factor*e.c.LowBytes {
		victim, ok := c.policy.Evict(func(eviction.Key) bool { return true })
		if !ok || !c.drop(victim) {
			return
		}
	}
}

// drop removes a block from the cache, but not from its policy, and reports whether it was there.
func (c *cache) drop(id dfs.BlockID) bool {
	b, ok := c.blocks[id]
	c.used, c.pages = c.used-b.bytes, c.pages-len(b.pages)
	delete(c.blocks, id)
	return ok
}

// halveRate halves the sampling rate, and removes the blocks that are no longer sampled.
func (e *Estimator) halveRate() {
	e.shift++
	for i := range e.caches {
		c := &e.caches[i]
		var removed []dfs.BlockID
		for id := range c.blocks {
			if !e.sampled(id) {
				removed = append(removed, id)
			}
		}

		// The order can affect a policy's state, so it must be deterministic.
		slices.SortFunc(removed, func(a, b dfs.BlockID) int { return cmp.Compare(Hash(a), Hash(b)) })
		for _, id := range removed {
			c.policy.Remove(id)
			c.drop(id)
		}
	}
}

// Curve returns the totals since New.
func (e *Estimator) Curve() *proto.MissRatioCurve {
	e.mu.Lock()
	defer e.mu.Unlock()
	curve := &proto.MissRatioCurve{ReadBytes: e.read, CachedBytes: e.found}
	for _, c := range e.caches {
		curve.Points = append(curve.Points,
			&proto.MissRatioPoint{Scale: c.scale, MissedBytes: c.missed, FetchedBytes: c.fetched})
	}
	return curve
}

func (c *Config) pageSpace(length int64, isWholeFile bool) int64 {
	if c.PageSpace == nil {
		return length
	}
	return c.PageSpace(length, isWholeFile)
}
