package blockstore

import (
	"time"
)

// A block is unread from a fill with Ref.Prefetched until its first read. Evicting it would waste
// that fetch, and a policy would mistake its first read for a second access. So a policy gets an
// unread block only if a plan says when the block is needed.
const (
	// Speculative fetches stop while unread blocks take 1/maxUnreadShare of the cache.
	maxUnreadShare = 2
	// passthroughRefreshInterval limits how often speculative fetches check which files have left
	// passthrough, because that takes system calls for each file.
	passthroughRefreshInterval = 10 * time.Second
)

// AdmitSpeculative finds space for a fetch of data that may never be read. It takes space below a
// tier's low watermark or within the share's guarantee, or evicts idle blocks. ok is false if that
// is not enough, if too much of the cache or of the share is unread, or if the file is unpersisted.
// Otherwise the caller must call done after the fetch.
func (s *Store) AdmitSpeculative(ref *Ref, length int64) (done func(), ok bool) {
	if !ref.Persisted { // Nothing can be fetched, and no block token covers the path.
		return nil, false
	}

	bytes := pageUsage(length)
	if s.config.isSmall(ref.geometry()) {
		bytes = packedUsage(length)
	}

	ix := s.index

	ix.mu.Lock()
	ix.future.admittedBytes += bytes
	admitted := ix.future.admittedBytes
	sh := ix.shares.of(ref.dir())
	sh.speculativeBytes += bytes
	atMax := ix.exceedsMax(sh, sh.used()+sh.speculativeBytes)
	guaranteed := sh.used()+sh.speculativeBytes <= ix.bytesOf(sh.guaranteed)
	tooMuchUnread := ix.exceedsMax(sh, (sh.unreadBytes+sh.speculativeBytes)*maxUnreadShare)
	ix.mu.Unlock()

	done = func() {
		ix.mu.Lock()
		defer ix.mu.Unlock()
		ix.future.admittedBytes -= bytes
		sh.speculativeBytes -= bytes
	}

	ok = !tooMuchUnread && s.Counters.UnreadBytes.Load()+admitted <= s.CapacityBytes()/maxUnreadShare &&
		(guaranteed || (!atMax && s.fitsBelowLow(admitted)) || s.space.evictIdle(sh, atMax, bytes))
	if !ok {
		done()
		return nil, false
	}
	return done, true
}

func (s *Store) fitsBelowLow(bytes int64) bool {
	for _, t := range s.tiers {
		if t.BelowLow(bytes) {
			return true
		}
	}
	return false
}

// evictIdle evicts idle blocks, from the slowest tier first, and reports whether they had the given
// number of bytes. It takes them from the share own if they would exceed its guarantee and, unless
// own is at its maximum, from the shares that exceed their guarantees.
func (m *spaceManager) evictIdle(own *share, atMax bool, bytes int64) bool {
	m.index.mu.Lock()
	now := m.h.Now()
	refresh := now.Sub(m.passthroughRefreshed).Abs() >= passthroughRefreshInterval
	if refresh {
		m.passthroughRefreshed = now
	}
	m.index.mu.Unlock()

	for tierIndex := len(m.tiers) - 1; tierIndex >= 0; tierIndex-- {
		if refresh {
			m.disk.refreshPassthrough(tierIndex)
		}

		for bytes > 0 && m.tiers[tierIndex].Accepting() == nil {
			m.index.mu.Lock()
			var donors []*share
			if !atMax {
				donors = m.index.overGuarantee()
			}
			if own.used()+bytes > m.index.bytesOf(own.guaranteed) {
				donors = append(donors, own)
			}

			key, ok := m.index.idleVictim(donors, tierIndex, true)
			if !ok {
				m.index.mu.Unlock()
				break
			}

			bytes -= m.index.usedBy(key)
			if atMax { // A demoted block would still count.
				m.dropAndUnlock(key)
			} else {
				m.evictAndUnlock(key, true)
			}
		}
	}
	return bytes <= 0
}

// MarkRead records a short-circuit read of the block at offset. Unless the file is packed, it does
// nothing if the block is ordinary and has been read before.
func (s *Store) MarkRead(ref *Ref, offset int64) {
	s.markRead(ref, offset, true)
	s.disk.flushSegments()
}

// MarkFetchRead records that a reader has got the data at offset from the fetch that cached it. It
// does nothing unless the block is unread, and does no I/O.
func (s *Store) MarkFetchRead(ref *Ref, offset int64) {
	if s.Counters.UnreadBytes.Load() > 0 {
		s.markRead(ref, offset, false)
	}
}

func (s *Store) markRead(ref *Ref, offset int64, shortCircuit bool) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if p, ok := s.index.packedFor(ref); ok && (shortCircuit || p.unread()) {
		s.index.touchPacked(ref, &p)
		return
	}

	index, _ := ref.geometry().locate(offset)
	if f, ok := s.index.files.get(ref.File); ok {
		if b := f.blocks.get(index); b != nil && (b.unread || b.extra) {
			s.index.touch(ref, f, b)
		}
	}
}

// touch records a read of a block. The caller must hold mu.
func (ix *memIndex) touch(ref *Ref, f *file, b *block) {
	ix.followRename(ref, f)
	key := b.id(f)
	first := b.unread
	if first {
		ix.clearUnread(f, b)
	}

	if b.pages == 0 {
		return
	}

	ix.accessBlock(ref, f, b, first)
	switch {
	case b.extra:
	case !first || ix.future.isPlanned(key):
		f.share.policies[b.tier].Touch(key)
	case f.busy[b.index] == nil: // A busy block is added when its move ends.
		f.share.policies[b.tier].Add(key, b.used)
	}
}

func (ix *memIndex) clearUnread(f *file, b *block) {
	ix.counters.UnreadBytes.Add(-b.unreadBytes)
	f.share.unreadBytes -= b.unreadBytes
	b.unread = false
	b.unreadBytes = 0
}

// charge adds bytes, which may be negative, to a block's size in its tier's policy. The caller must
// hold mu.
func (ix *memIndex) charge(f *file, b *block, bytes int64) {
	key := b.id(f)
	if !b.extra && (!b.unread || ix.future.isPlanned(key)) {
		f.share.policies[b.tier].Add(key, bytes)
	}
}
