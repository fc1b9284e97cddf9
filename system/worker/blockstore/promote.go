package blockstore

import "time"

// Hotness is measured in fractions of the block read, so that small and large blocks alike are
// promoted once reads have cost the slow tier more than the move would. A single scan, or one pass
// per minute, never reaches the threshold.
const (
	wholeHeat = 1024 // hotness added by reading the whole block once
	hotHeat   = 3 * wholeHeat
)

// RecordRead records a read of bytes from the block at offset, and reports whether the caller
// should call Promote. A hot block that cannot be moved now stays hot, so a later read triggers the
// promotion. Hotness is not persisted.
func (s *Store) Warm(ref *Ref, offset, bytes int64) (hot bool) {
	if len(s.tiers) == 1 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.below(ref, offset)
	return x.block != nil && x.block.warm(s.h.Now(), bytes) && s.mayPromote(x)
}

// recordRead halves the block's hotness for each minute boundary since the last read, adds this
// read, and reports whether the block is hot. The minute counter wraps to save memory, which at
// worst promotes a block slightly early. The caller must hold mu.
func (b *block) warm(now time.Time, bytes int64) (hot bool) {
	minute := uint8(now.Unix() / 60)
	size := max(b.used, 1)
	heat := int64(b.heat>>(minute-b.minute)) + (min(cost(bytes), size)*wholeHeat+size-1)/size
	b.heat, b.minute = uint16(min(heat, hotHeat)), minute
	return heat >= hotHeat
}

// slowTierBlock returns the block at offset if it is cached on a tier other than the fastest. The
// caller must hold mu.
func (s *Store) below(ref *Ref, offset int64) held {
	index, _ := ref.geometry().locate(offset)
	if f, ok := s.files.get(ref.File); ok && f.geometry.blockSize == ref.BlockSize {
		if b := f.blocks.get(index); b != nil && b.tier > 0 {
			return held{f, b}
		}
	}
	return held{}
}

// mayPromote reports whether a block returned by slowTierBlock can be moved now within the rate
// limit. The caller must hold mu.
func (s *Store) mayPromote(x held) bool {
	f, b := x.file, x.block
	if b == nil || b.pins > 0 || f.backings[b.tier].lent > 0 || !f.persisted || f.busy[b.index] != nil || s.tiers[0].Writable() != nil {
		return false
	}
	return s.promoted.allows(s.h.Now(), s.config.PromoteBytesPerSecond, b.used)
}

// promote implements Store.Promote. Attempts that find no space also count against the rate limit,
// which bounds the cost when more data is hot than fits on the fastest tier.
func (s *Store) Promote(ref *Ref, offset int64) bool {
	s.mu.Lock()
	x := s.below(ref, offset)
	if s.mayPromote(x) && !s.tiers[0].BelowHigh(x.block.used) {
		// Wait before marking the block busy, so that its readers are not blocked.
		bytes := x.block.used
		s.mu.Unlock()
		s.waitRoom(s.ctx, 0, bytes, s.config.FillWait)
		s.mu.Lock()
		x = s.below(ref, offset)
	}
	if !s.mayPromote(x) {
		s.mu.Unlock()
		return false
	}
	f, b := x.file, x.block
	s.promoted.spent += b.used
	b.heat = 0 // The block must become hot again before another attempt.
	f.setBusy(b.index, &busy{done: s.h.NewEvent()})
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
type meter struct {
	at    time.Time
	spent int64
}

// allows reports whether bytes may be added to spent. A block larger than one second's allowance is
// admitted when nothing has been spent, and the following seconds repay it.
func (m *meter) allows(now time.Time, bytesPerSecond, bytes int64) bool {
	if bytesPerSecond <= 0 {
		return false
	}
	if elapsed := now.Sub(m.at); elapsed < 0 { // The clock was set back.
		*m = meter{at: now}
	} else if elapsed >= time.Second {
		*m = meter{at: now, spent: int64(max(float64(m.spent)-elapsed.Seconds()*float64(bytesPerSecond), 0))}
	}
	return m.spent == 0 || m.spent+bytes <= bytesPerSecond
}
