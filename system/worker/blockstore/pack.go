package blockstore

import (
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// This file moves data into and out of segments.

var probePackedLater = host.NewProbe("a small file is packed after it was persisted")

// maxPackedFiles leaves slots for the entries of blocks.
const maxPackedFiles = slots.MaxLen / 2

// isSmall reports whether a file is packed once it is persisted. A file must be shorter than its
// block, because a worker cannot tell whether other workers have further blocks of a written file.
func (c *Config) isSmall(g geometry) bool {
	return g.length > 0 && g.length < min(c.PackBelowBytes, g.blockSize)
}

// PageSpace returns a function that estimates the bytes that a persisted page takes on a full tier
// of the given capacity. For a packed file, that includes its part of the overhead of segments, or
// of the dead records.
func PageSpace(packBelowBytes, capacityBytes int64) func(length int64, isWholeFile bool) int64 {
	return func(length int64, isWholeFile bool) int64 {
		if !isWholeFile || length >= packBelowBytes {
			return pageUsage(length)
		}

		bytes := packedUsage(length)
		overhead := segmentOverheadBytes / max(segmentBytesFor(capacityBytes)/bytes, 1)
		dead := min(int64(float64(bytes)*deadWhenFull), diskBlockBytes) // Longer records leave holes.
		return bytes + max(overhead, dead)
	}
}

// PageSpace calls the function of that name for the store's slowest tier.
func (s *Store) PageSpace() func(length int64, isWholeFile bool) int64 {
	return PageSpace(s.config.PackBelowBytes, s.tiers[len(s.tiers)-1].Capacity())
}

// fillPacked caches a whole small file, and reports whether it is now cached. It waits at most wait
// for space.
func (s *Store) fillPacked(ctx context.Context, ref *Ref, data []byte, wait time.Duration) bool {
	ix := s.index
	spec := recordSpec{file: ref.File, length: ref.Length, flags: ref.entryFlags()}
	shareOf := func() *share { return ix.shares.of(ref.dir()) }
	class := spec.flags.class()
	bytes := packedUsage(ref.Length)

	ix.mu.Lock()
	if ix.packed.files >= maxPackedFiles || !s.space.makeRoom(shareOf, bytes, func() *block { return nil }) {
		ix.mu.Unlock()
		return false
	}
	spec.origin = origin{ref.dir(), shareOf()}
	spec.origin.share.bytes[class] += bytes
	ix.mu.Unlock()

	a, allocated := s.space.allocateOrWait(ctx, spec, wait)
	written := allocated && s.disk.writeAllocation(a, data) == nil
	if allocated {
		defer s.disk.releaseSegment(a.seg)
	}

	ix.mu.Lock()
	defer ix.mu.Unlock()

	spec.origin.share.bytes[class] -= bytes
	if written && ix.isAbsent(ref.File) && s.tiers[a.seg.tier].Failed() == nil {
		ix.addPacked(a.seg, a.record, origin{ref.dir(), shareOf()}, spec.flags)
		s.Counters.AdmittedBytes.Add(ref.Length)
	} else if allocated {
		ix.discardRecord(a.seg, a.record)
	}

	_, cached := ix.packedFor(ref)
	return cached
}

// allocateOrWait allocates a record on the fastest tier that has space. If none has, it waits for
// the evictor.
func (m *spaceManager) allocateOrWait(ctx context.Context, spec recordSpec, wait time.Duration) (allocation, bool) {
	for deadline := m.h.Now().Add(wait); ; {
		var a allocation
		var wanted int64

		m.index.mu.Lock()
		tierIndex, ok := m.firstTier(0, len(m.tiers)-1, func(i int) (ok bool) {
			a, ok = m.index.allocate(i, newFiles, spec, func(bytes int64) bool {
				wanted = max(wanted, bytes)
				return m.tiers[i].Reserve(bytes)
			})
			return ok
		})
		m.index.mu.Unlock()

		left := min(deadline.Sub(m.h.Now()), wait)
		if ok || left <= 0 || !m.waitForSpace(ctx, tierIndex, wanted, left) {
			return a, ok
		}
	}
}

// readPacked implements Read for a page that is in no backing file.
func (s *Store) readPacked(ref *Ref, offset int64, p []byte) (crc uint32, hit bool, err error) {
	s.index.mu.Lock()
	f, ok := s.index.packedFor(ref)
	if !ok {
		s.index.mu.Unlock()
		s.Counters.Misses.Add(1)
		return 0, false, nil
	}

	if err := s.tiers[f.seg.tier].Stalled(); err != nil && ref.Persisted {
		s.index.mu.Unlock()
		return 0, false, err
	}

	s.index.touchPacked(ref, &f)
	record := f.record()
	f.seg.refs++
	s.index.mu.Unlock()
	defer s.disk.releaseSegment(f.seg)

	crc, err = s.disk.readRecord(f.seg, record, p, offset)
	switch {
	case errors.Is(err, errRecordGone):
		return s.readPacked(ref, offset, p)
	case errors.Is(err, errBadPage):
		return 0, false, nil
	case err != nil:
		return 0, false, err
	}

	s.Counters.Hits.Add(1)
	return crc, true, nil
}

// checkPacked verifies the file that find returns under mu, if any, and drops it if it is bad.
func (s *Store) checkPacked(find func() (packedFile, bool), r *CheckResult) error {
	s.index.mu.Lock()
	p, ok := find()
	if !ok {
		s.index.mu.Unlock()
		return nil
	}
	record := p.record()
	p.seg.refs++
	s.index.mu.Unlock()
	defer s.disk.releaseSegment(p.seg)

	buffer := scratch.Get().(*[]byte)
	defer scratch.Put(buffer)

	r.Pages++
	r.Bytes += record.Length
	_, err := s.disk.readRecord(p.seg, record, (*buffer)[:record.Length], 0)
	switch {
	case errors.Is(err, errBadPage):
		r.BadPages++
	case !errors.Is(err, errRecordGone):
		return err
	}
	return nil
}

// moveAndUnlock copies a packed file to the end of a stream, and reports whether the file now uses
// that copy. Reads continue meanwhile. The caller must hold mu, which moveAndUnlock releases.
func (m *spaceManager) moveAndUnlock(p packedFile, target int, to stream, reserve func(int64) bool) bool {
	ix := m.index
	from, record, spec := p.seg, p.record(), p.spec()
	a, ok := ix.allocate(target, to, spec, reserve)
	if !ok {
		ix.mu.Unlock()
		return false
	}

	from.refs++
	ix.mu.Unlock()
	defer m.disk.releaseSegment(a.seg)
	defer m.disk.releaseSegment(from)

	copied := m.copyInto(a, func(data []byte) (uint32, error) { return m.disk.readRecord(from, record, data, 0) })

	ix.mu.Lock()
	defer ix.mu.Unlock()

	p, ok = ix.fileAt(from, record)
	if !ok || !copied || m.tiers[target].Failed() != nil {
		ix.discardRecord(a.seg, a.record)
		return false
	}

	ix.repoint(&p, a.seg, a.record.Offset)
	if p.spec() != spec {
		ix.logUpdate(&p, true)
	}
	return true
}

// copyInto fills an allocation with the data from read, and reports whether it succeeded.
func (m *spaceManager) copyInto(a allocation, read func([]byte) (crc uint32, err error)) bool {
	buffer := scratch.Get().(*[]byte)
	defer scratch.Put(buffer)

	data := (*buffer)[:a.record.Length]
	_, err := read(data)
	return err == nil && m.disk.writeAllocation(a, data) == nil
}

// evictPackedAndUnlock implements evictAndUnlock for a packed file.
func (m *spaceManager) evictPackedAndUnlock(p packedFile, mayDrop bool) bool {
	ix := m.index
	id := p.file()
	from := p.seg.tier
	if below := m.demotionTarget(from, p.used()); below >= 0 {
		if m.moveAndUnlock(p, below, newFiles, m.tiers[below].Reserve) {
			m.counters.DemotedBlocks.Add(1)
			return true
		}
		ix.mu.Lock()
	}

	// The file may have been freed, moved or pinned during a failed move.
	p, present := ix.findPacked(id)
	if present && mayDrop && p.seg.tier == from && !p.pinned() {
		m.dropAndUnlock(p.id())
		return true
	}

	if present { // Return it to its policy.
		ix.detach(&p)
		ix.attach(&p)
	}
	ix.mu.Unlock()
	return !present
}

// mayPromotePacked is like mayPromote. The caller must hold mu.
func (m *spaceManager) mayPromotePacked(p packedFile) bool {
	return p.seg.tier > 0 && m.tiers[0].Writable() == nil &&
		m.promoteLimiter.allows(m.h.Now(), m.config.PromoteBytesPerSecond, p.used())
}

// promotePacked is like promote.
func (m *spaceManager) promotePacked(ref *Ref) bool {
	m.index.mu.Lock()
	p, ok := m.index.packedFor(ref)
	if ok && m.mayPromotePacked(p) && !m.tiers[0].BelowHigh(p.used()) {
		m.index.mu.Unlock()
		m.waitForSpace(m.ctx, 0, packedUsage(ref.Length)+segmentOverheadBytes, m.config.FillWait)
		m.index.mu.Lock()
		p, ok = m.index.packedFor(ref)
	}

	if !ok || !m.mayPromotePacked(p) {
		m.index.mu.Unlock()
		return false
	}

	m.promoteLimiter.spent += p.used()
	p.hotness = 0
	moved := m.moveAndUnlock(p, 0, newFiles, m.tiers[0].Reserve)
	if moved {
		m.counters.PromotedBlocks.Add(1)
	}
	m.wakeIfOverHigh(0)
	return moved
}

// addHotness is like block.addHotness.
func (e *entry) addHotness(now time.Time, bytes int64) (hot bool) {
	const threshold = hotReads * wholeFile
	minute := uint8(now.Unix() / 60)
	hotness := int64(e.hotness>>(minute-e.minute)) + readWeight(bytes, diskUsage(e.length()), wholeFile)
	e.hotness, e.minute = uint8(min(hotness, threshold)), minute
	return hotness >= threshold
}

// considerPacking queues a file that has backing files for packQueued, if it is small and
// persisted. The caller must hold mu.
func (ix *memIndex) considerPacking(f *file) {
	if f.persisted && !f.packable && ix.config.isSmall(f.geometry) {
		f.packable = true
		ix.packed.packable = append(ix.packed.packable, f)
	}
}

// packQueued moves a batch of files from their backing files into segments. A file that is in use
// or finds no space stays where it is, and its next read queues it again.
func (m *spaceManager) packQueued() {
	m.index.mu.Lock()
	var batch []*file
	if !m.index.packed.loading {
		batch = m.takeBatch(&m.index.packed.packable)
	}
	m.index.mu.Unlock()

	for _, f := range batch {
		m.pack(f)
	}
}

// packSpec describes the record for a file with backing files. ok is false unless b is the whole
// file and may be packed now. The caller must hold mu.
func (ix *memIndex) packSpec(f *file, b *block) (spec recordSpec, ok bool) {
	if b == nil || b.dead || !f.persisted || f.refs > 0 || len(f.busy) > 0 || len(f.blocks.rest) > 0 ||
		!ix.config.isSmall(f.geometry) || b.end != f.geometry.length || f.pairs[b.tier].passthroughGrants > 0 {
		return spec, false
	}

	ref := Ref{Pinned: f.pinned, Extra: b.extra}
	return recordSpec{file: f.id, length: b.end, origin: origin{f.dir.Value(), f.share}, flags: ref.entryFlags()}, true
}

func (m *spaceManager) pack(f *file) {
	ix := m.index
	var a allocation

	ix.mu.Lock()
	f.packable = false
	b := f.blocks.get(0)
	spec, ok := ix.packSpec(f, b)
	if ok {
		a, ok = ix.allocate(b.tier, newFiles, spec, m.tiers[b.tier].Reserve)
	}
	if !ok {
		ix.mu.Unlock()
		return
	}

	b.refs++
	page := b.pageInfo(f.geometry, 0)
	ix.mu.Unlock()
	defer m.disk.releaseSegment(a.seg)
	defer m.disk.releaseBlock(f, b)

	copied := m.copyInto(a, func(data []byte) (uint32, error) {
		return m.disk.readVerified(m.ctx, blockHandle{f, b}, page, 0, data)
	})

	ix.mu.Lock()
	defer ix.mu.Unlock()

	if now, ok := ix.packSpec(f, b); !ok || !copied || now != spec {
		ix.discardRecord(a.seg, a.record)
		return
	}
	probePackedLater.Reached(m.h)
	ix.dropBlock(f, b)
	ix.addPacked(a.seg, a.record, spec.origin, spec.flags)
}

// dropPackedAttempt durably removes what an earlier attempt to write a file version has packed.
func (s *Store) dropPackedAttempt(id dfs.FileVersion) error {
	s.index.mu.Lock()
	p, ok := s.index.findPacked(id)
	if !ok {
		s.index.mu.Unlock()
		return nil
	}

	record := p.record()
	p.seg.refs++
	s.index.removePacked(&p)
	s.index.mu.Unlock()
	defer s.disk.releaseSegment(p.seg)

	if s.tiers[p.seg.tier].Accepting() != nil {
		return nil
	}
	return s.disk.withFile(p.seg, &p.seg.records, "replace packed file", func(file diskFile) error {
		return errors.Join(record.Invalidate(file), file.Sync())
	})
}
