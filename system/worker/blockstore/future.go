package blockstore

import (
	"math"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

const (
	// readaheadProtection is how long eviction avoids the blocks that were read ahead in a file.
	// Policies that resist scans would otherwise evict them before the reader arrives.
	readaheadProtection = 10 * time.Second
	minProtectedBytes   = 256 << 20 // for each file, which may have several readers
	maxProtectedFiles   = 1024
)

// futureReads is what the store knows about reads that have not happened yet. It is guarded by the
// index's mu.
type futureReads struct {
	planned       map[dfs.BlockID]int64 // the caller of SetNextUse bounds its size
	readahead     map[dfs.FileVersion]protectedBlocks
	finished      int64 // counts the calls of SetFinished
	admittedBytes int64 // of the speculative fetches in flight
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

func (r *futureReads) isPlanned(key dfs.BlockID) bool {
	_, known := r.planned[key]
	return known
}

// SetFinished records that the plans with a block will not read it again. Until the next call of
// SetNextUse, the block is evicted before any that is in use. The blocks that were finished first
// are evicted first, because a reader may still be at the latest ones.
func (s *Store) SetFinished(key dfs.BlockID) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	s.index.future.finished++
	s.index.setNextUse(key, math.MaxInt64-s.index.future.finished) // after eviction.Finished
}

// SetNextUse records when a block, which need not be cached, will be read next. The time has any
// unit, and is negative if it is unknown. Eviction prefers the blocks that are needed last.
func (s *Store) SetNextUse(key dfs.BlockID, at int64) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	s.index.setNextUse(key, at)
}

func (ix *memIndex) setNextUse(key dfs.BlockID, at int64) {
	if ix.future.planned == nil {
		ix.future.planned = map[dfs.BlockID]int64{}
	}

	ix.future.planned[key] = at
	if at < 0 {
		delete(ix.future.planned, key)
	}

	if p, ok := ix.findPacked(key.File); ok {
		if key.Index != 0 || p.pinned() || p.extra() || (p.unread() && at < 0) {
			p.policy().Remove(key)
		} else {
			p.policy().Reschedule(key, p.used())
		}
		return
	}

	// A busy block is not in a policy. It gets its next use when it is added again.
	f, ok := ix.files.get(key.File)
	if !ok || f.busy[key.Index] != nil {
		return
	}

	switch b := f.blocks.get(key.Index); {
	case b == nil || b.pages == 0 || b.extra:
	case b.unread && at < 0:
		f.share.policies[b.tier].Remove(key)
	default:
		f.share.policies[b.tier].Reschedule(key, b.used)
	}
}

// ProtectReadahead records that a file is being read ahead up to the offset end, which is
// aheadBytes beyond its reader. For the next seconds, the blocks in between are evicted last, until
// they have been read.
func (s *Store) ProtectReadahead(ref *Ref, end, aheadBytes int64) {
	first, _ := ref.geometry().locate(max(end-min(max(aheadBytes, minProtectedBytes), s.CapacityBytes()/4), 0))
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
