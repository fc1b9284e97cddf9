package blockstore

import (
	"maps"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

const (
	// readaheadProtection is how long eviction avoids the blocks that were read ahead in a file.
	// Policies that resist scans would otherwise evict them before the reader arrives.
	readaheadProtection = 10 * time.Second
	maxProtectedBytes   = 256 << 20 // for each file
	maxProtectedFiles   = 1024
)

// futureReads is what the store knows about reads that have not happened yet. It is guarded by the
// index's mu.
type futureReads struct {
	planned   map[dfs.BlockID]int64 // the caller of SetNextUse bounds its size
	readahead map[dfs.FileVersion]protectedBlocks
}

// protectedBlocks is an inclusive range of block indexes.
type protectedBlocks struct {
	first, last uint32
	until       time.Time
}

func (r *futureReads) nextUse(key dfs.BlockID) (int64, bool) {
	at, known := r.planned[key]
	return at, known
}

// SetNextUse records when a block, which need not be cached, will be read next. The time has any
// unit, and is negative if it is unknown. Eviction prefers the blocks that are needed last.
func (s *Store) SetNextUse(key dfs.BlockID, at int64) {
	ix := s.index
	ix.mu.Lock()
	defer ix.mu.Unlock()

	if ix.future.planned == nil {
		ix.future.planned = map[dfs.BlockID]int64{}
	}

	ix.future.planned[key] = at
	if at < 0 {
		delete(ix.future.planned, key)
	}

	// A busy block is not in a policy. It gets its next use when it is added again.
	if f, ok := ix.files.get(key.File); ok && f.busy[key.Index] == nil {
		if b := f.blocks.get(key.Index); b != nil && b.pages > 0 {
			ix.policies[b.tier].Reschedule(key, b.used)
		}
	}
}

// ProtectReadahead records that a file is being read ahead up to the offset end. For the next
// seconds, the blocks just before end are evicted only if no others can be.
func (s *Store) ProtectReadahead(ref *Ref, end int64) {
	first, _ := ref.geometry().locate(max(end-min(maxProtectedBytes, s.CapacityBytes()/4), 0))
	last, _ := ref.geometry().locate(max(end-1, 0))
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	if r := &s.index.future; r.readahead == nil || len(r.readahead) >= maxProtectedFiles {
		r.readahead = map[dfs.FileVersion]protectedBlocks{}
	}
	s.index.future.readahead[ref.File] = protectedBlocks{first, last, s.h.Now().Add(readaheadProtection)}
}

// CapacityBytes returns the capacity of all writable tiers.
func (s *Store) CapacityBytes() (bytes int64) {
	for _, t := range s.tiers {
		if t.Writable() == nil {
			bytes += t.Capacity()
		}
	}
	return bytes
}

// HasFreeSpace reports whether a tier is below its low watermark, and can take the given number of
// bytes without causing an eviction.
func (s *Store) HasFreeSpace(bytes int64) bool {
	for _, t := range s.tiers {
		if !t.OverLow() && t.BelowHigh(bytes) {
			return true
		}
	}
	return false
}

// victim removes the next block to evict from a tier's policy, and returns it. The caller must hold
// mu.
func (ix *memIndex) victim(tierIndex int) (dfs.BlockID, bool) {
	protected, now := ix.future.readahead, ix.h.Now()
	maps.DeleteFunc(protected, func(_ dfs.FileVersion, p protectedBlocks) bool { return now.After(p.until) })

	if len(protected) > 0 {
		if key, ok := ix.policies[tierIndex].Evict(func(key dfs.BlockID) bool {
			p, ok := protected[key.File]
			return (!ok || key.Index < p.first || key.Index > p.last) && ix.evictable(key)
		}); ok {
			return key, true
		}
	}
	return ix.policies[tierIndex].Evict(ix.evictable)
}
