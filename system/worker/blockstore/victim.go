package blockstore

import (
	"fmt"
	"maps"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// hotFor is how long after its last reread a hot block does not count as idle. It is long because
// clients and their kernels serve many reads of hot files without the worker.
const hotFor = time.Hour

// AddReadVolume records that a client has read a range of a file, by which the store finds the
// blocks that are read repeatedly. It ignores blocks that are not cached.
func (s *Store) AddReadVolume(ref *Ref, offset, length int64) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if p, ok := s.index.packedFor(ref); ok {
		s.index.addPackedVolume(&p, offset, length)
		return
	}

	f, ok := s.index.files.get(ref.File)
	if !ok {
		return
	}

	for end := min(offset+length, f.geometry.length); offset < end; {
		index, _ := f.geometry.locate(offset)
		from, to := f.geometry.blockSpan(index)
		if b := f.blocks.get(index); b != nil && b.read.Add(min(to, end)-offset, min(b.dataBytes(), to-from)) {
			s.index.reread(f, b)
		}
		offset = to
	}
}

// reread tells a block's policy that the block was read again. The caller must hold mu.
func (ix *memIndex) reread(f *file, b *block) {
	b.rereadAt = ix.h.Now().Sub(f.share.usage.epoch)
	ix.resizePolicy(f.share, b.tier)
	f.share.policies[b.tier].Reread(b.id(f))
}

// resizePolicy tells a share's policy how much it can expect to hold: what the share has, is
// guaranteed or could take from the free space, less what it cannot evict. The caller must hold mu.
func (ix *memIndex) resizePolicy(sh *share, tierIndex int) {
	t := ix.tiers[tierIndex]
	low, _ := t.Watermarks()
	bytes := max(sh.used()+max(low-t.Used(), 0), ix.bytesOf(sh.guaranteed))
	if sh.max > 0 {
		bytes = min(bytes, ix.bytesOf(sh.max))
	}
	sh.policies[tierIndex].SetCapacity(min(max(bytes-sh.held(), 0), low))
}

// victim removes the next block to evict from a tier and returns it, if any. This is the rule of
// eviction, which docs/reference/caching.md repeats for users.
//
// Pins and shares constrain it. A block that is pinned, unpersisted or being read is not evictable.
// The caller passes the shares that may lose a block, the one furthest above its guarantee first.
// Their blocks leave in this order:
//
//  1. Expendable blocks: idle ones, and then extra copies beyond an eighth of their share.
//  2. Blocks in use, as the policy chooses. A plan moves blocks within the policy's order.
//  3. Blocks that await a reader: those that were fetched ahead, and the other extra copies.
//
// Unless the need is urgent, it spares what awaits a reader. The caller must hold mu.
func (ix *memIndex) victim(shares []*share, tierIndex int, urgent bool) (dfs.BlockID, bool) {
	if key, ok := ix.expendableVictim(shares, tierIndex); ok {
		return key, true
	}

	for _, sh := range shares {
		if sh.bytes[classEvictable] == 0 {
			continue
		}
		if key, ok := ix.policyVictim(sh, tierIndex, urgent); ok {
			return ix.chosen(key, ix.evictable), true
		}
		if !urgent {
			continue
		}

		for _, awaiting := range []queueKind{unreadBlocks, extraCopies} {
			if key, ok := sh.usage.first(tierIndex, awaiting, ix.evictable); ok {
				return key, true
			}
		}
	}
	return dfs.BlockID{}, false
}

// expendableVictim returns an idle block of the shares or else an excess extra copy, if any. A
// policy other than epoch keeps its idle blocks, unless an extra copy would have to leave instead.
// The caller must hold mu.
func (ix *memIndex) expendableVictim(shares []*share, tierIndex int) (dfs.BlockID, bool) {
	extra, hasExcess := ix.excessExtra(shares, tierIndex)
	if key, ok := ix.idleVictim(shares, tierIndex, ix.idleFirst || hasExcess); ok {
		return key, true
	}
	return extra, hasExcess
}

// pinnedVictim is like victim, but may return a pinned block. The caller must hold mu.
func (ix *memIndex) pinnedVictim(shares []*share, tierIndex int) (dfs.BlockID, bool) {
	droppable := func(key dfs.BlockID) bool {
		if _, ok := ix.findPacked(key.File); ok {
			return true
		}
		f, ok := ix.files.get(key.File)
		return ok && f.droppable(key.Index)
	}

	for _, sh := range shares {
		if sh.bytes[classPinned] == 0 {
			continue
		}
		if key, ok := sh.usage.first(tierIndex, unreadBlocks, droppable); ok {
			return key, true
		}
		if key, ok := sh.policies[tierIndex].Evict(droppable); ok {
			return ix.chosen(key, droppable), true
		}
		if key, ok := sh.usage.first(tierIndex, pinnedFiles, droppable); ok {
			return key, true
		}
	}
	return dfs.BlockID{}, false
}

