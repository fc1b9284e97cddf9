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
func (s *Store) vacate(f *file, b *block, tierIndex int) {
	erased := s.tiers[tierIndex].Writable() != nil
	erase := func() {
		if !erased {
			erased = true
			s.eraseBlock(f, b, tierIndex)
		}
	}
	s.mu.Lock()
	told := f.backings[tierIndex].told
	s.mu.Unlock()
	if told {
		erase()
	}
	s.leave(f, tierIndex, erase)
	s.tiers[tierIndex].Release(b.used)
}

// unrefPair drops a reference to a pair. It removes the pair if this was the last reference, and
// otherwise calls erase first. Two concurrent callers may each see the other's reference, so it
// checks again after erase; the count never reaches 0 while the files exist.
func (s *Store) leave(f *file, tierIndex int, erase func()) {
	for !s.removeIfLast(f, tierIndex) {
		erase()
		s.mu.Lock()
		b := f.backings[tierIndex]
		others := b.blocks > 1
		if others {
			b.blocks--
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
	b := f.backings[tierIndex]
	if b.blocks > 1 {
		s.mu.Unlock()
		return false
	}
	f.backings[tierIndex] = nil
	b.blocks, b.dropped = 0, true
	delete(s.lent, b)
	idle := b.takeIdle()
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
	fs, name := s.tiers[tierIndex].FS(), s.nameOf(tierIndex, id)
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
	b, err := s.use(s.ctx, f, tierIndex)
	if err != nil {
		return
	}
	defer s.done(b)
	s.mu.Lock()
	g := geometry{f.geometry.blockSize, erased.reach}
	s.mu.Unlock()
	if zero := make([]byte, g.pagesIn(erased.index)*recordBytes); len(zero) > 0 {
		if _, err := b.meta.WriteAt(zero, g.recordOffset(erased.index, 0)); err != nil {
			_ = s.fatalDiskError(tierIndex, err, "evict block", s.nameOf(tierIndex, f.id)+metaSuffix)
			return
		}
	}
	start, end := g.blockSpan(erased.index)
	s.punch(b, start, end)
}

// punchHole frees a range of the data file if the file system supports it. A failure only wastes
// space, so it is logged and does not fail the tier. A file in passthrough is left unchanged; its
// space is freed when it is unlinked and closed.
func (s *Store) punch(b *backing, start, end int64) {
	free, unguard := b.guard()
	if !free {
		return
	}
	defer unguard()
	if p, ok := b.data.(disk.HolePuncher); ok && end > start {
		if err := p.PunchHole(start, end-start); err != nil {
			s.log.Warn("cannot punch a hole: the space is freed with the file", "file", s.nameOf(b.tier, b.file.id), "error", err)
		}
	}
}
