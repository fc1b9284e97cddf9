package missratio

import (
	"iter"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/eviction"
)

// Capacity describes the space of a cache.
type Capacity struct {
	// Eviction starts when more than HighBytes would be used, and stops at LowBytes.
	HighBytes, LowBytes float64
	// PageSpace returns the bytes that a cached page takes. If it is nil, a page takes its length.
	PageSpace func(length int64, isWholeFile bool) int64
}

func (c Capacity) scaled(factor float64) Capacity {
	c.HighBytes *= factor
	c.LowBytes *= factor
	return c
}

func (c Capacity) pageSpace(length int64, isWholeFile bool) int64 {
	if c.PageSpace == nil {
		return length
	}
	return c.PageSpace(length, isWholeFile)
}

// Range is the bytes [From, To) of a block that has BlockBytes.
type Range struct {
	Block                dfs.BlockID
	BlockBytes, From, To int64
}

// File describes one version of a file.
type File struct {
	ID                 dfs.FileVersion
	Length, BlockBytes int64
}

// Ranges divides a range of f by its blocks. It ignores what lies beyond the end of f.
func (f File) Ranges(offset, length int64) iter.Seq[Range] {
	end := min(offset+length, f.Length)
	return func(yield func(Range) bool) {
		for at := offset; at < end; {
			start := at - at%f.BlockBytes
			size := min(f.BlockBytes, f.Length-start)
			id := dfs.BlockID{File: f.ID, Index: uint32(at / f.BlockBytes)}
			if !yield(Range{Block: id, BlockBytes: size, From: at - start, To: min(end-start, size)}) {
				return
			}
			at = start + size
		}
	}
}

// Miss is the part of a read that a cache lacks. It is zero for a hit.
type Miss struct {
	Bytes        int64 // of the read
	FetchedBytes int64 // of the whole pages that contain them
}

// Cache models a cache without its data. A read fetches the pages that it misses, and an eviction
// policy chooses whole blocks to drop. The model has no clock, and so no idle data. It has no pins,
// shares or prefetching either. It is not safe for concurrent use.
type Cache struct {
	capacity Capacity
	policy   eviction.Policy[eviction.Key]
	blocks   map[dfs.BlockID]block
	used     int64 // bytes
	pages    int   // in the lists of all blocks
}

type block struct {
	read      eviction.ReadVolume
	dataBytes int64
	used      int64    // including overhead
	pages     []uint32 // sorted indexes within the block; nil once it is complete
}

// NewCache returns an empty cache, which takes ownership of an empty policy.
func NewCache(policy eviction.Policy[eviction.Key], capacity Capacity) *Cache {
	c := &Cache{policy: policy, blocks: map[dfs.BlockID]block{}}
	c.resize(capacity)
	return c
}

func (c *Cache) resize(capacity Capacity) {
	c.capacity = capacity
	eviction.ResistanceOf(c.policy).SetCapacity(int64(capacity.LowBytes))
}

// Read models a read of a range that is not empty. A block that outgrows the cache is not kept.
func (c *Cache) Read(r Range) Miss {
	old, known := c.blocks[r.Block]
	b, miss := c.withPages(old, r)
	if miss.Bytes < r.To-r.From {
		c.policy.Touch(r.Block)
	}

	added := b.used - old.used
	if float64(b.used) > c.capacity.HighBytes {
		if known {
			c.Remove(r.Block)
		}
		return miss
	}

	if added > 0 {
		c.makeRoom(added, r.Block)
		c.policy.Add(r.Block, added)
	}
	if b.read.Add(r.To-r.From, b.dataBytes) {
		eviction.ResistanceOf(c.policy).Reread(r.Block)
	}

	c.blocks[r.Block] = b
	c.used += added
	c.pages += len(b.pages) - len(old.pages)
	return miss
}

// withPages returns b with all pages of a range, and what it has lacked.
func (c *Cache) withPages(b block, r Range) (block, Miss) {
	const page = dfs.PageSizeBytes
	isWholeFile := r.Block.Index == 0 && r.BlockBytes <= page

	if r.To-r.From == r.BlockBytes { // This takes constant time, so a trace may read petabytes.
		missing := max(r.BlockBytes-b.dataBytes, 0) // A client may have stated another length before.
		used := r.BlockBytes / page * c.capacity.pageSpace(page, isWholeFile)
		if rest := r.BlockBytes % page; rest > 0 {
			used += c.capacity.pageSpace(rest, isWholeFile)
		}
		return block{read: b.read, dataBytes: r.BlockBytes, used: used}, Miss{missing, missing}
	}

	var miss Miss
	for start := r.From - r.From%page; start < r.To && b.dataBytes < r.BlockBytes; start += page {
		at, hit := slices.BinarySearch(b.pages, uint32(start/page))
		if hit {
			continue
		}

		end := min(start+page, r.BlockBytes)
		b.pages = slices.Insert(b.pages, at, uint32(start/page))
		b.dataBytes += end - start
		b.used += c.capacity.pageSpace(end-start, isWholeFile)
		miss.Bytes += min(end, r.To) - max(start, r.From)
		miss.FetchedBytes += end - start
	}

	if b.dataBytes == r.BlockBytes {
		b.pages = nil
	}
	return b, miss
}

// makeRoom applies the watermarks before bytes are added to the block keep.
func (c *Cache) makeRoom(bytes int64, keep dfs.BlockID) {
	if float64(c.used+bytes) <= c.capacity.HighBytes {
		return
	}
	for float64(c.used+bytes) > c.capacity.LowBytes {
		victim, ok := c.policy.Evict(func(key eviction.Key) bool { return key != keep })
		if !ok || !c.drop(victim) {
			return
		}
	}
}

// Overfull reports whether the cache exceeds its high watermark, which only a faulty policy causes.
func (c *Cache) Overfull() bool { return float64(c.used) > c.capacity.HighBytes }

// Remove removes a block, if it is cached.
func (c *Cache) Remove(id dfs.BlockID) {
	c.policy.Remove(id)
	c.drop(id)
}

// drop removes a block from the cache, but not from its policy, and reports whether it was there.
func (c *Cache) drop(id dfs.BlockID) bool {
	b, ok := c.blocks[id]
	c.used -= b.used
	c.pages -= len(b.pages)
	delete(c.blocks, id)
	return ok
}
