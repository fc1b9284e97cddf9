package blockstore

import (
	"context"
	"time"
)

// reserve reserves bytes on b's tier or, if b is nil, on the fastest tier with space. If that
// fails, it returns the tier to wait for, which is the fastest writable candidate. It wakes the
// evictor when a reservation exceeds the high watermark. The caller must hold mu.
func (s *Store) reserve(b *block, bytes int64) (tierIndex int, ok bool) {
	first, last := 0, len(s.tiers)-1
	if b != nil {
		first, last = b.tier, b.tier
	}
	waitFor := first
	for i := first; i <= last; i++ {
		if s.tiers[i].Reserve(bytes) {
			if s.tiers[i].OverHigh() {
				s.wakeEvictor.TrySend(struct{}{})
			}
			return i, true
		}
		if s.tiers[i].Writable() == nil && s.tiers[waitFor].Writable() != nil {
			waitFor = i
		}
	}
	return waitFor, false
}

// waitForSpace asks the evictor for bytes on a tier and waits at most limit for space to be freed.
// It returns true if the caller should retry its reservation, which may still fail because waiters
// are not served in order. It returns false immediately if the tier is too small or not writable.
//
// No wakeup is missed: space is released before clearBusy takes mu to replace spaceFreed, so a
// release that is not visible below sets the event that is read below.
func (s *Store) waitForSpace(ctx context.Context, tierIndex int, bytes int64, limit time.Duration) bool {
	t := s.tiers[tierIndex]
	if t.Writable() != nil || bytes > t.Capacity() {
		return false
	}
	s.mu.Lock()
	if t.Used()+bytes <= t.Capacity() {
		s.mu.Unlock()
		return ctx.Err() == nil
	}
	room := s.spaceFreed
	s.bytesWanted[tierIndex] += bytes
	s.mu.Unlock()
	s.wakeEvictor.TrySend(struct{}{})
	waitCtx, cancel := s.h.WithTimeout(ctx, limit)
	defer cancel()
	err := room.Wait(waitCtx)
	s.mu.Lock()
	s.bytesWanted[tierIndex] -= bytes
	s.mu.Unlock()
	return err == nil
}
