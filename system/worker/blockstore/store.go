// Package blockstore keeps pages of file versions on a worker's tiers. It owns the backing files, their checksums, the
// room on each tier and what is evicted; it never talks to an under store or a master, and does not know who reads.
// Packages fetch, dataserver and worker call it.
//
// # On disk
//
// A file version has at most one pair of files on each tier: NAME.data, sparse, with every page at its offset in the
// file, and NAME.meta, with a record of checksums for each page. A block lies on one tier. Eviction punches holes, and
// removes the pair with its last block.
//
// # Rules
//
//	INV-1  A page is served only if its bytes match the record's checksums, which are bound to version, place and length.
//	       A crash may leave data without record (the page is absent) or a record without its data (the checksum fails, the
//	       page is dropped and counted). It never makes a torn page look whole.
//	INV-2  Pages written by a client become visible together, at Commit. Before it nothing of them is recorded.
//	INV-3  Commit of data that only workers have is synced: data, then records and header, then directory. What the under
//	       store has too, and cache fills, are not synced: a crash costs a fetch.
//	INV-4  A block that is pinned, unpersisted, being read or being written is not evicted.
//	INV-5  A block index of a file with an entry in busy is changed only by the entry's owner.
//	INV-6  A page is checked, moved and reported by the length with which it was stored. What a reader's reference says of
//	       the file's length never makes a good page look bad: it makes it a miss.
//	INV-8  Data that a mount has lent to its kernel is neither changed nor evicted (lend.go).
//
// # States of a block index
//
//	           NewWriter.claim                 Commit
//	absent ----------------------> writing ------------> held
//	  |  ^                            |                  |  ^
//	  |  +------- Abort, no room -----+                  |  |
//	  +-- Fill ------------------------------------------+  |
//	  ^                                                  |  |
//	  |         evict, Free, claim, failed tier          v  |
//	  +-- cleanUp (last unpin) ---- dropped <------ held    |
//	                                  ^                     |
//	                  dead meanwhile  |    demote, Promote  |
//	                                moving <---- held ------+
//
// Writing, dropped and moving have an entry in busy. Readers take "writing" for absent and wait for the other two, which
// end by themselves: neither waits for a client.
//
// # Bounds
//
// A tier's bytes: fills wait FillWait for the evictor and are then not kept; writes wait, then go on on a lower tier, and
// are refused (ResourceExhausted) after WriteWait. Open pairs: the clock closes those not used lately; pairs in use may
// exceed the bound. Changes for the next report: past MaxChanges all is reported anew. Memory of what is held: about 64
// bytes a page and 300 a block. Lengths, offsets and block sizes of references: see geometry.valid.
//
// # Locks
//
// Store.mu guards all memory and is never held during I/O or a wait. file.lock (which may be held while waiting) guards
// the making and removing of a file's backing pairs and their headers. The order is: busy entry, file.lock, Store.mu,
// tier's mu; no task waits for a busy entry while it holds file.lock. Reads and page writes hold neither: they pin
// their block, and exclusive work (evict, move, drop) happens only to blocks that nobody pins, under a busy entry.
//
// # Who cleans up
//
// A block that leaves the store takes three steps: it is forgotten (forgetBlock, under mu), its place on the disk is given up
// (vacate, I/O without mu), and its index is free again (takeBusy, under mu). Exactly one task must do the last two:
//
//   - whoever dropped it, if nobody pinned it then;
//   - else its last reader, in unpin;
//   - else, if the index had a busy entry, that entry's owner: a mover looks at block.dead when it is done.
//
// So a busy entry may only stand while its owner will look again. An entry that outlives its owner's last look loses the
// block's room until the next start: both faults of this kind that were found (remove_test.go) were such moments.
//
// # What to change with care
//
// The order of writes in Commit, move and vacate is what a crash is survived by; TestCrashAtEveryOperation and TestDamageAnywhere
// go through it step by step. Accounting (block.used, tier's reservations, the policies' sizes) changes in the same critical
// section as what it accounts for; TestModel and TestTogether compare the sums in the end.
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

// Store is the pages of one worker. It is safe for concurrent use.
type Store struct {
	h      host.Host
	config Config
	log    *slog.Logger
	tiers  []*tier.Tier
	ctx    context.Context // of its background tasks
	cancel context.CancelFunc
	tasks  *host.Group
	kick   *host.Queue[struct{}] // wakes the evictor

	// Counters may be read at any time.
	Counters Counters

	mu       sync.Mutex
	files    fileTree // by inode and version: ordered, so that reports and scrubs are
	policies []eviction.Policy[dfs.BlockID]
	demand   []int64            // bytes that writers wait for, by tier
	room     host.Event         // set, and replaced, when something was evicted
	open     []*backing         // open pairs, for closing the least useful
	hand     int                // of the clock over open
	dirs     []dirSet           // subdirectories that exist, by tier
	changes  changes            // since the last report
	demoted  meter              // what demotion has spent
	promoted meter              // and promotion
	lent     map[*backing]int64 // bytes of pairs that may be lent
	closed   bool
}

