package blockstore

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/host/disk"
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

	s.index.mu.Lock()
	p, cached := s.index.packedFor(ref)
	if cached {
		s.index.applyRef(ref, &p)
	}
	pack := ref.Persisted && s.config.isSmall(g) && s.index.isAbsent(ref.File)
	s.index.mu.Unlock()

	switch {
	case cached:
		s.disk.flushTier(p.seg.tier)
		return true
	case !pack:
		return s.fillPage(ctx, ref, offset, data)
	case s.fillPacked(ctx, ref, data, s.fillWait(ref)):
		s.Counters.Filled.Add(1)
		return true
	}

	s.Counters.FillsRefused.Add(1)
	return false
}

// fillWait returns how long a fill may wait for space.
func (s *Store) fillWait(ref *Ref) time.Duration {
	if ref.Prefetched {
		return s.config.WriteWait // The fetch would be in vain, and the reader would repeat it.
	}
	return s.config.FillWait
}

// fillPage implements Fill with a backing file.
func (s *Store) fillPage(ctx context.Context, ref *Ref, offset int64, data []byte) (stored bool) {
	g := ref.geometry()
	index, page := g.locate(offset)
	x, ok := s.prepareFill(ctx, ref, index, page, pageUsage(int64(len(data))))
	if !ok {
		s.Counters.FillsRefused.Add(1)
		return false
	}
	if x.block == nil {
		return true // already cached
	}

	s.index.mu.Lock()
	extra := x.block.extra
	s.index.mu.Unlock()

	checksums := checksumPage(data)
	err := s.disk.writePage(ctx, x, g, page, data, &checksums, extra)

	s.index.mu.Lock()
	if extra != x.block.extra {
		s.index.markRecordsStale(x.file, x.block)
	}

	if err != nil || x.block.dead || x.block.has(page) {
		if !x.block.dead { // Otherwise unlinkBlock has done this.
			x.file.account(-pageUsage(int64(len(data))))
		}
		s.index.accountExtra(x.file, x.block, -pageUsage(int64(len(data))))
		x.block.used -= pageUsage(int64(len(data)))
		s.tiers[x.block.tier].Release(pageUsage(int64(len(data))))
	} else {
		s.index.installPage(ref, x.file, x.block, page, &checksums, int64(len(data)))
		s.Counters.Filled.Add(1)
	}

	empty := err != nil && x.block.pages == 0 && x.block.refs == 1 && !x.block.dead && x.file.busy[index] == nil
	if empty {
		s.index.dropBlock(x.file, x.block)
	}
	s.index.mu.Unlock()

	s.disk.releaseBlock(x.file, x.block)
	return err == nil
}

// prepareFill reserves space for a page and takes a reference to the page's block, creating the
// block if needed. It returns a nil block and true if the page is already cached. It waits at most
// Config.FillWait for space, and fails immediately if the block is busy.
//
// The caller must release the block. If the caller does not install the page, it must also release
// the reserved space and subtract it from block.used and from the file's share.
func (s *Store) prepareFill(
	ctx context.Context, ref *Ref, index uint32, page int, bytes int64,
) (x blockHandle, ok bool) {
	s.index.mu.Lock()
	f := s.index.acquireFile(ref, true)
	cached := f != nil && f.blocks.get(index).covers(ref, page)
	s.index.mu.Unlock()
	if f == nil {
		return x, false
	}

	admitted := !cached && s.space.admit(f, index, bytes)
	if admitted {
		x, ok = s.reserveFill(ctx, ref, index, page, bytes)
	}

	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if admitted && x.block == nil {
		f.account(-bytes)
	}
	s.index.releaseFile(f)
	return x, ok || cached
}

