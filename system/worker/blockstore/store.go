// Package blockstore stores pages of file versions on a worker's tiers. It manages the backing
// files, their checksums, space accounting and eviction. It never contacts an under store or a
// master. Packages fetch, dataserver and worker use it.
//
// # Structure
//
// Store implements the API on top of three components, each of which uses only those listed before
// it:
//
//   - memIndex (index.go) is the in-memory state: files, blocks, reference counts and pending
//     changes. It does no I/O.
//   - diskIO (diskio.go) opens, reads, writes and erases backing files, and handles disk errors.
//   - spaceManager (space.go) reserves space, and evicts, demotes and promotes blocks.
//
// # Disk layout
//
// A small, persisted file is packed: it is one record in a segment, which it shares with thousands
// of others (package packed). In memory it is an entry (entry.go), and counts as a block for
// eviction. It has neither states nor locks, because a record never changes. A move copies the
// record, and then repoints the entry if that is still the same. See compact.go for how space is
// reclaimed, and load.go for a restart.
//
// Any other file version has backing files, at most one pair per tier. NAME.data is a sparse file
// with each page at its file offset. NAME.meta has a header and one record of checksums per page
// (layout.go). All pages of a block are on one tier. Eviction punches holes, and removes the pair
// with its last block.
//
// # Invariants
//
//   - A page is served only if it matches its checksums. A crash can leave data without checksums
//     (the page is absent) or checksums without data (the page fails verification), but a torn page
//     is never served.
//   - A file version is either packed or has blocks. Unpersisted data is never packed, so no damage
//     to a segment or its index can lose an acknowledged write.
//   - The pages of a write become visible together, at Commit. No records are written before that.
//   - Unpersisted data is synced before Commit returns. Persisted data and cache fills are not
//     synced, because they can be fetched again.
//   - A block that is pinned, unpersisted, being read or being written is not evicted, except
//     that cache shares bound pins (shares.go). Pins do not apply to extra copies (extra.go).
//   - Only the owner of a block's busy marker modifies the block.
//   - A page is verified, moved and reported with the length it was stored with. A reference with a
//     wrong file length causes a miss, never a checksum failure.
//   - A data file in passthrough is neither modified nor evicted (passthrough.go).
//
// # Block states
//
//	absent  -> cached   Fill
//	absent  -> writing  first page of a Writer
//	writing -> cached   Commit
//	writing -> absent   Abort
//	cached  -> moving   demotion or promotion
//	moving  -> cached   the move ends
//	cached  -> dropped  eviction, Free, rewrite or tier failure; also from moving
//	dropped -> absent   reclaimBlock, after the last reader
//
// Writing, moving and dropped blocks have a busy marker. Readers treat a writing block as absent
// and wait for the other two states, which never depend on a client.
//
// # Limits
//
// When a tier is full, a fill or a write waits FillWait for the evictor, and then spills to a
// slower tier. If there is none with space, a fill is skipped, and a write fails with NoSpace after
// at most WriteWait. A tier is also full if its disk is (see tier.Tier.FollowDisk). The index needs
// about 64 bytes per page and 350 per block, and 120 for a packed file. See Config for the other
// limits.
//
// # Locking
//
// memIndex.mu, called mu in comments, guards the mutable state of all three components and is never
// held during I/O or a wait. file.lock serializes the creation and removal of a file's pairs and
// the writes of their headers. The lock order is busy marker, file.lock, mu, tier mutex. Reads and
// fills hold no lock during I/O, only a reference to the block.
//
// Accounting (block.used, tier reservations and policy sizes) must change in the same critical
// section as the state that it accounts for.
//
// # Reclaiming blocks
//
// A block is removed in three steps: unlinkBlock under mu, freeBlockSpace without mu, and
// clearBusy. Exactly one goroutine performs the last two:
//
//   - the one that dropped the block, if the block had no references;
//   - otherwise its last reader, in releaseBlock;
//   - or, if the block was busy, the owner of the marker.
//
// The owner of a marker must therefore check block.dead in the critical section in which it clears
// the marker. Otherwise the block's space leaks until restart; see remove_test.go.
package blockstore

