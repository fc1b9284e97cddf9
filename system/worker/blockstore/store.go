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
// A file version has at most one pair of files per tier. NAME.data is a sparse file with each page
// at its file offset. NAME.meta has a header and one record of checksums per page (layout.go). All
// pages of a block are on one tier. Eviction punches holes, and removes the pair with its last
// block.
//
// # Invariants
//
//   - A page is served only if it matches the checksums in its record. A crash can leave data
//     without a record (the page is absent) or a record without data (the page fails verification),
//     but a torn page is never served.
//   - The pages of a write become visible together, at Commit. No records are written before that.
//   - Unpersisted data is synced before Commit returns. Persisted data and cache fills are not
//     synced, because they can be fetched again.
//   - A block that is pinned, unpersisted, being read or being written is not evicted.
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
// When a tier is full, a fill waits FillWait and is then skipped. A write spills to a slower tier,
// or fails with ResourceExhausted after WriteWait. The index needs about 64 bytes per page and 300
// per block. See Config for the other limits.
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
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/system/worker/tier"
)

// Store holds the cached pages of one worker. It is safe for concurrent use.
type Store struct {
	h           host.Host
	config      Config
	log         *slog.Logger
	tiers       []*tier.Tier
	ctx         context.Context // of its background tasks
	cancel      context.CancelFunc
	group       *host.Group
	wakeEvictor *host.Queue[struct{}] // wakes the evictor

	// Counters may be read at any time.
	Counters Counters

	mu             sync.Mutex
	files          fileTree // by inode and version: ordered, so that reports and scrubs are
	policies       []eviction.Policy[dfs.BlockID]
	bytesWanted    []int64             // bytes that writers wait for, by tier
	spaceFreed     host.Event          // set, and replaced, when something was evicted
	open           []*filePair         // open pairs, for closing the least useful
	hand           int                 // of the clock over open
	dirs           []dirSet            // subdirectories that exist, by tier
	changes        changeSet           // since the last report
	demoteLimiter  moveLimiter         // what demotion has spent
	promoteLimiter moveLimiter         // and promotion
	passthrough    map[*filePair]int64 // bytes of pairs that may be lent
	closed         bool
}

// file is the state of one file version. It is guarded by the index's mu. It is in the index
// exactly as long as it has references, blocks, busy markers or referenced pairs, so there is only
// one file, and one lock, per ID.
type file struct {
	id        dfs.FileVersion
	geometry  geometry
	persisted bool
	pinned    bool
	refs      int32 // operations in progress
	blocks    blockSet
	busy      map[uint32]*busyMarker // by block index
	pairs     []*filePair            // by tier
	lock      *fileLock              // nil while not held or awaited
}

// busyMarker marks a block on which exclusive work is in progress.
type busyMarker struct {
	done    host.Event
	writing bool // a client is writing the block; readers do not wait
}

// block tracks the cached pages of one block. It is guarded by the index's mu.
type block struct {
	index      uint32
	dead       bool   // removed from the index but possibly not yet reclaimed
	minute     uint8  // when hotness was last updated
	hotness    uint16 // recent reads, counted only on slower tiers
	tier       int
	valid      []uint64 // bitmap of cached pages
	checksums  []uint32 // chunksPerPage per page; fewer for a short last page
	pages      int      // number of cached pages
	end        int64    // file offset of the end of the last cached page, the only one that may be short
	writtenEnd int64    // highest file offset ever written, up to which erasure must reach
	used       int64    // bytes reserved on the tier
	refs       int
}

// filePair is the data file and meta file of a file version on one tier. Its fields are guarded by
// the index's mu, and its creation and removal by file.lock.
type filePair struct {
	file              *file
	tier              int
	data, meta        diskFile // nil when not open
	users             int32    // operations using the open files
	refs              int32    // blocks stored or being written here, plus retainPair calls
	sequence          uint64   // sequence number of the newest header
	recent            bool     // reference bit for trimOpenPairs
	dropped           bool     // the files have been unlinked
	exposed           bool     // clients may have the data file open
	passthroughGrants int      // grants since the pair was last found not to be in passthrough
}

// Open recovers the contents of the tiers and starts the evictor and the scrubber. A tier with a
// broken disk is marked as failed; Open fails if all tiers are.
func Open(ctx context.Context, h host.Host, c Config) (*Store, error) {
	c.setDefaults()
	if len(c.Tiers) == 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open block store", "", "no tiers: configure at least one directory")
	}
	s := &Store{h: h, config: c, log: c.Logger, group: host.NewGroup(h, 0), wakeEvictor: host.NewQueue[struct{}](h, 1),
		spaceFreed: h.NewEvent(), passthrough: make(map[*filePair]int64), files: newFileTree()}
	s.ctx, s.cancel = h.WithCancel(context.Background())
	s.changes.reset()
	var failure error
	for _, tc := range c.Tiers {
		t, err := tier.Open(h, tc)
		if err != nil {
			s.cancel()
			return nil, err
		}
		policy := eviction.New[dfs.BlockID](c.Policy)
		if policy == nil {
			s.cancel()
			return nil, dfs.Errorf(dfs.InvalidArgument, "open block store", c.Policy, "unknown eviction policy: use one of %v", eviction.Names())
		}
		s.tiers, s.policies = append(s.tiers, t), append(s.policies, policy)
		s.bytesWanted, s.dirs = append(s.bytesWanted, 0), append(s.dirs, dirSet{})
		switch err := s.attachTier(t); {
		case dfs.IsKind(err, dfs.Conflict), dfs.IsKind(err, dfs.Corrupted):
			s.cancel()
			return nil, err
		case err != nil:
			failure = err
			s.failTier(len(s.tiers)-1, err)
			continue
		}
		if err := s.recoverTier(ctx, len(s.tiers)-1); err != nil {
			if ctx.Err() != nil {
				s.cancel()
				return nil, dfs.Wrap(ctx.Err(), "open block store", t.Dir())
			}
			failure = err
			s.failTier(len(s.tiers)-1, err)
		}
	}
	if !s.anyTierWorks() {
		s.cancel()
		return nil, failure
	}
	s.changes.reset() // The first report lists all blocks.
	_ = s.group.Go(s.ctx, "evictor", func() error { s.evictLoop(); return nil })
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

// FreeIf calls Free for every file version for which match returns true. match must not block.
func (s *Store) FreeIf(match func(dfs.FileVersion) bool) {
	s.mu.Lock()
	var ids []dfs.FileVersion
	for _, f := range s.allFiles() {
		if match(f.id) {
			ids = append(ids, f.id)
		}
	}
	s.mu.Unlock()
	for _, id := range ids {
		s.Free(id.Inode, id.Version)
	}
}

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
	s.wakeEvictor.Close()
	_ = s.group.Wait(context.WithoutCancel(s.ctx))
	s.mu.Lock()
	s.closed = true
	open := s.open
	s.open = nil
	var idle []diskFile
	for _, b := range open {
		idle = append(idle, b.detachIfIdle()...)
	}
	s.mu.Unlock()
	closeAll(idle)
}

// Tiers returns the status of the tiers, fastest first.
func (s *Store) Tiers() []*proto.TierInfo {
	var infos []*proto.TierInfo
	for _, t := range s.tiers {
		infos = append(infos, t.Info())
	}
	return infos
}
