package blockstore

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

var probeEvicted = host.NewProbe("a block is evicted")

// The evictor polls every evictInterval while a tier is above its low watermark, because blocks
// become evictable when readers release them. Otherwise it polls rarely and relies on being woken.
const (
	evictInterval     = time.Second
	idleEvictInterval = 30 * time.Second
)

// evictLoop keeps every tier below its high watermark and frees space for waiting writers, until
// the store is closed. Only one goroutine runs it, so demand is never served twice.
func (s *Store) evictLoop() {
	pause := evictInterval
	for s.ctx.Err() == nil {
		ctx, cancel := s.h.WithTimeout(s.ctx, pause)
		_, _ = s.wakeEvictor.Recv(ctx)
		cancel()
		pause = idleEvictInterval
		for i, t := range s.tiers {
			s.evictTier(i)
			if t.OverLow() {
				pause = evictInterval
			}
		}
	}
}

// evictTier evicts down to the low watermark if the tier is above the high one. It also evicts as
// much as waiting writers need.
func (s *Store) evictTier(tierIndex int) {
	t := s.tiers[tierIndex]
	if t.Writable() != nil {
		return
	}
	begun, refreshed := t.OverHigh(), false
	for s.ctx.Err() == nil {
		s.mu.Lock()
		wanted := t.Used()+s.bytesWanted[tierIndex] > t.Capacity()
		s.mu.Unlock()
		if !wanted && !(begun && t.OverLow()) {
			return
		}
		if !refreshed {
			refreshed = true
			s.refreshPassthrough(tierIndex)
		}
		if !s.evictOne(tierIndex) {
			return // Everything is pinned, unpersisted or in use; writers will time out.
		}
	}
}

// evictOne demotes or drops the policy's next victim. It demotes if a slower tier has space and the
// rate limit allows it. It returns false if no block is evictable.
func (s *Store) evictOne(tierIndex int) bool {
	s.mu.Lock()
	key, ok := s.policies[tierIndex].Evict(s.evictable)
	if !ok {
		s.mu.Unlock()
		return false
	}
	f, _ := s.files.get(key.File)
	b := f.blocks.get(key.Index)
	if below := s.demotionTarget(tierIndex, b.used); below >= 0 {
		f.markBusy(b.index, &busyMarker{done: s.h.NewEvent()})
		s.mu.Unlock()
		if s.move(blockHandle{f, b}, below) {
			s.Counters.DemotedBlocks.Add(1)
			return true
		}
		s.mu.Lock()
	}
	if f.blocks.get(key.Index) != b || !s.evictable(key) {
		s.mu.Unlock()
		return true // The block was freed, referenced or pinned during the failed move.
	}
	probeEvicted.Reached(s.h)
	s.Counters.EvictedBlocks.Add(1)
	s.Counters.EvictedBytes.Add(b.used)
	s.dropBlock(f, b)
	s.mu.Unlock()
	s.reclaimBlock(f, b)
	return true
}

// evictable reports whether a block is persisted and is not pinned, busy, being read or in
// passthrough. The caller must hold mu.
func (s *Store) evictable(key dfs.BlockID) bool {
	f, ok := s.files.get(key.File)
	if !ok || f.pinned || !f.persisted || f.busy[key.Index] != nil {
		return false
	}
	b := f.blocks.get(key.Index)
	return b != nil && b.refs == 0 && f.pairs[b.tier].passthroughGrants == 0
}

// demotionTarget returns the next slower tier that can take bytes without evicting, and charges
// them to the rate limit. It returns -1 if there is none or the limit is reached. The caller must
// hold mu.
func (s *Store) demotionTarget(tierIndex int, bytes int64) int {
	if !s.demoteLimiter.allows(s.h.Now(), s.config.DemoteBytesPerSecond, bytes) {
		return -1
	}
	for i := tierIndex + 1; i < len(s.tiers); i++ {
		if s.tiers[i].BelowHigh(bytes) {
			s.demoteLimiter.spent += bytes
			return i
		}
	}
	return -1
}

// syncPair makes a pair's data, records and directory entries durable, in that order. The caller
// must have acquired the pair.
func (s *Store) syncPair(b *filePair) error {
	name := s.pairPath(b.tier, b.file.id)
	if err := b.data.Sync(); err != nil {
		return s.diskError(b.tier, err, "sync", name+dataSuffix)
	}
	if err := b.meta.Sync(); err != nil {
		return s.diskError(b.tier, err, "sync", name+metaSuffix)
	}
	fs := s.tiers[b.tier].FS()
	return s.diskErrorOrNil(b.tier, syncDir(fs, fs.PathDir(name)), "sync directory", name)
}

// diskErrorOrNil is like diskError but accepts a nil error.
func (s *Store) diskErrorOrNil(tierIndex int, err error, op, path string) error {
	if err == nil {
		return nil
	}
	return s.diskError(tierIndex, err, op, path)
}
