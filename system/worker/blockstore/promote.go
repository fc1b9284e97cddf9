package blockstore

import "time"

// Heat is counted in shares of the block, so that a small file and a large block earn their move alike: when reads have cost the slow disk more than
// the move will. One scan never does, nor a pass each minute.
const (
	wholeHeat = 1024 // of reading all of a block once
	hotHeat   = 3 * wholeHeat
)

// Warm notes that so many bytes of the block at offset were read, and tells whether it is on a lower tier and worth a Promote.
// It is on the path of every hit, so a store of one tier does not even take the lock. A block that is hot and cannot move now stays hot,
// and the next read asks again: there is no queue to bound. Heat is not kept over a restart.
func (s *Store) Warm(ref *Ref, offset, bytes int64) (hot bool) {
	if len(s.tiers) == 1 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.below(ref, offset)
	return x.block != nil && x.block.warm(s.h.Now(), bytes) && s.mayPromote(x)
}

// warm halves the heat for each minute that has begun since the last read, and adds this one. Minutes wrap, so that they take no memory
// of a block's: at worst one moves a read or two early. The caller holds mu.
func (b *block) warm(now time.Time, bytes int64) (hot bool) {
	minute := uint8(now.Unix() / 60)
	size := max(b.used, 1)
	heat := int64(b.heat>>(minute-b.minute)) + (min(cost(bytes), size)*wholeHeat+size-1)/size
	b.heat, b.minute = uint16(min(heat, hotHeat)), minute
	return heat >= hotHeat
}

// below is the block at offset, if it is held and not on the fastest tier. The caller holds mu.
func (s *Store) below(ref *Ref, offset int64) held {
	index, _ := ref.geometry().locate(offset)
	if f, ok := s.files.get(ref.File); ok && f.geometry.blockSize == ref.BlockSize {
		if b := f.blocks.get(index); b != nil && b.tier > 0 {
			return held{f, b}
		}
	}
	return held{}
}

// mayPromote tells whether what below has found can be moved now, within the budget. The caller holds mu.
func (s *Store) mayPromote(x held) bool {
	f, b := x.file, x.block
	if b == nil || b.pins > 0 || f.backings[b.tier].lent > 0 || !f.persisted || f.busy[b.index] != nil || s.tiers[0].Writable() != nil {
		return false
	}
	return s.promoted.allows(s.h.Now(), s.config.PromoteBytesPerSecond, b.used)
}

// Promote moves the block at offset to the fastest tier, if nobody uses it now, the budget allows it, and there is room or room can be made in
// time. It is an attempt: false says that the block stays where it is. Data that only workers have is never moved, so that
// a crash in the middle cannot leave two half copies of it.
// It runs in the caller's task, with the store's own context: it reads and writes a whole block, so that callers
// on the path of a read hand it to a task of its own.
// Room is made by the fast tier's policy, as for any newcomer. Where more is hot than fits, blocks take turns there, and the budget is what
// bounds the cost of that. An attempt that finds no room is paid for as well, which bounds the attempts.
func (s *Store) Promote(ref *Ref, offset int64) bool {
	s.mu.Lock()
	x := s.below(ref, offset)
	if s.mayPromote(x) && !s.tiers[0].BelowHigh(x.block.used) {
		// The block is not busy yet: its readers must not wait for room that may never come.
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
	b.heat = 0 // also if it fails, or comes down again: the next attempt has to be earned
	f.setBusy(b.index, &busy{done: s.h.NewEvent()})
	s.policies[b.tier].Remove(b.id(f))
	s.mu.Unlock()
	if !s.move(x, 0) {
		return false
	}
	s.Counters.PromotedBlocks.Add(1)
	return true
}

// meter is a budget of bytes a second. No more than a second's worth is saved up.
// Each direction has its own, so that promotions cannot use up what keeps their victims from being dropped. The store's mu guards both.
type meter struct {
	at    time.Time
	spent int64
}

// allows tells whether bytes may be added to spent. A block that is larger than a second's worth goes when nothing is owed, and the next
// seconds pay for it: else a low rate would mean none.
func (m *meter) allows(now time.Time, bytesPerSecond, bytes int64) bool {
	if bytesPerSecond <= 0 {
		return false
	}
	if elapsed := now.Sub(m.at); elapsed < 0 { // the clock was set back
		*m = meter{at: now}
	} else if elapsed >= time.Second {
		*m = meter{at: now, spent: int64(max(float64(m.spent)-elapsed.Seconds()*float64(bytesPerSecond), 0))}
	}
	return m.spent == 0 || m.spent+bytes <= bytesPerSecond
}
