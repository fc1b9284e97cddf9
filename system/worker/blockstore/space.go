package blockstore

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/worker/tier"
)

// spaceManager reserves space on the tiers, evicts blocks and moves them between tiers.
type spaceManager struct {
	h        host.Host
	config   *Config
	tiers    []*tier.Tier
	ctx      context.Context // canceled when the store closes
	counters *Counters
	index    *memIndex
	disk     *diskIO

	wakeEvictor *host.Queue[struct{}]

	// The following fields are guarded by index.mu.
	bytesWanted          []int64    // bytes that writers are waiting for, by tier
	nextPass             host.Event // set after the evictor's next pass; nil unless awaited
	demoteLimiter        moveLimiter
	promoteLimiter       moveLimiter
	passthroughRefreshed time.Time // by evictIdle
	passthroughTrimmed   time.Time // by refreshAllPassthrough
}

// reserve reserves bytes on b's tier or, if b is nil, on the fastest tier with space. If that
// fails, it returns the tier on which the caller should wait for space: b's tier, or the fastest
// writable tier if b is nil. It wakes the evictor when a reservation exceeds the high watermark.
// The caller must hold mu.
func (m *spaceManager) reserve(b *block, bytes int64) (tierIndex int, ok bool) {
	first, last := 0, len(m.tiers)-1
	if b != nil {
		first, last = b.tier, b.tier
	}
	return m.firstTier(first, last, func(i int) bool { return m.tiers[i].Reserve(bytes) })
}

// firstTier is like reserve, but calls try for each of the tiers from first to last.
func (m *spaceManager) firstTier(first, last int, try func(tierIndex int) bool) (tierIndex int, ok bool) {
	waitFor := first
	for i := first; i <= last; i++ {
		if try(i) {
			m.wakeIfOverHigh(i)
			return i, true
		}
		if m.worthWaitingFor(i) && !m.worthWaitingFor(waitFor) {
			waitFor = i
		}
	}
	return waitFor, false
}

// worthWaitingFor reports whether a tier accepts data, and its disk has left it room for a page.
func (m *spaceManager) worthWaitingFor(tierIndex int) bool {
	t := m.tiers[tierIndex]
	return t.Accepting() == nil && t.Usable() >= pageUsage(dfs.PageSizeBytes)
}

// spillTarget returns the next slower tier that can take bytes, or -1. If none can, it gives the
// evictor FillWait to free them on each, because a block may need more than the watermarks leave.
func (m *spaceManager) spillTarget(ctx context.Context, from int, bytes int64) int {
	fits := func(t *tier.Tier) bool { return t.Accepting() == nil && t.Used()+bytes <= t.Usable() }
	if i := slices.IndexFunc(m.tiers[from+1:], fits); i >= 0 {
		return from + 1 + i
	}

	for to := from + 1; to < len(m.tiers); to++ {
		deadline := m.h.Now().Add(m.config.FillWait)
		for !fits(m.tiers[to]) {
			left := min(deadline.Sub(m.h.Now()), m.config.FillWait)
			if left <= 0 || !m.waitForSpace(ctx, to, bytes, left) {
				break
			}
		}

		if fits(m.tiers[to]) {
			return to
		}
	}
	return -1
}

func (m *spaceManager) wakeIfOverHigh(tierIndex int) {
	if m.tiers[tierIndex].OverHigh() {
		m.wakeEvictor.TrySend(struct{}{})
	}
}

