package blockstore

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// CachedFile is the entry for one file version in a block report.
type CachedFile struct {
	File        dfs.FileVersion
	Blocks      []uint32 // indexes of complete blocks, ascending
	Unpersisted bool
	Pinned      bool
}

// changeSet holds the blocks that became complete (true) or incomplete (false) since the last
// report. Beyond Config.MaxChanges it discards them and sets overflow.
type changeSet struct {
	blocks   map[dfs.BlockID]bool
	overflow bool
}

func (c *changeSet) reset() { *c = changeSet{blocks: map[dfs.BlockID]bool{}} }

// recordChange records a block's new state for the next report, replacing any earlier change. The
// caller must hold mu.
func (s *Store) recordChange(f *file, index uint32, added bool) {
	if s.changes.overflow {
		return
	}
	s.changes.blocks[dfs.BlockID{File: f.id, Index: index}] = added
	if len(s.changes.blocks) > s.config.MaxChanges {
		s.changes = changeSet{overflow: true}
	}
}

// recordAllBlocks reports all complete blocks of a file again after its flags have changed. The
// caller must hold mu.
func (s *Store) recordAllBlocks(f *file) {
	for _, index := range f.indexes() {
		if s.isComplete(f, f.blocks.get(index)) {
			s.recordChange(f, index, true)
		}
	}
}

// TakeChanges returns the blocks added and removed since the last call, sorted by file and index,
// and clears them. The caller must retain changes that it cannot deliver. If overflow is true,
// changes were discarded and the caller must send a full report.
func (s *Store) TakeChanges() (added, removed []CachedFile, overflow bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	overflow = s.changes.overflow
	ids := make([]dfs.BlockID, 0, len(s.changes.blocks))
	for id := range s.changes.blocks {
		ids = append(ids, id)
	}
	slices.SortFunc(ids, compareBlocks)
	for _, id := range ids {
		list := &removed
		if s.changes.blocks[id] {
			list = &added
		}
		if n := len(*list); n == 0 || (*list)[n-1].File != id.File {
			f, ok := s.files.get(id.File)
			*list = append(*list, CachedFile{File: id.File, Unpersisted: ok && !f.persisted, Pinned: ok && f.pinned})
		}
		last := &(*list)[len(*list)-1]
		last.Blocks = append(last.Blocks, id.Index)
	}
	s.changes.reset()
	return added, removed, overflow
}

// compareBlocks orders blocks by inode, version and index.
func compareBlocks(a, b dfs.BlockID) int {
	switch {
	case a.File.Inode != b.File.Inode:
		return compare(a.File.Inode, b.File.Inode)
	case a.File.Version != b.File.Version:
		return compare(a.File.Version, b.File.Version)
	}
	return compare(a.Index, b.Index)
}

func compare[T dfs.InodeID | uint32](a, b T) int {
	if a < b {
		return -1
	}
	if a > b {
		return 1
	}
	return 0
}

// Cursor is a position for ListBlocks. The zero value is the beginning.
type Cursor struct {
	File  dfs.FileVersion
	Index uint32 // first block not yet listed
}

// ListBlocks returns up to limit complete blocks starting at from, and whether more follow. The
// store may change between calls; TakeChanges reports those changes. The index is locked during the
// call, so limit also bounds the delay for other operations.
func (s *Store) ListBlocks(from Cursor, limit int) (batch []CachedFile, next Cursor, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	count := 0
	s.files.ascend(from.File, func(f *file) bool {
		var indexes []uint32
		for _, index := range f.indexes() {
			if (f.id == from.File && index < from.Index) || !s.isComplete(f, f.blocks.get(index)) {
				continue
			}
			if count == limit {
				next, more = Cursor{f.id, index}, true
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
	return batch, next, more
}

// NumBlocks returns the number of complete and partial blocks, excluding those being moved or
// written.
func (s *Store) NumBlocks() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.policies {
		n += p.Len()
	}
	return n
}

// allFiles returns a snapshot of the list of files. The caller must hold mu.
func (s *Store) allFiles() []*file {
	files := make([]*file, 0, s.files.len())
	s.files.ascend(dfs.FileVersion{}, func(f *file) bool { files = append(files, f); return true })
	return files
}