// reserveFill is the part of prepareFill that finds space on a tier.
func (s *Store) reserveFill(
	ctx context.Context, ref *Ref, index uint32, page int, bytes int64,
) (x blockHandle, ok bool) {
	wait := s.fillWait(ref)

	// Other fills may take the space that the evictor has freed, so one wait is not enough.
	for start := s.h.Now(); ; {
		s.index.mu.Lock()
		f := s.index.acquireFile(ref, true)
		if f == nil {
			s.index.mu.Unlock()
			return x, false
		}

		b := f.blocks.get(index)
		_, isPacked := s.index.findPacked(ref.File)
		switch {
		case isPacked || f.busy[index] != nil:
			s.index.releaseFile(f)
			s.index.mu.Unlock()
			return x, false
		case b != nil && b.has(page):
			s.index.releaseFile(f)
			s.index.mu.Unlock()
			return x, true
		}

		tierIndex, reserved := s.space.reserve(b, bytes)
		if reserved {
			if b == nil {
				b = s.index.newBlock(f, index, tierIndex)
				b.extra = ref.Extra && f.persisted
				b.unread = ref.Prefetched && !b.extra
				s.index.linkBlock(f, b)
			}
			b.refs++
			b.used += bytes
			s.index.accountExtra(f, b, bytes)
		}

		s.index.releaseFile(f)
		s.index.mu.Unlock()

		if reserved {
			return blockHandle{f, b}, true
		}

		// The first wait is short if the block can move to a slower tier instead.
		waitUntil := func(limit time.Duration) bool {
			left := limit - s.h.Now().Sub(start).Abs()
			return left > 0 && s.space.waitForSpace(ctx, tierIndex, bytes, left)
		}
		maySpill := b != nil && tierIndex < len(s.tiers)-1
		if maySpill && (waitUntil(min(wait, s.config.FillWait)) || s.spillFill(ctx, blockHandle{f, b}, bytes)) {
			continue
		}

		if !waitUntil(wait) {
			return x, false
		}
	}
}

// spillFill moves a partly cached block to a slower tier that has space for bytes more, and reports
// whether it did. Otherwise a block could never be completed on a tier that pins have filled.
func (s *Store) spillFill(ctx context.Context, x blockHandle, bytes int64) bool {
	f, b := x.file, x.block
	s.index.mu.Lock()
	from, used := b.tier, b.used
	s.index.mu.Unlock()

	target := s.space.spillTarget(ctx, from, used+bytes)
	s.index.mu.Lock()
	if target < 0 || b.dead || b.tier != from || !x.movable() {
		s.index.mu.Unlock()
		return false
	}

	f.markBusy(b.index, &busyMarker{done: s.h.NewEvent()})
	f.share.policies[from].Remove(b.id(f))
	s.index.mu.Unlock()
	return s.space.move(x, target)
}

// WriteBack flushes a range to disk and drops the range from the kernel's page
// cache (see disk.WriteBacker). It is advisory and does not count as an access. It skips
// packed files, and unpersisted files: the kernel reports a write error only once, and that error
// must reach the sync in Commit rather than be consumed here.
func (s *Store) WriteBack(ctx context.Context, ref *Ref, offset, length int64) {
	for end := offset + length; offset < end; {
		n := min(ref.BlockSize-offset%ref.BlockSize, end-offset)
		s.writeBackInBlock(ctx, ref, offset, n)
		offset += n
	}
}

func (s *Store) writeBackInBlock(ctx context.Context, ref *Ref, offset, length int64) {
	index, _ := ref.geometry().locate(offset)
	s.index.mu.Lock()
	f, found := s.index.files.get(ref.File)
	if !found || !f.persisted || f.busy[index] != nil || f.blocks.get(index) == nil {
		s.index.mu.Unlock()
		return
	}

	block := f.blocks.get(index)
	block.refs++
	s.index.mu.Unlock()
	defer s.disk.releaseBlock(f, block)

	b, err := s.disk.acquirePair(ctx, f, block.tier)
	if err != nil {
		return
	}
	defer s.disk.releasePair(b)

	if data, ok := b.data.(disk.WriteBacker); ok {
		// The error can be ignored: data that was not written fails checksum verification and is
		// fetched again.
		_ = data.WriteBack(offset, length)
	}
}