// file is one file version. The store's mu guards it.
// INV-7: it is in the tree exactly while something needs it: refs, a block, a busy entry, or a pair that counts a
// block. There is one file in memory for an id at a time, and so one lock.
type file struct {
	id        dfs.FileVersion
	geometry  geometry
	persisted bool
	pinned    bool
	refs      int32 // operations that hold it: it stays in the store's tree
	blocks    blockSet
	busy      map[uint32]*busy // INV-5
	backings  []*backing       // by tier
	lock      *fileLock        // nil while nobody holds it or waits for it
}

// busy marks a block index under exclusive work.
type busy struct {
	done    host.Event
	writing bool // a client's write: readers do not wait for it
}

// block is the pages of one block that are held. The store's mu guards it.
type block struct {
	index  uint32
	dead   bool   // dropped; the last unpin cleans up
	minute uint8  // in which heat was last brought up to date
	heat   uint16 // how much of it was read lately, on a lower tier (promote.go)
	tier   int
	valid  []uint64 // bitmap of pages
	sums   []uint32 // chunk sums, chunksPerPage for each page, the last page's only as many as it has
	pages  int      // set bits
	end    int64    // in the file: behind the last page held. Only that page may be short (INV-6)
	reach  int64    // in the file: behind what was ever written, which is what erasing has to cover
	used   int64    // bytes reserved on the tier
	pins   int
}

// backing is a pair of files on one tier. The store's mu guards it; file.lock its making and removal.
type backing struct {
	file       *file
	tier       int
	data, meta diskFile // nil when not open
	users      int32    // of the open files
	blocks     int32    // that lie on it or are written to it
	sequence   uint64   // of its newest header
	recent     bool     // used since the clock's hand passed
	dropped    bool     // its names are gone
	told       bool     // clients may have its data open, past this store (Local)
	lent       int      // times that it was lent since it was last found not to be any more (Lend)
}

// Open recovers what the tiers hold and starts the background work. A tier whose disk does not work is marked as failed;
// it is an error only when none works.
func Open(ctx context.Context, h host.Host, c Config) (*Store, error) {
	c.setDefaults()
	if len(c.Tiers) == 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open block store", "", "no tiers: configure at least one directory")
	}
	s := &Store{h: h, config: c, log: c.Logger, tasks: host.NewGroup(h, 0), kick: host.NewQueue[struct{}](h, 1),
		room: h.NewEvent(), lent: make(map[*backing]int64), files: newFileTree()}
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
			return nil, dfs.Errorf(dfs.InvalidArgument, "open block store", c.Policy, "no such eviction policy: use one of %v", eviction.Names())
		}
		s.tiers, s.policies = append(s.tiers, t), append(s.policies, policy)
		s.demand, s.dirs = append(s.demand, 0), append(s.dirs, dirSet{})
		switch err := s.claim(t); {
		case dfs.IsKind(err, dfs.Conflict), dfs.IsKind(err, dfs.Corrupted):
			s.cancel()
			return nil, err
		case err != nil:
			failure = err
			s.failTier(len(s.tiers)-1, err)
			continue
		}
		if err := s.recover(ctx, len(s.tiers)-1); err != nil {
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
	s.changes.reset() // the first report says everything
	_ = s.tasks.Go(s.ctx, "evictor", func() error { s.evictLoop(); return nil })
	if c.ScrubBytesPerSecond > 0 {
		_ = s.tasks.Go(s.ctx, "scrub", func() error { s.scrubLoop(); return nil })
	}
	return s, nil
}

// claim calls Config.Claim.
func (s *Store) claim(t *tier.Tier) error {
	if s.config.Claim == nil {
		return nil
	}
	err := s.config.Claim(t)
	if dfs.IsKind(err, dfs.ReadOnly) {
		t.Freeze(err)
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

// anyTierWorks tells whether there is a disk to serve from. A store without one would refuse everything, one by one.
// A tier that is only read counts: it has pages that somebody may want.
func (s *Store) anyTierWorks() bool {
	for _, t := range s.tiers {
		if t.Failed() == nil {
			return true
		}
	}
	return false
}

// Close ends the background work and closes the files. Operations that run meanwhile may fail.
// What was acknowledged is on the disk by then, so that nothing is flushed here: a kill costs no more than a Close.
func (s *Store) Close() {
	s.cancel()
	s.kick.Close()
	_ = s.tasks.Wait(context.WithoutCancel(s.ctx))
	s.mu.Lock()
	s.closed = true
	open := s.open
	s.open = nil
	var idle []diskFile
	for _, b := range open {
		idle = append(idle, b.takeIdle()...)
	}
	s.mu.Unlock()
	closeAll(idle)
}

// Tiers describes the tiers, the fastest first.
func (s *Store) Tiers() []*proto.TierInfo {
	var infos []*proto.TierInfo
	for _, t := range s.tiers {
		infos = append(infos, t.Info())
	}
	return infos
}
