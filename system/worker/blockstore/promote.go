package blockstore

import "time"

// Hotness is measured in fractions of the block read, so that small and large blocks alike are
// promoted once reads have cost the slow tier more than the move would. A single scan, or one pass
// per minute, never reaches the threshold.
const (
	fullReadHotness = 1024 // hotness added by reading the whole block once
	hotThreshold    = 3 * fullReadHotness
)

// RecordRead records a read of bytes from the block at offset, and reports whether the caller
// should call Promote. A hot block that cannot be moved now stays hot, so a later read triggers the
// promotion. Hotness is not persisted.
func (s *Store) RecordRead(ref *Ref, offset, bytes int64) (hot bool) {
	if len(s.tiers) == 1 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.slowTierBlock(ref, offset)
	return x.block != nil && x.block.recordRead(s.h.Now(), bytes) && s.mayPromote(x)
}

// recordRead halves the block's hotness for each minute boundary since the last read, adds this
// read, and reports whether the block is hot. The minute counter wraps to save memory, which at
// worst promotes a block slightly early. The caller must hold mu.
func (b *block) recordRead(now time.Time, bytes int64) (hot bool) {
	minute := uint8(now.Unix() / 60)
	size := max(b.used, 1)
	hotness := int64(b.hotness>>(minute-b.minute)) + (min(diskUsage(bytes), size)*fullReadHotness+size-1)/size
	b.hotness, b.minute = uint16(min(hotness, hotThreshold)), minute
	return hotness >= hotThreshold
}

// slowTierBlock returns the block at offset if it is cached on a tier other than the fastest. The
// caller must hold mu.
func (s *Store) slowTierBlock(ref *Ref, offset int64) blockHandle {
	index, _ := ref.geometry().locate(offset)
	if f, ok := s.files.get(ref.File); ok && f.geometry.blockSize == ref.BlockSize {
		if b := f.blocks.get(index); b != nil && b.tier > 0 {
			return blockHandle{f, b}
		}
	}
	return blockHandle{}
}

// mayPromote reports whether a block returned by slowTierBlock can be moved now within the rate
// limit. The caller must hold mu.
func (s *Store) mayPromote(x blockHandle) bool {
	f, b := x.file, x.block
	if b == nil || b.refs > 0 || f.pairs[b.tier].passthroughGrants > 0 || !f.persisted || f.busy[b.index] != nil || s.tiers[0].Writable() != nil {
		return false
	}
	return s.promoteLimiter.allows(s.h.Now(), s.config.PromoteBytesPerSecond, b.used)
}

// promote implements Store.Promote. Attempts that find no space also count against the rate limit,
// which bounds the cost when more data is hot than fits on the fastest tier.
func (s *Store) Promote(ref *Ref, offset int64) bool {
	s.mu.Lock()
	x := s.slowTierBlock(ref, offset)
	if s.mayPromote(x) && !s.tiers[0].BelowHigh(x.block.used) {
		// Wait before marking the block busy, so that its readers are not blocked.
		bytes := x.block.used
		s.mu.Unlock()
		s.waitForSpace(s.ctx, 0, bytes, s.config.FillWait)
		s.mu.Lock()
		x = s.slowTierBlock(ref, offset)
	}
	if !s.mayPromote(x) {
		s.mu.Unlock()
		return false
	}
	f, b := x.file, x.block
	s.promoteLimiter.spent += b.used
	b.hotness = 0 // The block must become hot again before another attempt.
	f.markBusy(b.index, &busyMarker{done: s.h.NewEvent()})
	s.policies[b.tier].Remove(b.id(f))
	s.mu.Unlock()
	if !s.move(x, 0) {
		return false
	}
	s.Counters.PromotedBlocks.Add(1)
	return true
}

// moveLimiter limits the bytes moved per second, with a burst of one second. Demotion and promotion
// have separate limiters, so that promotions cannot starve the demotion of their victims. It is
// guarded by the index's mu.
type moveLimiter struct {
	at    time.Time
	spent int64
}

// allows reports whether bytes may be added to spent. A block larger than one second's allowance is
// admitted when nothing has been spent, and the following seconds repay it.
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