// waitForSpace asks the evictor to free the given number of bytes on a tier, and waits at most
// limit for space to be freed. It returns true if the caller should retry its reservation. The
// retry may still fail, because waiters are not served in order. waitForSpace returns false
// immediately if the tier is too small or not writable.
//
// No wakeup is missed. A goroutine that frees space releases it first, and then calls clearBusy,
// which sets the event spaceFreed and replaces it under mu. waitForSpace checks the free space and
// reads spaceFreed in one critical section. So it either sees the released space or waits on the
// event that is about to be set.
func (m *spaceManager) waitForSpace(ctx context.Context, tierIndex int, bytes int64, limit time.Duration) bool {
	t := m.tiers[tierIndex]
	if t.Accepting() != nil || bytes > t.Usable() {
		return false
	}

	m.index.mu.Lock()
	if t.Used()+bytes <= t.Usable() {
		m.index.mu.Unlock()
		return ctx.Err() == nil
	}

	freed := m.index.spaceFreed
	m.bytesWanted[tierIndex] += bytes
	m.index.mu.Unlock()

	m.wakeEvictor.TrySend(struct{}{})
	waitCtx, cancel := m.h.WithTimeout(ctx, limit)
	defer cancel()

	err := freed.Wait(waitCtx)
	m.index.mu.Lock()
	m.bytesWanted[tierIndex] -= bytes
	m.index.mu.Unlock()
	return err == nil
}

// awaitEviction wakes the evictor, and waits up to evictInterval until it has done what it can.
func (m *spaceManager) awaitEviction(ctx context.Context) {
	m.index.mu.Lock()
	if m.nextPass == nil {
		m.nextPass = m.h.NewEvent()
	}
	done := m.nextPass
	m.index.mu.Unlock()

	m.wakeEvictor.TrySend(struct{}{})
	ctx, cancel := m.h.WithTimeout(ctx, evictInterval)
	defer cancel()
	_ = done.Wait(ctx) // The caller finds out whether there is space.
}

// followDisks adapts the tiers' capacities to their disks, and reports whether to repeat that soon.
func (m *spaceManager) followDisks() (again bool) {
	for _, t := range m.tiers {
		if t.FollowDisk() {
			again = true
		}
	}
	return again
}

var probeEvicted = host.NewProbe("a block is evicted")

// The evictor polls every evictInterval while a tier is above its low watermark, because blocks
// become evictable when readers release them, and while it follows a disk's free space. Otherwise
// it polls rarely and relies on being woken.
const (
	evictInterval     = time.Second
	idleEvictInterval = 30 * time.Second
)

// evictLoop keeps every tier below its high watermark and frees space for waiting writers, until
// the store is closed. Only one goroutine runs evictLoop, so space is never freed twice for the
// same waiting writer.
func (m *spaceManager) evictLoop() {
	pause := evictInterval
	for m.ctx.Err() == nil {
		ctx, cancel := m.h.WithTimeout(m.ctx, pause)
		_, _ = m.wakeEvictor.Recv(ctx)
		cancel()

		m.index.mu.Lock()
		pass := m.nextPass
		m.nextPass = nil
		m.index.mu.Unlock()

		following := m.followDisks()
		m.reassignFiles()
		m.rewriteStaleHeaders()
		m.packQueued()
		pause = idleEvictInterval
		if !m.trimShares() || following {
			pause = evictInterval
		}

		for i, t := range m.tiers {
			m.evictTier(i)
			if sparse := m.compactIdle(i); sparse || t.OverLow() {
				pause = evictInterval
			}
		}

		if pass != nil {
			pass.Set()
		}
	}
}

// evictTier frees space while a tier is above its high watermark, or lacks what waiting writers
// need. It evicts until the live data is at the low watermark, and then compacts segments. It
// evicts what a plan or a prefetch still needs only if no segment is worth compacting.
func (m *spaceManager) evictTier(tierIndex int) {
	t := m.tiers[tierIndex]
	begun := t.OverHigh()
	refreshed := false
	servedAt := m.h.Now() // when no writer lacked space

	for m.ctx.Err() == nil && t.Accepting() == nil {
		low, high := t.Watermarks()
		m.index.mu.Lock()
		needed := t.Usable() - m.bytesWanted[tierIndex]
		limit := min(high, needed)
		if m.index.packed.loading { // The policies know only some of the files.
			limit, begun = needed, false
		}
		used := t.Used()
		live := m.index.liveBytes(tierIndex)
		m.index.mu.Unlock()

		full := used > limit
		excess := live > limit || (begun && live > low)
		if !full && !excess {
			return
		}
		if !refreshed {
			refreshed = true
			m.disk.refreshPassthrough(tierIndex)
		}

		if now := m.h.Now(); used <= needed {
			servedAt = now
		} else if now.Sub(servedAt) > m.config.WriteWait/writeWaitDivisor {
			servedAt = now
			m.evictSegment(tierIndex)
		}

		if excess && m.evictOne(tierIndex, false) {
			continue
		}
		if !full || !m.reclaimUrgently(tierIndex) {
			return // Everything is pinned, unpersisted or in use; writers will time out.
		}
	}
}

