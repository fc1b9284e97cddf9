package blockstore

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// An extra copy is a persisted block or packed file that belongs on another worker. This worker has
// it as a relay in a broadcast, or has handed it over.
//
//   - It is not a replica: block reports and CachedBlocks leave it out.
//   - It is not pinned. Its file keeps the flag, which applies once the copy becomes ordinary.
//   - It is in no eviction policy. See victim for when it is evicted.
//   - It is still extra after a restart, and is then idle.
//
// Extra copies displace data in use only until they take 1/maxExtraShare of their share's bytes.
// That data would have to come from the under store again, and an extra copy only from a peer. But
// a relay needs some space, to hold each block until it has passed it on.
const maxExtraShare = 8

// SetExtra turns a cached block into an idle extra copy, or into an ordinary one. It ignores a
// block that is absent, unpersisted or already of that kind. It does no I/O: the evictor saves the
// change.
func (s *Store) SetExtra(key dfs.BlockID, extra bool) {
	if !extra && s.Counters.ExtraBytes.Load() == 0 {
		return
	}

	ix := s.index
	ix.mu.Lock()
	defer ix.mu.Unlock()

	if ix.isExtra(key) == extra {
		return
	}

	if p, ok := ix.findPacked(key.File); ok && key.Index == 0 {
		ix.togglePackedExtra(&p)
	} else if f, ok := ix.files.get(key.File); ok && f.persisted && f.blocks.get(key.Index) != nil {
		ix.toggleExtra(f, f.blocks.get(key.Index))
	} else {
		return
	}

	if extra {
		s.Counters.HandedOverBlocks.Add(1)
	}
	s.space.wakeEvictor.TrySend(struct{}{})
}

// IsExtra reports whether a block is cached, in whole or in part, as an extra copy.
func (s *Store) IsExtra(key dfs.BlockID) bool {
	if s.Counters.ExtraBytes.Load() == 0 {
		return false
	}
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	return s.index.isExtra(key)
}

// DropExtra drops the extra copies of a file version, except those that are in use.
func (s *Store) DropExtra(id dfs.FileVersion) {
	defer s.disk.flushSegments()

	s.index.mu.Lock()
	if p, ok := s.index.findPacked(id); ok && p.extra() {
		s.index.invalidatePacked(&p)
	}

	var idle []blockHandle
	if f, ok := s.index.files.get(id); ok {
		for _, index := range f.indexes() {
			if b := f.blocks.get(index); b.extra && f.droppable(index) {
				s.index.dropBlock(f, b)
				idle = append(idle, blockHandle{f, b})
			}
		}
	}
	s.index.mu.Unlock()

	for _, x := range idle {
		s.disk.reclaimBlock(x.file, x.block)
	}
}

// isExtra implements Store.IsExtra. The caller must hold mu.
func (ix *memIndex) isExtra(key dfs.BlockID) bool {
	if p, ok := ix.findPacked(key.File); ok {
		return key.Index == 0 && p.extra()
	}
	f, ok := ix.files.get(key.File)
	return ok && f.blocks.get(key.Index) != nil && f.blocks.get(key.Index).extra
}

// toggleExtra makes an ordinary block extra, or the reverse. The caller must hold mu.
func (ix *memIndex) toggleExtra(f *file, b *block) {
	ix.accountExtra(f, b, -b.used)
	b.extra = !b.extra
	ix.accountExtra(f, b, b.used)

	ix.markRecordsStale(f, b)
	if ix.isComplete(f, b) {
		ix.recordChange(b.id(f), !b.extra)
	}

	f.share.usage.remove(b.slot)
	if b.extra {
		ix.clearUnread(f, b)
		f.share.policies[b.tier].Remove(b.id(f))
		f.share.usage.insertAs(holdsUnwantedCopies, b.slot, b.tier)
		return
	}

	f.share.usage.access(b.slot, place{dir: f.dir.Value(), tier: b.tier}, true, ix.h.Now())
	if b.pages > 0 && f.busy[b.index] == nil { // A busy block is added when its move ends.
		ix.charge(f, b, b.used)
	}
}

