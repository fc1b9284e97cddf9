package blockstore

import (
	"errors"
	"os"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// freeBlockSpace erases a block's records and data from a tier, removes the pair if this was its
// last block, and releases the reservation. On a tier that is not writable it only releases the
// reservation. The caller must own the block's busy marker.
//
// Short-circuit readers may keep a data file open indefinitely, which would keep its space
// allocated after an unlink. An exposed pair is therefore erased before it is removed.
func (s *Store) freeBlockSpace(f *file, b *block, tierIndex int) {
	erased := s.tiers[tierIndex].Writable() != nil
	erase := func() {
		if !erased {
			erased = true
			s.eraseBlock(f, b, tierIndex)
		}
	}
	s.mu.Lock()
	told := f.pairs[tierIndex].exposed
	s.mu.Unlock()
	if told {
		erase()
	}
	s.unrefPair(f, tierIndex, erase)
	s.tiers[tierIndex].Release(b.used)
}

// unrefPair drops a reference to a pair. It removes the pair if this was the last reference, and
// otherwise calls erase first. Two concurrent callers may each see the other's reference, so it
// checks again after erase; the count never reaches 0 while the files exist.
func (s *Store) unrefPair(f *file, tierIndex int, erase func()) {
	for !s.removeIfLast(f, tierIndex) {
		erase()
		s.mu.Lock()
		b := f.pairs[tierIndex]
		others := b.refs > 1
		if others {
			b.refs--
		}
		s.mu.Unlock()
		if others || s.ctx.Err() != nil { // If the store is closing, the next start recovers the pair.
			return
		}
	}
}

// removeIfLast removes a pair that has exactly one reference and reports whether it did. It holds
// the file's lock so that the pair cannot be recreated during the removal. Descriptors still in use
// are closed by their last user. It returns false if the store is closing.
func (s *Store) removeIfLast(f *file, tierIndex int) bool {
	if s.lockFile(s.ctx, f) != nil {
		return false
	}
	defer s.unlockFile(f)
	s.mu.Lock()
	b := f.pairs[tierIndex]
	if b.refs > 1 {
		s.mu.Unlock()
		return false
	}
	f.pairs[tierIndex] = nil
	b.refs, b.dropped = 0, true
	delete(s.passthrough, b)
	idle := b.detachIfIdle()
	s.mu.Unlock()
	closeAll(idle)
	s.removePair(tierIndex, f.id)
	return true
}

// removePair unlinks a pair, the meta file first. Recovery removes a data file that has no meta
// file.
func (s *Store) removePair(tierIndex int, id dfs.FileVersion) {
	if s.tiers[tierIndex].Writable() != nil {
		return
	}
	fs, name := s.tiers[tierIndex].FS(), s.pairPath(tierIndex, id)
	for _, suffix := range []string{metaSuffix, dataSuffix} {
		if err := fs.Remove(name + suffix); err != nil && !errors.Is(err, os.ErrNotExist) {
			_ = s.fatalDiskError(tierIndex, err, "remove backing file", name+suffix)
		}
	}
}

// eraseBlock zeroes a block's records and then punches a hole for all data ever written to it,
// including that of aborted writes. It does not sync: a record restored by a crash either has its
// data or fails verification. If the records cannot be erased, the tier is failed.
func (s *Store) eraseBlock(f *file, erased *block, tierIndex int) {
	b, err := s.acquirePair(s.ctx, f, tierIndex)
	if err != nil {
		return
	}
	defer s.releasePair(b)
	s.mu.Lock()
	g := geometry{f.geometry.blockSize, erased.writtenEnd}
	s.mu.Unlock()
	if zero := make([]byte, g.pagesIn(erased.index)*recordBytes); len(zero) > 0 {
		if _, err := b.meta.WriteAt(zero, g.recordOffset(erased.index, 0)); err != nil {
			_ = s.fatalDiskError(tierIndex, err, "evict block", s.pairPath(tierIndex, f.id)+metaSuffix)
			return
		}
	}
	start, end := g.blockSpan(erased.index)
	s.punchHole(b, start, end)
}

// punchHole frees a range of the data file if the file system supports it. A failure only wastes
// space, so it is logged and does not fail the tier. A file in passthrough is left unchanged; its
// space is freed when it is unlinked and closed.
func (s *Store) punchHole(b *filePair, start, end int64) {
	free, unguard := b.lockForWrite()
	if !free {
		return
	}
	defer unguard()
	if p, ok := b.data.(disk.HolePuncher); ok && end > start {
		if err := p.PunchHole(start, end-start); err != nil {
			s.log.Warn("cannot punch a hole: the space is freed with the file", "file", s.pairPath(b.tier, b.file.id), "error", err)
		}
	}
}