import (
	"context"
	"log/slog"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/system/worker/internal/slots"
	"github.com/forebay/forebay/system/worker/tier"
)

// Store holds the cached pages of one worker. It is safe for concurrent use.
type Store struct {
	// Counters may be read at any time.
	Counters Counters

	h      host.Host
	config Config
	log    *slog.Logger
	tiers  []*tier.Tier

	index *memIndex
	disk  *diskIO
	space *spaceManager

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	group  *host.Group // the evictor, the scrubber and the loader of segments
	loaded host.Event  // set once all segments are in the index
}

// newStore returns a store without shares, whose tiers are still nil. The index, the disk
// layer and the space manager share one slice of tiers, which Open fills in.
func newStore(h host.Host, c Config) *Store {
	n := len(c.Tiers)
	s := &Store{h: h, config: c, log: c.Logger, tiers: make([]*tier.Tier, n), group: host.NewGroup(h, 0)}
	s.loaded = h.NewEvent()
	s.ctx, s.cancel = h.WithCancel(context.Background())

	s.index = &memIndex{
		h: h, config: &s.config, tiers: s.tiers, counters: &s.Counters, files: newFileTree(),
		packed:      packedIndex{tiers: make([]segmentSet, n), originIDs: map[origin]slots.Slot{}},
		usageNodes:  usageNodes{entries: slots.NewTable((*entry).hash)},
		passthrough: map[*filePair]int64{},
		shares:      shareSet{opened: h.Now()}, spaceFreed: h.NewEvent(),
	}

	s.index.changes.reset()
	wakeEvictor := host.NewQueue[struct{}](h, 1)
	s.disk = &diskIO{
		h: h, config: &s.config, log: s.log, tiers: s.tiers, ctx: s.ctx, index: s.index, dirs: make([]dirSet, n),
		wakeEvictor: wakeEvictor,
	}
	s.space = &spaceManager{
		h: h, config: &s.config, tiers: s.tiers, ctx: s.ctx, counters: &s.Counters, index: s.index, disk: s.disk,
		wakeEvictor: wakeEvictor, bytesWanted: make([]int64, n),
	}
	return s
}

// Open recovers the contents of the tiers and starts the evictor and the scrubber. A tier with a
// broken disk is marked as failed; Open fails if all tiers are.
func Open(ctx context.Context, h host.Host, c Config) (*Store, error) {
	c.setDefaults(h)
	if len(c.Tiers) == 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open block store", "",
			"no tiers: configure at least one directory")
	}

	policy := eviction.New(c.Policy)
	if policy == nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open block store", c.Policy,
			"unknown eviction policy: use one of %v", eviction.Names())
	}

	s := newStore(h, c)
	_, s.index.idleFirst = policy.(*eviction.Epoch[dfs.BlockID])
	s.index.shareByID(unshared)

	var failure error
	for i, tc := range c.Tiers {
		t, err := tier.Open(h, tc)
		if err != nil {
			s.cancel()
			return nil, err
		}

		s.tiers[i] = t
		switch err := s.attachTier(t); {
		case dfs.IsKind(err, dfs.Conflict), dfs.IsKind(err, dfs.Corrupted), dfs.IsKind(err, dfs.UnsupportedFeature):
			s.cancel()
			return nil, err
		case err != nil:
			failure = err
			s.disk.failTier(i, err)
			continue
		}

		if err := s.recoverTier(ctx, i); err != nil {
			if ctx.Err() != nil {
				s.cancel()
				return nil, dfs.Wrap(ctx.Err(), "open block store", t.Dir())
			}
			failure = err
			s.disk.failTier(i, err)
		}
	}

	if !s.anyTierWorks() {
		s.cancel()
		return nil, failure
	}

	s.startLoading()
	s.space.followDisks()
	_ = s.group.Go(s.ctx, "evictor", func() error { s.space.evictLoop(); return nil })
	if c.ScrubBytesPerSecond > 0 {
		_ = s.group.Go(s.ctx, "scrub", func() error { s.scrubLoop(); return nil })
	}
	return s, nil
}