// togglePackedExtra is like toggleExtra.
func (ix *memIndex) togglePackedExtra(p *packedFile) {
	ix.recordPacked(p, false)
	ix.detach(p)
	p.flags = (p.flags ^ entryExtra) &^ entryUnread
	ix.attach(p)
	ix.recordPacked(p, true)
	ix.logUpdate(p, false)

	p.share.usage.remove(p.slot)
	if p.extra() {
		p.share.usage.insertAs(holdsUnwantedCopies, p.slot, p.seg.tier)
	} else {
		ix.trackUsage(p)
	}
}

// setUnpersisted clears f's persisted flag, and makes all its blocks ordinary. The caller must hold
// mu.
func (ix *memIndex) setUnpersisted(f *file) {
	if !f.persisted {
		return
	}

	f.persisted = false
	f.account(0)
	for _, index := range f.indexes() {
		if b := f.blocks.get(index); b.extra {
			ix.toggleExtra(f, b)
		}
	}
}

// accountExtra records a change of b.used, if b is an extra copy in the index. The caller must hold
// mu.
func (ix *memIndex) accountExtra(f *file, b *block, bytes int64) {
	if b.extra && !b.dead {
		f.chargeShare(-1)
		f.extraBytes += bytes
		f.chargeShare(1)
		ix.counters.ExtraBytes.Add(bytes)
	}
}

// accessBlock records a fill or read of a block in its share's usage. The caller must hold mu.
func (ix *memIndex) accessBlock(ref *Ref, f *file, b *block, cold bool) {
	if b.extra {
		f.share.usage.accessExtra(b.slot, b.tier, ix.h.Now())
	} else {
		f.share.usage.access(b.slot, b.place(ref), cold, ix.h.Now())
	}
}

// accessExtra makes an extra copy the most recently used one.
func (u *usage) accessExtra(slot slots.Slot, tierIndex int, at time.Time) {
	u.remove(slot)
	u.insert(u.directory(directoryKey{role: holdsExtraCopies}), slot, tierIndex, at.Sub(u.epoch))
}

// excessExtra returns the least recently used extra copy of a share in which they exceed
// maxExtraShare, if any. The caller must hold mu.
func (ix *memIndex) excessExtra(shares []*share, tierIndex int) (dfs.BlockID, bool) {
	for _, sh := range shares {
		if sh.extraBytes <= sh.used()/maxExtraShare {
			continue
		}
		if key, ok := sh.usage.first(tierIndex, extraCopies, ix.evictable); ok {
			return key, true
		}
	}
	return dfs.BlockID{}, false
}

// markRecordsStale has the evictor save b.extra. The caller must hold mu.
func (ix *memIndex) markRecordsStale(f *file, b *block) {
	b.staleRecords = true
	ix.markHeaderStale(f)
}

// rewriteStaleRecords saves which blocks of f are extra copies.
func (m *spaceManager) rewriteStaleRecords(f *file) {
	ix := m.index

	// The unlock is not deferred, because a panic or a simulated crash may unwind the I/O below.
	ix.mu.Lock()
	for _, index := range f.indexes() {
		b := f.blocks.get(index)
		if b == nil || !b.staleRecords || !f.persisted || m.tiers[b.tier].Accepting() != nil {
			continue
		}
		if f.busy[index] != nil {
			ix.markHeaderStale(f)
			continue
		}

		b.staleRecords = false
		b.refs++
		g := f.geometry
		pages := b.pageList()
		extra := b.extra
		ix.mu.Unlock()

		m.disk.writeRecordFlags(blockHandle{f, b}, g, pages, extra)
		m.disk.releaseBlock(f, b)
		ix.mu.Lock()
	}
	ix.mu.Unlock()
}

// writeRecordFlags updates the records of some pages. After a failure, a restart may undo the
// change. The caller must hold a reference to the block.
func (d *diskIO) writeRecordFlags(x blockHandle, g geometry, pages []int, extra bool) {
	pair, err := d.acquirePair(d.ctx, x.file, x.block.tier)
	if err != nil {
		return
	}
	defer d.releasePair(pair)
	defer d.watch(pair.tier).end()

	flags := []byte{recordFlags(extra)}
	for _, page := range pages {
		if _, err := pair.meta.WriteAt(flags, g.recordOffset(x.block.index, page)+recordFlagsOffset); err != nil {
			_ = d.diskError(pair.tier, err, "mark block", d.pairPath(pair.tier, x.file.id)+metaSuffix)
			return
		}
	}
}
