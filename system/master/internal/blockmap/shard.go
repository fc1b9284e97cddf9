package blockmap

import (
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

const (
	shardBits     = 10
	mapShards     = 1 << shardBits
	inlineHolders = 4
)

// holders lists the numbers of the first workers that hold a block. Unused slots are 0 and come
// last. Any further workers are in the shard's extra map.
type holders [inlineHolders]uint16

// shard is one independently locked part of the map. extra is allocated on demand, because few
// blocks have more than inlineHolders holders.
type shard struct {
	mu    sync.RWMutex
	held  table
	extra map[dfs.BlockID][]uint16
	known workerSet // workers that may hold a block in this shard

	// recentlyDropped is a ring buffer of locations that workers reported as dropped before the map
	// had them. It lets AddProvisional ignore a writing client's report that arrives just after the
	// worker dropped the block.
	recentlyDropped [4]location
	nextDropped     int
	// provisional holds the locations that their workers have not confirmed. A location's value
	// becomes true at the first call of ExpireProvisional, and the second call removes it.
	provisional map[location]bool

	tracking bool          // see TrackChanges
	changed  []dfs.InodeID // may have duplicates

	prefetchSink uint16 // sink that keeps addAll's prefetch loads from being optimized away
}

// workerSet is a bitmap of worker numbers.
type workerSet []uint64

func (w *workerSet) add(n uint16) {
	for int(n/64) >= len(*w) {
		*w = append(*w, 0)
	}
	(*w)[n/64] |= 1 << (n % 64)
}

func (w workerSet) has(n uint16) bool { return int(n/64) < len(w) && w[n/64]&(1<<(n%64)) != 0 }

// subtract removes others from the set and reports whether it contained any of them.
func (w workerSet) subtract(others workerSet) (had bool) {
	for i := range min(len(w), len(others)) {
		had = had || w[i]&others[i] != 0
		w[i] &^= others[i]
	}
	return had
}

type location struct {
	block  dfs.BlockID
	worker uint16
}

// add adds worker n to b's holders, confirming a provisional location. It returns false if n was
// already a holder. The caller must hold s.mu.
func (s *shard) add(b dfs.BlockID, n uint16) bool {
	delete(s.provisional, location{b, n})
	s.known.add(n)

	e := s.held.entryFor(b)
	for i := range e.holders {
		if e.holders[i] == n {
			return false
		}
		if e.holders[i] == 0 {
			e.holders[i] = n
			s.noteChange(b)
			return true
		}
	}

	if slices.Contains(s.extra[b], n) {
		return false
	}
	if s.extra == nil {
		s.extra = map[dfs.BlockID][]uint16{}
	}

	s.extra[b] = append(s.extra[b], n)
	s.noteChange(b)
	return true
}

// remove removes worker n from b's holders, preserving their order. It returns false if n was not a
// holder. The caller must hold s.mu.
func (s *shard) remove(b dfs.BlockID, n uint16) bool {
	at := s.held.find(b)
	removed := at >= 0 && s.removeAt(at, b, n)
	s.held.shrink()
	return removed
}

// removeAt is like remove for the table entry with the given index. Removing the last holder
// deletes the entry, after which the index is no longer valid.
func (s *shard) removeAt(at int, b dfs.BlockID, n uint16) bool {
	h := &s.held.entries[at].holders
	extra := s.extra[b]
	s.noteChange(b)
	if i := slices.Index(extra, n); i >= 0 {
		s.setExtra(b, slices.Delete(extra, i, i+1))
		return true
	}

	i := slices.Index(h[:], n)
	if i < 0 {
		return false
	}

	copy(h[i:], h[i+1:])
	h[inlineHolders-1] = 0
	if len(extra) > 0 {
		h[inlineHolders-1] = extra[0]
		s.setExtra(b, extra[1:])
	}
	if h[0] == 0 {
		s.held.delete(at)
	}
	return true
}

// removeAll removes the given workers from all blocks. The caller must hold s.mu.
//
// Deleting an entry may shift a later entry into the current slot, so that slot is examined again.
// The scan misses nothing, because an entry that has not been examined never moves before the
// current slot.
func (s *shard) removeAll(gone workerSet) {
	if !s.known.subtract(gone) {
		return
	}

	for i := 0; i < len(s.held.entries); {
		e := &s.held.entries[i]
		if n := s.holder(e, gone); n == 0 {
			i++
		} else {
			s.removeAt(i, e.block(), n)
		}
	}
}

// holder returns a worker from the given set that holds e's block, or 0 if there is none.
func (s *shard) holder(e *entry, of workerSet) uint16 {
	for _, n := range e.holders {
		if n == 0 || of.has(n) {
			return n
		}
	}

	for _, n := range s.extra[e.block()] {
		if of.has(n) {
			return n
		}
	}
	return 0
}

// setExtra sets the holders of b beyond the inline ones. The caller must hold s.mu.
func (s *shard) setExtra(b dfs.BlockID, extra []uint16) {
	if len(extra) == 0 {
		delete(s.extra, b)
		return
	}
	s.extra[b] = extra
}
