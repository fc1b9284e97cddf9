package blockstore

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
)

// Fill caches one page that was read from the under store and reports whether the page is now
// cached. It returns false if there is no space, the block is busy or the disk fails.
//
// Concurrent fills of a page write the same bytes, and the first to finish installs it. ctx bounds
// the waits for space and for the file's lock, but does not interrupt the write.
func (s *Store) Fill(ctx context.Context, ref *Ref, offset int64, data []byte) (stored bool) {
	g := ref.geometry()
	index, page := g.locate(offset)
	if start, end := g.span(index, page); start != offset || end-start != int64(len(data)) || len(data) == 0 {
		return false
	}
	x, ok := s.prepareFill(ctx, ref, index, page, diskUsage(int64(len(data))))
	if !ok {
		s.Counters.FillsRefused.Add(1)
		return false
	}
	if x.block == nil {
		return true // already cached
	}
	checksums := checksumPage(data)
	err := s.writePage(ctx, x, g, page, data, &checksums)
	s.mu.Lock()
	if err != nil || x.block.dead || x.block.has(page) {
		x.block.used -= diskUsage(int64(len(data)))
		s.tiers[x.block.tier].Release(diskUsage(int64(len(data))))
	} else {
		s.installPage(x.file, x.block, page, &checksums, int64(len(data)))
		s.Counters.Filled.Add(1)
	}
	empty := err != nil && x.block.pages == 0 && x.block.refs == 1 && !x.block.dead && x.file.busy[index] == nil
	if empty {
		s.dropBlock(x.file, x.block)
	}
	s.mu.Unlock()
	s.releaseBlock(x.file, x.block)
	return err == nil
}

// prepareFill reserves space for a page and references its block, creating the block if needed. It
// returns a nil block and true if the page is already cached. It waits at most FillWait for space,
// and fails immediately if the block is busy.
//
// The caller must release the block, and must undo the reservation and the increase of block.used
// unless it installs the page.
func (s *Store) prepareFill(ctx context.Context, ref *Ref, index uint32, page int, bytes int64) (x blockHandle, ok bool) {
	for attempt := range 2 {
		s.mu.Lock()
		f := s.acquireFile(ref, true)
		if f == nil {
			s.mu.Unlock()
			return x, false
		}
		b := f.blocks.get(index)
		switch {
		case f.busy[index] != nil:
			s.releaseFile(f)
			s.mu.Unlock()
			return x, false
		case b != nil && b.has(page):
			s.releaseFile(f)
			s.mu.Unlock()
			return x, true
		}
		tierIndex, reserved := s.reserve(b, bytes)
		if reserved {
			if b == nil {
				b = s.newBlock(f, index, tierIndex)
				f.blocks.put(b)
			}
			b.refs++
			b.used += bytes
		}
		s.releaseFile(f)
		s.mu.Unlock()
		if reserved {
			return blockHandle{f, b}, true
		}
		if attempt > 0 || !s.waitForSpace(ctx, tierIndex, bytes, s.config.FillWait) {
			break
		}
	}
	return x, false
}

// installPage makes a page visible and charges it to the eviction policy. The caller must hold mu
// and have reserved the page's space.
func (s *Store) installPage(f *file, b *block, page int, checksums *pageChecksums, pageBytes int64) {
	b.set(f.geometry, page, checksums, pageBytes)
	s.policies[b.tier].Add(b.id(f), diskUsage(pageBytes))
	if s.isComplete(f, b) {
		s.recordChange(f, b.index, true)
	}
}

// isComplete reports whether all pages of the block are cached. It returns false while the file's
// length is unknown. The caller must hold mu.
func (s *Store) isComplete(f *file, b *block) bool {
	n := f.geometry.pagesIn(b.index)
	return n > 0 && b.pages >= n
}

// writePage writes a page's data and then its record. The caller must hold a reference to the
// block. It does not sync: after a crash, a record without its data fails verification and the page
// is fetched again.
func (s *Store) writePage(ctx context.Context, x blockHandle, g geometry, page int, data []byte, checksums *pageChecksums) error {
	b, err := s.acquirePair(ctx, x.file, x.block.tier)
	if err != nil {
		return err
	}
	defer s.releasePair(b)
	start, _ := g.span(x.block.index, page)
	if err := s.writeData(b, start, data); err != nil {
		return err
	}
	return s.writeRecord(b, g.recordOffset(x.block.index, page), start, int64(len(data)), checksums)
}

// writeData writes a page's data to an open pair. It fails if the data file is in passthrough,
// because a FUSE mount may have adopted the file.
func (s *Store) writeData(b *filePair, start int64, data []byte) error {
	free, end := b.lockForWrite()
	if !free {
		return dfs.Errorf(dfs.Unavailable, "write page", s.pairPath(b.tier, b.file.id)+dataSuffix, "a FUSE mount on this machine is using the file for passthrough: use another worker")
	}
	defer end()
	if _, err := b.data.WriteAt(data, start); err != nil {
		return s.diskError(b.tier, err, "write page", s.pairPath(b.tier, b.file.id)+dataSuffix)
	}
	return nil
}

// writeRecord writes the record of the page [start, start+length) at offset at of the meta file.
func (s *Store) writeRecord(b *filePair, at, start, length int64, checksums *pageChecksums) error {
	r := encodeRecord(b.file.id, start, length, checksums)
	if _, err := b.meta.WriteAt(r[:], at); err != nil {
		return s.diskError(b.tier, err, "write page", s.pairPath(b.tier, b.file.id)+metaSuffix)
	}
	return nil
}