// attachTier calls Config.AttachTier.
func (s *Store) attachTier(t *tier.Tier) error {
	if s.config.AttachTier == nil {
		return nil
	}
	err := s.config.AttachTier(t)
	if dfs.IsKind(err, dfs.ReadOnly) {
		t.SetReadOnly(err)
		return nil
	}
	return err
}

// FailTier takes one of the store's tiers out of service until restart, and drops its blocks.
func (s *Store) FailTier(t *tier.Tier, cause error) { s.disk.failTier(slices.Index(s.tiers, t), cause) }

// anyTierWorks reports whether at least one tier is readable.
func (s *Store) anyTierWorks() bool {
	for _, t := range s.tiers {
		if t.Failed() == nil {
			return true
		}
	}
	return false
}

// Close stops background work and closes the files. Concurrent operations may fail. There is
// nothing to flush, because acknowledged writes are already on disk.
func (s *Store) Close() {
	s.cancel()
	s.space.wakeEvictor.Close()
	_ = s.group.Wait(context.WithoutCancel(s.ctx))
	s.disk.flushSegments()

	s.index.mu.Lock()
	s.disk.closed = true
	open := s.disk.open
	s.disk.open = nil
	var idle []diskFile
	for _, b := range open {
		idle = append(idle, b.detachIfIdle()...)
	}

	for _, f := range s.disk.openSegments {
		idle = append(idle, f.detachIfIdle()...)
	}
	s.index.mu.Unlock()
	closeAll(idle)
}

// Stalled returns an error while the disk of any tier hangs. Goroutines that were using that disk
// are stuck, along with whatever they hold.
func (s *Store) Stalled() error {
	for _, t := range s.tiers {
		if err := t.Stalled(); err != nil {
			return err
		}
	}
	return nil
}

// Tiers returns the status of the tiers, fastest first.
func (s *Store) Tiers() []*proto.TierInfo {
	var infos []*proto.TierInfo
	for _, t := range s.tiers {
		infos = append(infos, t.Info())
	}
	return infos
}

// UnevictableBytes returns, for each tier, the space that pinned and unpersisted files use. It
// visits every file that is not packed, and releases the index lock between batches.
func (s *Store) UnevictableBytes() []int64 {
	return s.bytesOfFiles(func(f *file) bool { return f.pinned || !f.persisted })
}

// bytesOfFiles returns, for each tier, the space of the pinned packed files, and of the other files
// that match. It calls match under mu.
func (s *Store) bytesOfFiles(match func(*file) bool) []int64 {
	const batchSize = 1024 // files and blocks
	bytes := make([]int64, len(s.tiers))

	s.index.mu.Lock()
	for i := range bytes {
		bytes[i] = s.index.packed.tiers[i].pinnedBytes
	}
	s.index.mu.Unlock()

	for next, more := (dfs.FileVersion{}), true; more; {
		visited := 0
		more = false

		s.index.mu.Lock()
		s.index.files.ascend(next, func(f *file) bool {
			if visited >= batchSize {
				next, more = f.id, true
				return false
			}

			visited++
			if match(f) {
				for _, index := range f.indexes() {
					if b := f.blocks.get(index); !b.extra {
						bytes[b.tier] += b.used
					}
					visited++
				}
			}
			return true
		})
		s.index.mu.Unlock()
	}
	return bytes
}

// Promote moves the block at offset to the fastest tier and reports whether it did. It does nothing
// if the block is in use or unpersisted, the rate limit is reached, or no space is freed in time.
// It copies the whole block synchronously, so callers on the read path should use a goroutine.
func (s *Store) Promote(ref *Ref, offset int64) bool {
	return s.space.promotePacked(ref) || s.space.promote(ref, offset)
}