// chosen returns the key that a policy has chosen. It panics if the choice was not allowed.
func (ix *memIndex) chosen(key dfs.BlockID, allowed func(dfs.BlockID) bool) dfs.BlockID {
	if !allowed(key) {
		ix.mu.Unlock()
		panic(fmt.Sprintf("the eviction policy %q chose the block %v, which is not cached or not evictable",
			ix.config.Policy, key))
	}
	return key
}

// blockOf returns a block that is cached in a backing file. The caller must hold mu.
func (ix *memIndex) blockOf(key dfs.BlockID) (*file, *block) {
	f, _ := ix.files.get(key.File)
	return f, f.blocks.get(key.Index)
}

// usedBy returns the space of a cached block or packed file. The caller must hold mu.
func (ix *memIndex) usedBy(key dfs.BlockID) int64 {
	if p, ok := ix.findPacked(key.File); ok {
		return p.used()
	}
	_, b := ix.blockOf(key)
	return b.used
}

// sinceReread returns the time since a cached block or packed file was last reread. The caller must
// hold mu.
func (ix *memIndex) sinceReread(key dfs.BlockID, now time.Time) time.Duration {
	if p, ok := ix.findPacked(key.File); ok {
		return time.Duration(uint8(now.Sub(ix.shares.opened)/rereadUnit)-p.rereadAt) * rereadUnit
	}
	f, b := ix.blockOf(key)
	return now.Sub(f.share.usage.epoch) - b.rereadAt
}

// idleVictim removes an idle block of one of the shares from its policy and returns it, if any. It
// prefers extra copies and unread blocks, and takes others only if includeRead is set. The caller
// must hold mu.
func (ix *memIndex) idleVictim(shares []*share, tierIndex int, includeRead bool) (dfs.BlockID, bool) {
	now := ix.h.Now()
	for _, sh := range shares {
		if key, ok := sh.usage.idle(tierIndex, extraCopies, now, ix.evictable); ok {
			return key, true
		}
	}

	for _, sh := range shares {
		mayEvict := func(key dfs.BlockID) bool {
			if !ix.evictable(key) || ix.future.isPlanned(key) {
				return false
			}
			return ix.sinceReread(key, now) > hotFor || !sh.policies[tierIndex].Spare(key)
		}

		ix.resizePolicy(sh, tierIndex)
		key, ok := sh.usage.idle(tierIndex, unreadBlocks, now, mayEvict)
		if !ok && includeRead {
			key, ok = sh.usage.idle(tierIndex, readBlocks, now, mayEvict)
		}

		if ok {
			sh.policies[tierIndex].Remove(key)
			return key, true
		}
	}
	return dfs.BlockID{}, false
}

// policyVictim asks a share's policy for a victim, if possible one that is not being read ahead.
// Readahead does not displace hot blocks, though. While there is a plan, only an urgent need takes
// more than its finished blocks, of which it will soon have more. The caller must hold mu.
func (ix *memIndex) policyVictim(sh *share, tierIndex int, urgent bool) (dfs.BlockID, bool) {
	policy := sh.policies[tierIndex]
	if len(ix.future.planned) > 0 && !urgent {
		return policy.EvictFinished(ix.evictable)
	}

	protected, now := ix.future.readahead, ix.h.Now()
	maps.DeleteFunc(protected, func(_ dfs.FileVersion, p protectedBlocks) bool { return now.After(p.until) })

	if len(protected) > 0 {
		if key, ok := policy.Evict(func(key dfs.BlockID) bool {
			return ix.evictable(key) && !ix.awaitsReader(key) && !policy.Hot(key)
		}); ok {
			return key, true
		}
	}
	return policy.Evict(ix.evictable)
}

// awaitsReader reports whether a cached block is being read ahead and has not been read in full. A
// fast scan would otherwise protect the whole cache against new files. The caller must hold mu.
func (ix *memIndex) awaitsReader(key dfs.BlockID) bool {
	p, ok := ix.future.readahead[key.File]
	if !ok || key.Index < p.first || key.Index > p.last {
		return false
	}

	if small, ok := ix.findPacked(key.File); ok {
		return small.read < wholeFile
	}

	f, b := ix.blockOf(key)
	from, to := f.geometry.blockSpan(key.Index)
	return int64(b.read) < to-from
}
