package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Evicting a packed file marks its record as dead. If the record is long, a hole frees most of its
// space at once. Compaction frees the rest: it copies the live records of the sparsest segment to
// another one, which leaves the first empty.
//
// A budget bounds the write amplification. Each byte that leaves a tier lets compaction copy
// copiesPerDeadByte bytes, so a tier writes at most 1 + copiesPerDeadByte times what it admits.
// While the budget does not cover a segment, the evictor evicts more, which adds to the budget and
// makes the segments sparser. Compaction exceeds the budget only if nothing can be evicted.
const (
	copiesPerDeadByte = 1.5

	// The least dead fractions for which a segment is compacted.
	deadWhenIdle = 1.0 / 4 // although the tier has space
	deadWhenFull = 1.0 / 8 // in preference to evicting more
	// deadLastResort applies regardless of the budget. It is less than the default space above the
	// high watermark, so dead records cannot keep a share from its guarantee.
	deadLastResort = 1.0 / 40
)

var probeCompacted = host.NewProbe("a segment is compacted")

// addCopyBudget adds to a tier's budget for compaction. The caller must hold mu.
func (ix *memIndex) addCopyBudget(tierIndex int, deadBytes int64) {
	set := &ix.packed.tiers[tierIndex]
	set.copyBudget = min(set.copyBudget+int64(copiesPerDeadByte*float64(deadBytes)), ix.tiers[tierIndex].Capacity())
}

// liveBytes returns the space that a tier would use after compacting all segments. The caller must
// hold mu.
func (ix *memIndex) liveBytes(tierIndex int) int64 {
	return ix.tiers[tierIndex].Used() - ix.packed.tiers[tierIndex].deadBytes
}

// withinBudget reports whether the budget covers a segment. The caller must hold mu.
func (ix *memIndex) withinBudget(seg *segment) bool {
	return seg.liveBytes <= ix.packed.tiers[seg.tier].copyBudget
}

// compactIdle returns the space of freed files to a tier that is not full. It compacts at most one
// segment, and reports whether to try again soon.
func (m *spaceManager) compactIdle(tierIndex int) (again bool) {
	m.index.mu.Lock()
	seg, again := m.idleCandidate(tierIndex)
	m.index.mu.Unlock()

	if seg != nil && m.compact(seg) {
		m.wakeEvictor.TrySend(struct{}{})
	}
	return again
}

// idleCandidate returns the sparsest segment that is not losing files any more, or nil. The caller
// must hold mu.
func (m *spaceManager) idleCandidate(tierIndex int) (best *segment, again bool) {
	ix := m.index
	set := &ix.packed.tiers[tierIndex]
	sparsest := ix.sparsest(tierIndex)
	now := m.h.Now()

	switch {
	case sparsest.deadFraction() < deadWhenIdle:
		return nil, false
	case now.Sub(set.idleScanAt).Abs() < evictInterval:
		return nil, true
	}

	for _, seg := range ix.segmentsOf(tierIndex) {
		quiet := now.Sub(seg.shrankAt).Abs() >= evictInterval
		if quiet && ix.withinBudget(seg) && m.mayCompact(seg, max(deadWhenIdle, best.deadFraction())) {
			best = seg
		}
	}

	if best == nil {
		set.idleScanAt = now
	}
	return best, true
}

// mayCompact reports whether at least minDead of a segment, which may be nil, is dead, and whether
// its tier can take the copies. The caller must hold mu.
func (m *spaceManager) mayCompact(seg *segment, minDead float64) bool {
	if seg.deadFraction() < minDead {
		return false
	}
	t := m.tiers[seg.tier]
	return t.Accepting() == nil &&
		(m.mayExceedCapacity(seg) || t.Used()+seg.liveBytes+segmentOverheadBytes <= t.Capacity())
}

// compactSparsest compacts the sparsest segment of a tier if mayCompact and accept, which is called
// under mu, agree. It reports whether the segment is now empty.
func (m *spaceManager) compactSparsest(tierIndex int, minDead float64, accept func(*segment) bool) bool {
	m.index.mu.Lock()
	seg := m.index.sparsest(tierIndex)
	ok := m.mayCompact(seg, minDead) && accept(seg)
	m.index.mu.Unlock()

	return ok && m.compact(seg)
}

// The evictor calls evictSegment once writers have lacked space for WriteWait/writeWaitDivisor.
const writeWaitDivisor = 20

// evictSegment frees the sparsest segment of a tier quickly, regardless of the order of the
// policies, whose victims may be scattered over millions of files. It keeps the files that are
// pinned, hot or within their share's guarantee.
func (m *spaceManager) evictSegment(tierIndex int) {
	ix := m.index
	ix.mu.Lock()
	seg := ix.sparsest(tierIndex)
	ix.mu.Unlock()
	if seg == nil {
		return
	}

	m.disk.dropMembers(seg, func(id dfs.FileVersion) bool {
		p, _ := ix.findPacked(id)
		if p.pinned() || p.policy().Hot(p.id()) || p.share.used() <= ix.bytesOf(p.share.guaranteed) {
			return false
		}
		m.counters.EvictedBlocks.Add(1)
		m.counters.EvictedBytes.Add(p.used())
		return true
	})
	m.compactSparsest(tierIndex, deadWhenFull, ix.withinBudget)
}

// mayExceedCapacity reports whether the compaction of a segment may exceed the tier's capacity.
// After the capacity was lowered, there is no other way to get below it. The caller must hold mu.
func (m *spaceManager) mayExceedCapacity(seg *segment) bool {
	t := m.tiers[seg.tier]
	return t.Used() > t.Capacity() || (seg.live > 1 && seg.records.size > m.index.segmentBytes(seg.tier))
}

// compact moves the files of a segment to others, and reports whether none is left. It evicts a
// file that it cannot copy, unless that is pinned, so it also frees space on a full disk.
func (m *spaceManager) compact(seg *segment) bool {
	ix := m.index
	t, set := m.tiers[seg.tier], &ix.packed.tiers[seg.tier]
	probeCompacted.Reached(m.h)

	// The unlock is not deferred, because a panic or a simulated crash may unwind the I/O below.
	ix.mu.Lock()
	reserve := t.ReserveSpare
	if m.mayExceedCapacity(seg) {
		reserve = func(bytes int64) bool { t.ForceReserve(bytes); return true }
	}
	set.seal(seg)
	set.compacted = seg

	for _, slot := range seg.members {
		p, ok := ix.member(seg, slot)
		if !ok {
			continue
		}
		if m.ctx.Err() != nil || t.Accepting() != nil {
			break
		}

		set.copyBudget = max(set.copyBudget-p.used(), 0)
		m.moveAndUnlock(p, seg.tier, survivors, reserve)
		ix.mu.Lock()

		if p, left := ix.member(seg, slot); left && !p.pinned() {
			m.dropAndUnlock(p.id())
			ix.mu.Lock()
		}
	}

	seg.awaitsWrites = seg.live > 0 && !ix.hasMembers(seg)
	empty := seg.live == 0
	ix.mu.Unlock()
	return empty
}