// Free drops all blocks of a file version, or of all versions if version is 0, including pinned and
// unpersisted blocks. It frees the space of unused blocks before it returns. Blocks that are being
// read are freed by their last reader, and uncommitted writes are not affected. The space of a
// packed file is freed by punching a hole, or later by compaction.
func (s *Store) Free(inode dfs.InodeID, version uint64) {
	defer s.changePacked(inode, version, func(p *packedFile) {
		s.index.invalidatePacked(p)
		s.space.wakeEvictor.TrySend(struct{}{})
	})

	s.index.mu.Lock()
	var idle []blockHandle
	for _, f := range s.index.versions(inode, version) {
		for _, index := range f.indexes() {
			b := f.blocks.get(index)
			if f.busy[index] == nil && s.index.dropBlock(f, b) {
				idle = append(idle, blockHandle{f, b})
			} else if w := f.busy[index]; w != nil && !b.dead {
				s.index.unlinkBlock(f, b) // The goroutine that is moving the block reclaims it.
			}
		}
	}
	s.index.mu.Unlock()

	for _, x := range idle {
		s.disk.reclaimBlock(x.file, x.block)
	}
}

// SetPinned pins or unpins a cached file version, or all versions if version is 0. An error means
// that a header could not be written; the flag then lasts only until restart.
func (s *Store) SetPinned(ctx context.Context, inode dfs.InodeID, version uint64, pinned bool) error {
	err := s.updateFlags(ctx, inode, version, func(f *file) {
		if f.pinned != pinned {
			f.pinned = pinned
			s.index.recordPin(f) // The command may be out of date.
		}
	})

	s.changePacked(inode, version, func(p *packedFile) { s.index.setPackedPin(p, pinned) })
	return err
}

// SetPersisted marks a file version as present in the under store, which makes its blocks
// evictable, and reports the blocks again. An error means that a header could not be written; the
// file is then unpersisted again after a restart, which is safe.
func (s *Store) SetPersisted(ctx context.Context, inode dfs.InodeID, version uint64) error {
	return s.updateFlags(ctx, inode, version, func(f *file) {
		if !f.persisted {
			f.persisted = true
			s.index.recordAllBlocks(f)
		}
	})
}

// updateFlags applies change to the matching files and then rewrites their headers. Headers are not
// synced: if a crash loses a flag, the master sees that in the block report and sends the command
// again.
func (s *Store) updateFlags(ctx context.Context, inode dfs.InodeID, version uint64, change func(*file)) error {
	s.index.mu.Lock()
	var pairs []*filePair
	for _, f := range s.index.versions(inode, version) {
		change(f)
		f.account(0)
		for _, b := range f.pairs {
			if b != nil && b.refs > 0 {
				s.index.retainPair(f, b) // released by rewriteHeader
				pairs = append(pairs, b)
			}
		}
	}
	s.index.mu.Unlock()

	var first error
	for _, b := range pairs {
		if err := s.disk.rewriteHeader(ctx, b); err != nil && first == nil {
			first = err
		}
	}

	s.index.mu.Lock()
	for _, b := range pairs {
		s.index.considerPacking(b.file)
	}
	s.index.mu.Unlock()

	s.space.wakeEvictor.TrySend(struct{}{})
	return first
}

// DropReplicas drops over-replicated blocks, even pinned ones. Unlike Free, it never drops
// unpersisted data. It skips blocks that are busy or in passthrough; the master resends the command
// for them. Blocks that are being read are freed by their last reader.
func (s *Store) DropReplicas(id dfs.FileVersion, blocks []uint32) {
	defer s.disk.flushSegments()

	s.index.mu.Lock()
	if p, ok := s.index.findPacked(id); ok && slices.Contains(blocks, 0) {
		s.index.removePacked(&p)
	}

	var idle []blockHandle
	inPassthrough := make([]bool, len(s.tiers))
	if f, ok := s.index.files.get(id); ok && f.persisted {
		for _, index := range blocks {
			switch b := f.blocks.get(index); {
			case b == nil || f.busy[index] != nil:
			case f.pairs[b.tier].passthroughGrants > 0:
				inPassthrough[b.tier] = true
			case s.index.dropBlock(f, b):
				idle = append(idle, blockHandle{f, b})
			}
		}
	}
	s.index.mu.Unlock()

	for _, x := range idle {
		s.disk.reclaimBlock(x.file, x.block)
	}

	for tierIndex := range inPassthrough {
		if inPassthrough[tierIndex] {
			// Check whether passthrough has ended. If so, the skipped blocks can be dropped when
			// the master resends the command.
			s.disk.refreshPassthrough(tierIndex)
		}
	}
}
