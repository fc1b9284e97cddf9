package blockstore

import (
	"iter"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// Blocks iterates over all packed files, and all complete and partial blocks. It holds no lock
// while it yields. It may omit the blocks that are added meanwhile, and repeat those being packed.
func (s *Store) Blocks() iter.Seq[dfs.BlockID] {
	return func(yield func(dfs.BlockID) bool) {
		for _, packed := range []bool{false, true} { // Files only move from backing files to segments.
			var batch []dfs.BlockID
			for next := slots.Slot(1); next != slots.None; {
				batch, next = s.index.appendIDs(batch[:0], next, packed)
				for _, id := range batch {
					if !yield(id) {
						return
					}
				}
			}
		}
	}
}

// appendIDs visits a batch of entries, and returns the slot of the next one, or None. It takes mu.
func (ix *memIndex) appendIDs(ids []dfs.BlockID, slot slots.Slot, packed bool) ([]dfs.BlockID, slots.Slot) {
	const batchSize = 4096
	ix.mu.Lock()
	defer ix.mu.Unlock()

	for range batchSize {
		if slot > ix.entries.Last() {
			return ids, slots.None
		}
		if e := ix.entries.At(slot); e.inode != 0 && e.isPacked() == packed {
			ids = append(ids, e.id())
		}
		slot++
	}
	return ids, slot
}

// Span is the range [Start, End) of a file.
type Span struct{ Start, End int64 }

// Contents returns the cached pages of a block, and as much of a reference as the store knows: only
// the directory of its name is right, its length may end with the last cached block, and a packed
// file has no block size. It does not count as an access.
func (s *Store) Contents(id dfs.BlockID) (ref Ref, pages []Span) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if p, ok := s.index.findPacked(id.File); ok && id.Index == 0 {
		return Ref{
			File: id.File, Length: p.length(), Persisted: true, Pinned: p.pinned(),
			Mount: p.dir.mount, Name: p.dir.path + "/",
		}, []Span{{0, p.length()}}
	}

	f, ok := s.index.files.get(id.File)
	if !ok || f.blocks.get(id.Index) == nil {
		return ref, nil
	}

	b := f.blocks.get(id.Index)
	for _, page := range b.pageList() {
		start, end := b.span(f.geometry, page)
		pages = append(pages, Span{start, end})
	}

	dir := f.dir.Value()
	return Ref{
		File: id.File, Length: max(f.geometry.length, b.end), BlockSize: f.geometry.blockSize,
		Persisted: f.persisted, Pinned: f.pinned, Mount: dir.mount, Name: dir.path + "/",
	}, pages
}

// Geometry completes the length and block size from another store's Contents with what this store
// knows. The block size stays 0 if it is unknown and this store would need it.
func (s *Store) Geometry(id dfs.FileVersion, length, blockSize int64) (fullLength, fullBlockSize int64) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if f, ok := s.index.files.get(id); ok && (blockSize == 0 || blockSize == f.geometry.blockSize) {
		return max(length, f.geometry.length), f.geometry.blockSize
	}
	if blockSize == 0 && s.config.isSmall(geometry{blockSize: dfs.PageSizeBytes, length: length}) {
		return length, dfs.PageSizeBytes
	}
	return length, blockSize
}

// Unpersisted reports whether the store has data of a file version that it must not evict because
// the under store lacks it.
func (s *Store) Unpersisted(id dfs.FileVersion) bool {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	return s.index.describe(id).Unpersisted
}