// reclaimUrgently compacts a segment of a full tier or else evicts a block, and reports whether
// the evictor should go on.
func (m *spaceManager) reclaimUrgently(tierIndex int) bool {
	m.index.mu.Lock()
	last := m.index.packed.tiers[tierIndex].compacted
	inUse := last != nil && (last.live == 0 || last.awaitsWrites) && last.reserved > 0
	freed := m.index.spaceFreed
	m.index.mu.Unlock()

	// While operations on that segment last, there may be no space for another compaction.
	// Evicting meanwhile would empty the cache without freeing anything.
	if inUse {
		ctx, cancel := m.h.WithTimeout(m.ctx, evictInterval)
		defer cancel()
		return freed.Wait(ctx) == nil
	}

	return m.compactSparsest(tierIndex, deadWhenFull, m.index.withinBudget) ||
		m.evictOne(tierIndex, true) ||
		m.compactSparsest(tierIndex, deadLastResort, func(seg *segment) bool {
			return m.bytesWanted[tierIndex] > 0 || seg.deadFraction() >= deadWhenFull
		})
}

// evictOne evicts the next victim of a tier. It returns false if there is none. See victim for the
// meaning of urgent.
func (m *spaceManager) evictOne(tierIndex int, urgent bool) bool {
	m.index.mu.Lock()
	if key, ok := m.index.victim(m.index.overGuarantee(), tierIndex, urgent); ok {
		m.evictAndUnlock(key, true)
		return true
	}

	// New data goes to a slower tier while that has room, so no pinned file needs to leave for it.
	hasRoom := func(t *tier.Tier) bool { return t.Accepting() == nil && t.BelowHigh(0) }
	if urgent && !slices.ContainsFunc(m.tiers[tierIndex+1:], hasRoom) && m.index.overcommitted((*share).held) {
		if key, ok := m.index.pinnedVictim(m.index.heldOverGuarantee(), tierIndex); ok {
			m.dropAndUnlock(key)
			return true
		}
	}

	// A guarantee is not for a particular tier.
	if len(m.index.shares.all) > 1 && tierIndex < len(m.tiers)-1 {
		if key, ok := m.index.victim(m.index.shares.all, tierIndex, urgent); ok {
			return m.evictAndUnlock(key, false)
		}
	}

	m.index.mu.Unlock()
	return false
}

// evictAndUnlock evicts an evictable block that is no longer in its policy, and reports whether it
// did. The block is moved to a slower tier if that tier has space and the rate limit allows it.
// Otherwise it is dropped if mayDrop is set. The caller must hold mu, which evictAndUnlock
// releases.
func (m *spaceManager) evictAndUnlock(key dfs.BlockID, mayDrop bool) bool {
	if p, ok := m.index.findPacked(key.File); ok {
		return m.evictPackedAndUnlock(p, mayDrop)
	}

	f, b := m.index.blockOf(key)
	if below := m.demotionTarget(b.tier, b.used); below >= 0 {
		f.markBusy(b.index, &busyMarker{done: m.h.NewEvent()})
		m.index.mu.Unlock()
		if m.move(blockHandle{f, b}, below) {
			m.counters.DemotedBlocks.Add(1)
			return true
		}
		m.index.mu.Lock()
	} else if !mayDrop {
		m.index.charge(f, b, b.used)
	}

	// The block may have been freed, referenced or pinned during a failed move.
	if !mayDrop || f.blocks.get(key.Index) != b || !m.index.evictable(key) {
		m.index.mu.Unlock()
		return false
	}

	m.dropAndUnlock(key)
	return true
}

