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

// victim removes the next block to evict from a tier's policies and returns it, if any. It
// considers the given shares in order, and prefers:
//
//  1. extra copies that are not in demand, or exceed maxExtraShare
//  2. idle unread blocks and, with the epoch policy or while there is a plan, other idle blocks
//  3. blocks that a plan has finished with
//  4. while extra copies exceed minExtraShare, all idle blocks and then those copies
//  5. the choice of the policy
//  6. unread blocks, and then extra copies in demand
//
// Unless the need is urgent, it spares the sixth kind and, while there is a plan, the fifth: the
// plan will soon have finished with more blocks. The caller must hold mu.
func (ix *memIndex) victim(shares []*share, tierIndex int, urgent bool) (dfs.BlockID, bool) {
	if key, ok := ix.excessExtra(shares, tierIndex, maxExtraShare); ok {
		return key, true
	}

	planning := len(ix.future.planned) > 0
	if key, ok := ix.idleVictim(shares, tierIndex, ix.idleFirst || planning); ok {
		return key, true
	}

	for _, sh := range shares {
		if key, ok := sh.policies[tierIndex].EvictNeededFrom(finishedFrom, ix.evictable); ok {
			return ix.chosen(key, ix.evictable), true
		}
	}

	if extra, ok := ix.excessExtra(shares, tierIndex, minExtraShare); ok {
		if key, ok := ix.idleVictim(shares, tierIndex, true); ok {
			return key, true
		}
		return extra, true
	}

	if planning && !urgent {
		return dfs.BlockID{}, false
	}

	for _, sh := range shares {
		if sh.bytes[classEvictable] == 0 {
			continue
		}
		if key, ok := ix.policyVictim(sh, tierIndex); ok {
			return ix.chosen(key, ix.evictable), true
		}
		if !urgent {
			continue
		}
		if key, ok := sh.usage.first(tierIndex, unreadBlocks, ix.evictable); ok {
			return key, true
		}
		if key, ok := ix.oldestExtra(sh, tierIndex); ok {
			return key, true
		}
	}
	return dfs.BlockID{}, false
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
// prefers unread blocks, and takes others only if includeRead is set. The caller must hold mu.
func (ix *memIndex) idleVictim(shares []*share, tierIndex int, includeRead bool) (dfs.BlockID, bool) {
	now := ix.h.Now()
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
// Readahead does not displace hot blocks, though. The caller must hold mu.
func (ix *memIndex) policyVictim(sh *share, tierIndex int) (dfs.BlockID, bool) {
	policy := sh.policies[tierIndex]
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
