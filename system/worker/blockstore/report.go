package blockstore

import (
	"cmp"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// CachedFile is the entry for one file version in a block report. It omits extra copies.
type CachedFile struct {
	File        dfs.FileVersion
	Blocks      []uint32 // indexes of complete blocks, ascending; empty if the entry only reports Pinned
	Unpersisted bool
	Pinned      bool
}

// TakeChanges returns the blocks added and removed since the last call, sorted by file and index,
// and clears them. The caller must retain changes that it cannot deliver. If overflow is true,
// changes were discarded and the caller must send a full report.
//
// added ends with an entry without blocks for each other file that is new, or whose pinned flag has
// changed.
func (s *Store) TakeChanges() (added, removed []CachedFile, overflow bool) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	overflow = s.index.changes.overflow
	ids := make([]dfs.BlockID, 0, len(s.index.changes.blocks))
	for id := range s.index.changes.blocks {
		ids = append(ids, id)
	}

	slices.SortFunc(ids, compareBlocks)
	for _, id := range ids {
		list := &removed
		if s.index.changes.blocks[id] {
			list = &added
		}
		if n := len(*list); n == 0 || (*list)[n-1].File != id.File {
			*list = append(*list, s.index.describe(id.File))
		}
		last := &(*list)[len(*list)-1]
		last.Blocks = append(last.Blocks, id.Index)
	}

	pins := s.index.changes.pins
	for _, f := range added {
		delete(pins, f.File)
	}
	for _, id := range slices.SortedFunc(maps.Keys(pins), compareFiles) {
		added = append(added, CachedFile{File: id, Pinned: pins[id].pinned})
	}

	s.index.changes.reset()
	return added, removed, overflow
}

// describe returns a file's entry without blocks. The caller must hold mu.
func (ix *memIndex) describe(id dfs.FileVersion) CachedFile {
	if p, ok := ix.findPacked(id); ok {
		return CachedFile{File: id, Pinned: p.pinned()}
	}
	f, ok := ix.files.get(id)
	return CachedFile{File: id, Unpersisted: ok && !f.persisted, Pinned: ok && f.pinned}
}

// compareBlocks orders blocks by inode, version and index.
func compareBlocks(a, b dfs.BlockID) int {
	return cmp.Or(compareFiles(a.File, b.File), cmp.Compare(a.Index, b.Index))
}

func compareFiles(a, b dfs.FileVersion) int {
	return cmp.Or(cmp.Compare(a.Inode, b.Inode), cmp.Compare(a.Version, b.Version))
}

// Cursor is a position for ListBlocks. The zero value is the beginning.
type Cursor struct {
	File  dfs.FileVersion
	Index uint32 // first block not yet listed

	slot slots.Slot // the next packed file; those follow all others
}

// ListBlocks returns up to limit complete blocks starting at from, and whether more follow. The
// store may change between calls; TakeChanges reports those changes. The index is locked during the
// call, so limit also bounds the delay for other operations.
func (s *Store) ListBlocks(from Cursor, limit int) (batch []CachedFile, next Cursor, more bool) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if from.slot != slots.None {
		return s.index.listPacked(nil, from.slot, limit)
	}

	count := 0
	s.index.files.ascend(from.File, func(f *file) bool {
		var indexes []uint32
		for _, index := range f.indexes() {
			if (f.id == from.File && index < from.Index) || !s.index.isReplica(f, f.blocks.get(index)) {
				continue
			}
			if count == limit {
				next, more = Cursor{File: f.id, Index: index}, true
				break
			}
			indexes = append(indexes, index)
			count++
		}

		if len(indexes) > 0 {
			batch = append(batch, CachedFile{File: f.id, Blocks: indexes, Unpersisted: !f.persisted, Pinned: f.pinned})
		}
		return !more
	})

	if more {
		return batch, next, more
	}
	return s.index.listPacked(batch, 1, limit-count)
}

// listPacked appends up to limit packed files to batch, starting at a slot. The caller must hold
// mu.
func (ix *memIndex) listPacked(batch []CachedFile, slot slots.Slot, limit int) ([]CachedFile, Cursor, bool) {
	for ; slot <= ix.entries.Last(); slot++ {
		e := ix.entries.At(slot)
		if !e.isPacked() || e.extra() {
			continue
		}
		if limit == 0 {
			return batch, Cursor{slot: slot}, true
		}
		batch = append(batch, CachedFile{File: e.file(), Blocks: []uint32{0}, Pinned: e.pinned()})
		limit--
	}
	return batch, Cursor{}, false
}

// ListPartial returns entries without blocks for the files that ListBlocks may omit: those that
// have a partly cached block, an extra copy, or no block yet. It visits up to limit files starting
// at from, and reports whether more follow.
func (s *Store) ListPartial(from dfs.FileVersion, limit int) (batch []CachedFile, next dfs.FileVersion, more bool) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	s.index.files.ascend(from, func(f *file) bool {
		if limit == 0 {
			next, more = f.id, true
			return false
		}
		limit--

		isPartial := func(index uint32) bool { return !s.index.isReplica(f, f.blocks.get(index)) }
		if f.blocks.empty() || slices.ContainsFunc(f.indexes(), isPartial) {
			batch = append(batch, CachedFile{File: f.id, Pinned: f.pinned})
		}
		return true
	})
	return batch, next, more
}

// NumBlocks returns the number of packed files and of complete and partial blocks, excluding those
// being written.
func (s *Store) NumBlocks() int {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	return s.index.entries.Len()
}