// dropAndUnlock removes a droppable block from the cache. The caller must hold mu, which
// dropAndUnlock releases.
func (m *spaceManager) dropAndUnlock(key dfs.BlockID) {
	probeEvicted.Reached(m.h)
	m.counters.EvictedBlocks.Add(1)
	m.counters.EvictedBytes.Add(m.index.usedBy(key))

	if p, ok := m.index.findPacked(key.File); ok {
		m.index.removePacked(&p)
		m.index.mu.Unlock()
		m.disk.flushTier(p.seg.tier)
		return
	}

	f, b := m.index.blockOf(key)
	m.index.dropBlock(f, b)
	m.index.mu.Unlock()

	m.disk.reclaimBlock(f, b)
}

// demotionTarget returns the next slower tier that can take bytes without evicting, and charges
// them to the rate limit. It returns -1 if there is none or the limit is reached. The caller must
// hold mu.
func (m *spaceManager) demotionTarget(tierIndex int, bytes int64) int {
	if !m.demoteLimiter.allows(m.h.Now(), m.config.DemoteBytesPerSecond, bytes) {
		return -1
	}
	for i := tierIndex + 1; i < len(m.tiers); i++ {
		if m.tiers[i].BelowHigh(bytes) {
			m.demoteLimiter.spent += bytes
			return i
		}
	}
	return -1
}

// move copies a block to another tier, frees the source and reports whether it succeeded. The
// caller must have marked the block busy and removed it from its eviction policy; move undoes both.
//
// It writes the target, then updates the index, and then erases the source. If a crash leaves both
// copies, recovery keeps the one on the faster tier, whose pages are either intact or fail
// verification.
func (m *spaceManager) move(x blockHandle, target int) bool {
	f, b := x.file, x.block
	from := b.tier
	moved := false
	if m.tiers[target].Reserve(b.used) {
		m.index.mu.Lock()
		m.index.pairFor(f, target).refs++
		m.index.mu.Unlock()
		moved = m.disk.copyBlock(m.ctx, x, target, true) == nil
		if !moved {
			m.disk.freeBlockSpace(f, b, target)
		}
	}

	m.index.mu.Lock()
	dead := b.dead // The block was freed, or its tier failed.
	if moved && !dead {
		b.tier = target
		f.share.usage.moved(b.slot, target)
	}

	if !dead {
		m.index.charge(f, b, b.used)
		f.share.policies[b.tier].Touch(b.id(f))
		if b.tier < from {
			m.index.reread(f, b)
		}
	}
	m.index.mu.Unlock()

	if dead && moved {
		m.disk.freeBlockSpace(f, b, target)
	}
	if dead || moved {
		m.disk.freeBlockSpace(f, b, from)
	}

	m.finishMove(x, dead)
	return moved && !dead
}

// finishMove clears the busy marker at the end of a move. reclaimed reports whether move has
// already freed the block's space. If not, and the block has since been removed from the index,
// finishMove frees the space: Free and failTier leave that to the goroutine that marked the block
// busy.
func (m *spaceManager) finishMove(x blockHandle, reclaimed bool) {
	m.index.mu.Lock()
	late := x.block.dead && !reclaimed
	if !late {
		end := m.index.clearBusyLocked(x.file, x.block.index)
		m.index.mu.Unlock()
		end()
		return
	}
	m.index.mu.Unlock()
	m.disk.reclaimBlock(x.file, x.block)
}

// A block's hotness counts how many times the whole block has been read recently, so the threshold
// is the same for small and large blocks. A block is promoted after three full reads, by which time
// the reads have cost the slow tier more than a move would. Hotness halves every minute, so a
// single scan, or one pass per minute, never reaches the threshold.
const (
	fullReadHotness = 1024 // hotness added by reading the whole block once
	hotReads        = 3
	hotThreshold    = hotReads * fullReadHotness
)

