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

	f, ok := s.index.files.get(ref.File)
	if !ok {
		return
	}

	for end := min(offset+length, f.geometry.length); offset < end; {
		index, _ := f.geometry.locate(offset)
		from, to := f.geometry.blockSpan(index)
		if b := f.blocks.get(index); b != nil && b.read.Add(min(to, end)-offset, min(b.used, to-from)) {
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

// victim removes the next block to evict from a tier's policies and returns it, or returns nil. It
// considers the given shares in order, and prefers:
//
//  1. idle unread blocks and, with the epoch policy or while there is a plan, other idle blocks
//  2. blocks that a plan has finished with
//  3. the choice of the policy, and then unread blocks
//
// Unless the need is urgent, it spares unread blocks and, while there is a plan, all blocks of the
// third kind: the plan will soon have finished with more blocks. The caller must hold mu.
func (ix *memIndex) victim(shares []*share, tierIndex int, urgent bool) *block {
	planning := len(ix.future.planned) > 0
	if b := ix.idleVictim(shares, tierIndex, ix.idleFirst || planning); b != nil {
		return b
	}

	for _, sh := range shares {
		if key, ok := sh.policies[tierIndex].EvictNeededFrom(finishedFrom, ix.evictable); ok {
			return ix.chosen(key, ix.evictable)
		}
	}

	if planning && !urgent {
		return nil
	}

	for _, sh := range shares {
		if sh.bytes[classEvictable] == 0 {
			continue
		}
		if key, ok := ix.policyVictim(sh, tierIndex); ok {
			return ix.chosen(key, ix.evictable)
		}
		if !urgent {
			continue
		}
		if b := sh.usage.anyUnread(tierIndex, ix.evictable); b != nil {
			return b
		}
	}
	return nil
}

// pinnedVictim is like victim, but may return a pinned block. The caller must hold mu.
func (ix *memIndex) pinnedVictim(shares []*share, tierIndex int) *block {
	droppable := func(key dfs.BlockID) bool {
		f, ok := ix.files.get(key.File)
		return ok && f.droppable(key.Index)
	}

	for _, sh := range shares {
		if sh.bytes[classPinned] == 0 {
			continue
		}
		if b := sh.usage.anyUnread(tierIndex, droppable); b != nil {
			return b
		}
		if key, ok := sh.policies[tierIndex].Evict(droppable); ok {
			return ix.chosen(key, droppable)
		}
	}
	return nil
}

// chosen returns the block that a policy has chosen. It panics if the choice was not allowed.
func (ix *memIndex) chosen(key dfs.BlockID, allowed func(dfs.BlockID) bool) *block {
	if !allowed(key) {
		ix.mu.Unlock()
		panic(fmt.Sprintf("the eviction policy %q chose the block %v, which is not cached or not evictable",
			ix.config.Policy, key))
	}

	f, _ := ix.files.get(key.File)
	b := f.blocks.get(key.Index)
	b.usage.file = f // A block without pages is not tracked.
	return b
}

// idleVictim removes an idle block of one of the shares from its policy and returns it, or returns
// nil. It prefers unread blocks, and takes others only if includeRead is set. The caller must hold
// mu.
func (ix *memIndex) idleVictim(shares []*share, tierIndex int, includeRead bool) *block {
	now := ix.h.Now()
	mayEvict := func(key dfs.BlockID) bool {
		if !ix.evictable(key) || ix.future.isPlanned(key) {
			return false
		}
		f, _ := ix.files.get(key.File)
		sinceReread := now.Sub(f.share.usage.epoch) - f.blocks.get(key.Index).rereadAt
		return sinceReread > hotFor || !f.share.policies[tierIndex].Spare(key)
	}

	for _, sh := range shares {
		ix.resizePolicy(sh, tierIndex)
		b := sh.usage.idle(tierIndex, true, now, mayEvict)
		if b == nil && includeRead {
			b = sh.usage.idle(tierIndex, false, now, mayEvict)
		}

		if b != nil {
			sh.policies[tierIndex].Remove(b.id(b.usage.file))
			return b
		}
	}
	return nil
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

	f, _ := ix.files.get(key.File)
	from, to := f.geometry.blockSpan(key.Index)
	return int64(f.blocks.get(key.Index).read) < to-from
}
