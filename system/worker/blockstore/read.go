package blockstore

import (
	"context"
	"errors"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Has reports whether the page at offset is cached and as long as ref requires. It does not read
// the page, which may be evicted at any time.
func (s *Store) Has(ref *Ref, offset int64) bool { return s.TierOf(ref, offset) >= 0 }

// TierOf returns the index of the tier that currently holds the page at offset, or -1.
func (s *Store) TierOf(ref *Ref, offset int64) int {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if p, ok := s.index.packedFor(ref); ok && offset < dfs.PageSizeBytes {
		return p.seg.tier
	}

	f, ok := s.index.files.get(ref.File)
	if !ok || f.geometry.blockSize != ref.BlockSize {
		return -1
	}

	index, page := ref.geometry().locate(offset)
	if b := f.blocks.get(index); b.covers(ref, page) {
		return b.tier
	}
	return -1
}

// RecordRead adds a read of the given number of bytes to the hotness of the block at offset. It
// reports whether the caller should call Promote to move the block to the fastest tier. A hot block
// that cannot be moved now stays hot, so a later read triggers the promotion. Hotness is kept only
// in memory.
func (s *Store) RecordRead(ref *Ref, offset, bytes int64) (hot bool) {
	if len(s.tiers) == 1 {
		return false
	}
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if p, ok := s.index.packedFor(ref); ok {
		return p.seg.tier > 0 && p.addHotness(s.h.Now(), bytes) && s.space.mayPromotePacked(p)
	}
	x := s.index.slowTierBlock(ref, offset)
	return x.block != nil && x.block.addHotness(s.h.Now(), bytes) && s.space.mayPromote(x)
}

var (
	probeBadPage  = host.NewProbe("a page fails its checksum")
	probeLostPage = host.NewProbe("a page fails its checksum that only this worker has")
)

// Read fills p with the bytes at offset and returns their CRC32C. The range must lie within one
// page, and only the chunks that it touches are verified. Read waits for a block that is being
// moved or dropped, but never for a client's write.
//
// hit is false if the page is not cached, or if it was bad and has been dropped. For unpersisted
// data, a bad page returns Corrupted and an I/O error returns Unavailable. A failed tier also
// returns Unavailable, and so does a stalled one if the page is persisted.
func (s *Store) Read(ctx context.Context, ref *Ref, offset int64, p []byte) (crc uint32, hit bool, err error) {
	if start, end := ref.PageSpan(offset); offset < start || offset > end || int64(len(p)) > end-offset {
		return 0, false, dfs.Errorf(dfs.InvalidArgument, "read page", ref.describe(),
			"range %d+%d is not within one page of the file", offset, len(p))
	}

	x, page, stored, err := s.acquirePage(ctx, ref, offset)
	if err != nil {
		return 0, false, err
	}
	if x.block == nil { // Files only move from backing files to segments, so this order misses none.
		return s.readPacked(ref, offset, p)
	}
	defer s.disk.releaseBlock(x.file, x.block)

	crc, err = s.disk.readVerified(ctx, x, stored, offset, p)
	if err == nil {
		s.Counters.Hits.Add(1)
		return crc, true, nil
	}
	if s.shouldDrop(x, err) {
		return 0, false, s.dropPage(ctx, x, page, ref)
	}
	return 0, false, err
}

// shouldDrop reports whether a page should be dropped after a read error. That is the case after a
// checksum mismatch, and after an I/O error if the page is persisted. Unpersisted pages survive I/O
// errors, which may be transient.
func (s *Store) shouldDrop(x blockHandle, err error) bool {
	if errors.Is(err, errBadPage) {
		return true
	}
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	return dfs.IsKind(err, dfs.Unavailable) && x.file.persisted && s.tiers[x.block.tier].Failed() == nil
}

// acquirePage looks up the page at offset and references its block, which the caller must release
// with releaseBlock. The block is nil on a miss. A hit counts as an access for eviction.
// acquirePage also applies the pinned and persisted flags of ref, which may be newer than the
// store's.
func (s *Store) acquirePage(
	ctx context.Context, ref *Ref, offset int64,
) (x blockHandle, page int, stored pageInfo, err error) {
	index, page := ref.geometry().locate(offset)
	for {
		s.index.mu.Lock()
		f := s.index.acquireFile(ref, false)
		if f == nil {
			s.index.mu.Unlock()
			return blockHandle{}, page, stored, nil
		}

		if w := f.busy[index]; w != nil && !w.writing {
			s.index.releaseFile(f)
			s.index.mu.Unlock()
			if err := s.Stalled(); err != nil && ref.Persisted { // The marker's owner may be stuck.
				return blockHandle{}, page, stored, err
			}
			if err := w.done.Wait(ctx); err != nil {
				return blockHandle{}, page, stored, dfs.Wrap(err, "read page", ref.describe())
			}
			continue
		}

		b := f.blocks.get(index)
		if !b.covers(ref, page) {
			s.index.releaseFile(f)
			s.index.mu.Unlock()
			return blockHandle{}, page, stored, nil
		}

		if err := s.tiers[b.tier].Stalled(); err != nil && ref.Persisted {
			s.index.releaseFile(f)
			s.index.mu.Unlock()
			return blockHandle{}, page, stored, err
		}

		b.refs++
		stored = b.pageInfo(f.geometry, page)
		s.index.touch(ref, f, b)
		s.index.releaseFile(f) // f stays in the index because it still has the referenced block.
		s.index.mu.Unlock()
		return blockHandle{f, b}, page, stored, nil
	}
}

// dropPage removes a bad page from the index and then erases its record. If the erase fails, the
// page is detected again after a restart. dropPage returns nil if the page is persisted and
// Corrupted otherwise. The caller must hold a reference to the block.
func (s *Store) dropPage(ctx context.Context, x blockHandle, page int, ref *Ref) error {
	probeBadPage.Reached(s.h)
	s.Counters.BadPages.Add(1)
	f, b := x.file, x.block

	s.index.mu.Lock()
	persisted, g := f.persisted, f.geometry
	start, end := b.span(g, page)
	s.index.clearPage(f, b, page)
	s.index.mu.Unlock()

	s.log.Warn("dropping a page that is unreadable or fails its checksum", "file", ref.describe(), "block",
		b.id(f).String(), "page", page, "persisted", persisted)

	if bk, err := s.disk.acquirePair(ctx, f, b.tier); err == nil {
		var absent [recordBytes]byte
		if _, err := bk.meta.WriteAt(absent[:], g.recordOffset(b.index, page)); err != nil {
			_ = s.disk.diskError(b.tier, err, "drop page", s.disk.pairPath(b.tier, f.id)+metaSuffix)
		}
		s.disk.releasePair(bk)
	}

	if persisted {
		return nil
	}

	probeLostPage.Reached(s.h)
	s.Counters.LostPages.Add(1)
	return dfs.Errorf(dfs.Corrupted, "read page", ref.describe(),
		"bytes %d to %d (block %v) fail their checksum and the under store does not "+
			"have them yet: read from another worker's replica if there is one, else write the file again",
		start, end, b.id(f))
}
