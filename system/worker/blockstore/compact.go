package blockstore

import (
	"github.com/forebay/forebay/system/host"
)

// Evicting a packed file only marks its record as dead. Compaction frees the space: it copies the
// live records of the sparsest segment to another one, which leaves the first empty.
//
// A budget bounds the write amplification. Each byte that leaves a tier lets compaction copy
// copiesPerDeadByte bytes, so a tier writes at most 1 + copiesPerDeadByte times what it admits.
// While the budget does not cover a segment, the evictor evicts more, which adds to the budget and
// makes the segments sparser. Only if nothing can be evicted does compaction exceed the budget.
const (
	copiesPerDeadByte = 1.5

	// The least dead fractions for which a segment is compacted.
	deadWhenIdle   = 1.0 / 4  // although the tier has space
	deadWhenFull   = 1.0 / 8  // in preference to evicting more
	deadLastResort = 1.0 / 16 // regardless of the budget
)

var probeCompacted = host.NewProbe("a segment is compacted")

// earnCopies adds to a tier's budget for compaction. The caller must hold mu.
func (ix *memIndex) earnCopies(tierIndex int, deadBytes int64) {
	set := &ix.packed.tiers[tierIndex]
	set.copyBudget = min(set.copyBudget+int64(copiesPerDeadByte*float64(deadBytes)), ix.tiers[tierIndex].Capacity())
}

// liveBytes returns the space that a tier would use after compacting all segments. The caller must
// hold mu.
func (ix *memIndex) liveBytes(tierIndex int) int64 {
	return ix.tiers[tierIndex].Used() - ix.packed.tiers[tierIndex].deadBytes
}

// affordable reports whether the budget covers a segment. The caller must hold mu.
func (ix *memIndex) affordable(seg *segment) bool {
	return seg.liveBytes <= ix.packed.tiers[seg.tier].copyBudget
}

// compactIdle returns the space of freed files to a tier that is not full. It compacts one segment,
// unless that is still losing files, and reports whether there was a candidate.
func (m *spaceManager) compactIdle(tierIndex int) (found bool) {
	compacted := m.compactSparsest(tierIndex, deadWhenIdle, func(seg *segment) bool {
		found = m.index.affordable(seg)
		return found && m.h.Now().Sub(seg.shrankAt).Abs() >= evictInterval
	})
	if compacted {
		m.wakeEvictor.TrySend(struct{}{})
	}
	return found
}

// compactSparsest compacts the sparsest segment of a tier if at least minDead of it is dead, and if
// accept, which is called under mu, agrees. It reports whether the segment is now empty.
func (m *spaceManager) compactSparsest(tierIndex int, minDead float64, accept func(*segment) bool) bool {
	t := m.tiers[tierIndex]
	m.index.mu.Lock()
	seg := m.index.sparsest(tierIndex)
	ok := t.Accepting() == nil && seg.deadFraction() >= minDead && accept(seg) &&
		(m.needsOverdraft(seg) || t.Used()+seg.liveBytes+2*diskBlockBytes <= t.Capacity())
	m.index.mu.Unlock()

	return ok && m.compact(seg)
}

// needsOverdraft reports whether the compaction of a segment may exceed the tier's capacity. After
// the capacity was lowered, there is no other way to get below it. The caller must hold mu.
func (m *spaceManager) needsOverdraft(seg *segment) bool {
	t := m.tiers[seg.tier]
	return t.Used() > t.Capacity() || (seg.live > 1 && seg.records.size > m.index.segmentBytes(seg.tier))
}

// compact moves the files of a segment to others, and reports whether none is left. It evicts a
// file that it cannot copy, unless that is pinned, so it also frees space on a full disk.
func (m *spaceManager) compact(seg *segment) bool {
	ix := m.index
	t, set := m.tiers[seg.tier], &ix.packed.tiers[seg.tier]
	probeCompacted.Reached(m.h)

	ix.mu.Lock()
	defer ix.mu.Unlock()

	reserve := t.ReserveSpare
	if m.needsOverdraft(seg) {
		reserve = func(bytes int64) bool { t.ForceReserve(bytes); return true }
	}
	set.seal(seg)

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
	return seg.live == 0
}