// readWeight returns the hotness that a read adds to data of the given size, rounded up.
func readWeight(bytes, size, fullRead int64) int64 {
	return (min(diskUsage(bytes), size)*fullRead + size - 1) / size
}

// addHotness halves the block's hotness for each minute boundary since the last read, adds this
// read, and reports whether the block is hot. The minute counter wraps to save memory, which at
// worst promotes a block slightly early. The caller must hold mu.
func (b *block) addHotness(now time.Time, bytes int64) (hot bool) {
	minute := uint8(now.Unix() / 60)
	hotness := int64(b.hotness>>(minute-b.minute)) + readWeight(bytes, max(b.dataBytes(), 1), fullReadHotness)
	b.hotness, b.minute = uint16(min(hotness, hotThreshold)), minute
	return hotness >= hotThreshold
}

// movable reports whether a cached block is persisted and not in use. The caller must hold mu.
func (x blockHandle) movable() bool {
	f, b := x.file, x.block
	return b.refs == 0 && f.pairs[b.tier].passthroughGrants == 0 && f.persisted && f.busy[b.index] == nil
}

// mayPromote reports whether a block returned by slowTierBlock can be moved now within the rate
// limit. The caller must hold mu.
func (m *spaceManager) mayPromote(x blockHandle) bool {
	if x.block == nil || !x.movable() || m.tiers[0].Writable() != nil {
		return false
	}
	return m.promoteLimiter.allows(m.h.Now(), m.config.PromoteBytesPerSecond, x.block.dataBytes())
}

// promote implements Store.Promote. Attempts that find no space also count against the rate limit,
// which bounds the cost when more data is hot than fits on the fastest tier.
func (m *spaceManager) promote(ref *Ref, offset int64) bool {
	m.index.mu.Lock()
	x := m.index.slowTierBlock(ref, offset)
	if m.mayPromote(x) && !m.tiers[0].BelowHigh(x.block.used) {
		// Wait for space on the fastest tier before marking the block busy, so that readers of the
		// block are not blocked during the wait.
		bytes := x.block.used
		m.index.mu.Unlock()
		m.waitForSpace(m.ctx, 0, bytes, m.config.FillWait)
		m.index.mu.Lock()
		x = m.index.slowTierBlock(ref, offset)
	}

	if !m.mayPromote(x) {
		m.index.mu.Unlock()
		return false
	}

	f, b := x.file, x.block
	m.promoteLimiter.spent += b.dataBytes()
	b.hotness = 0 // The block must become hot again before another attempt.
	f.markBusy(b.index, &busyMarker{done: m.h.NewEvent()})
	f.share.policies[b.tier].Remove(b.id(f))
	m.index.mu.Unlock()

	if !m.move(x, 0) {
		return false
	}

	m.counters.PromotedBlocks.Add(1)
	return true
}

// moveLimiter limits the bytes moved between tiers per second, with a burst of one second. Demotion
// and promotion have separate limiters, so that promotions cannot use up the allowance needed to
// demote the blocks that they displace. A moveLimiter is guarded by the index's mu.
type moveLimiter struct {
	at    time.Time
	spent int64
}

// allows reports whether moving bytes now stays within the rate limit; if so, the caller adds bytes
// to m.spent. A block larger than one second's allowance is admitted when m.spent is 0, and the
// excess is charged to the following seconds.
func (m *moveLimiter) allows(now time.Time, bytesPerSecond, bytes int64) bool {
	if bytesPerSecond <= 0 {
		return false
	}
	if elapsed := now.Sub(m.at); elapsed < 0 { // The clock was set back.
		*m = moveLimiter{at: now}
	} else if elapsed >= time.Second {
		*m = moveLimiter{at: now, spent: int64(max(float64(m.spent)-elapsed.Seconds()*float64(bytesPerSecond), 0))}
	}
	return m.spent == 0 || m.spent+bytes <= bytesPerSecond
}
