// Package handover moves cached blocks to their new roots after the placement has changed. The
// worker that has a block offers it, and the root copies it if it has room. Neither reads an under
// store. Unpersisted blocks stay where they are, because the leader tracks and evacuates them.
//
// Until a worker has offered all such blocks, it is unsettled, and their roots ask it on a miss
// (see placement.Standing). A handover always ends: it skips the blocks for which the root has no
// room, and gives up on a root that keeps failing.
package handover

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/membership"
)

const (
	// startDelay lets clients learn of a change, and their earlier requests end, before a pass.
	startDelay = 2 * time.Second

	// A stray is a block that may belong to another root although no pass will find it: a client
	// has asked the wrong worker for it, or it was unpersisted during the pass. Strays beyond
	// maxStrays stay where they are.
	maxStrays     = 1 << 16
	strayInterval = 10 * time.Second
	strayRounds   = 4
)

// Config describes the worker that a Sender and a Receiver belong to. All fields are required.
type Config struct {
	ID      dfs.WorkerID
	Address string
	Store   *blockstore.Store
	Members *membership.Members
	Pin     *rpc.ClusterPin
	// Replicated reports whether a file may have replication bounds, which the leader enforces.
	Replicated func(dfs.InodeID) bool
	// WritesStopped reports whether the worker is being decommissioned and has finished all writes.
	WritesStopped func() bool
	// Save stores the worker's standing for its next start.
	Save   func(placement.Standing)
	Logger *slog.Logger
}

// Counters holds a Sender's statistics.
type Counters struct {
	Moved     atomic.Int64 // blocks that their new roots have confirmed
	Skipped   atomic.Int64 // blocks whose roots were full, failing or absent
	Remaining atomic.Int64 // blocks that the running pass has yet to examine or offer
}

// Sender offers a worker's blocks to their roots. It is safe for concurrent use.
type Sender struct {
	h       host.Host
	c       Config
	wake    *host.Queue[struct{}]
	leaving atomic.Bool // the worker is being decommissioned
	// hasReplicas is set once a load or a repair has placed a block of another root here. A load
	// leaves no record of how many replicas it wanted, so any block may then be one.
	hasReplicas atomic.Bool

	// Counters may be read at any time.
	Counters Counters

	mu       sync.Mutex
	saved    placement.Standing
	drained  drainResult
	strays   map[dfs.BlockID]stray
	straysAt time.Time // the start of the current round
}

// stray is the state of a block that awaits an offer.
type stray struct {
	rounds  int  // that it has been through
	replica bool // a load or a repair has asked for this copy
}

// drainResult is the outcome of the last pass of a decommissioning worker.
type drainResult struct {
	joined  int64 // from the worker's standing; it changes if the decommissioning is canceled
	final   bool  // all writes had ended before the pass
	skipped int64
}

// NewSender returns a Sender, which does nothing until Run is called.
func NewSender(h host.Host, c Config) *Sender {
	return &Sender{
		h: h, c: c, wake: host.NewQueue[struct{}](h, 1), saved: c.Members.Standing(), strays: map[dfs.BlockID]stray{},
	}
}

// Observe is called after each response of the leader, and starts any work that is due. It does not
// block.
func (s *Sender) Observe(decommissioning bool) {
	s.leaving.Store(decommissioning)
	if s.c.Store.Loaded() && (s.passDue() || s.saveDue() || s.straysDue()) {
		s.wake.TrySend(struct{}{})
	}
}

// Run hands over blocks until ctx ends.
func (s *Sender) Run(ctx context.Context) {
	for ctx.Err() == nil {
		if _, err := s.wake.Recv(ctx); err != nil {
			return
		}

		if s.saveDue() {
			s.save()
		}
		if s.passDue() {
			s.runPass(ctx)
		} else if s.straysDue() {
			s.offerStrays(ctx)
		}
	}
}

// Progress returns nil unless the worker is being decommissioned.
func (s *Sender) Progress() *proto.Handover {
	if !s.leaving.Load() {
		return nil
	}

	result, _ := s.lastDrain()
	return &proto.Handover{
		Done: result.final, SkippedBlocks: result.skipped, RemainingBlocks: max(s.Counters.Remaining.Load(), 0),
	}
}

// lastDrain returns the result of a pass during the current decommissioning, if there is one.
func (s *Sender) lastDrain() (result drainResult, ok bool) {
	joined := s.c.Members.Standing().Joined
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.drained.joined != joined {
		return result, false
	}
	return s.drained, true
}

func (s *Sender) passDue() bool {
	if s.leaving.Load() {
		result, ok := s.lastDrain()
		return !ok || (!result.final && s.c.WritesStopped())
	}
	return s.c.Members.Unsettled() && s.c.Store.NumBlocks() > 0 // The leader settles an empty worker.
}

func (s *Sender) saveDue() bool {
	if s.c.Store.Stalled() != nil { // A write to that disk would hold up a decommissioning.
		return false
	}

	standing := s.c.Members.Standing()
	empty := s.c.Store.NumBlocks() == 0
	s.mu.Lock()
	defer s.mu.Unlock()
	return standing != s.saved && !empty
}

func (s *Sender) save() {
	standing := s.c.Members.Standing()
	s.c.Save(standing)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved = standing
}

// runPass offers all blocks that belong elsewhere, and records that. If it cannot finish, the next
// call of Observe starts another.
func (s *Sender) runPass(ctx context.Context) {
	leaving := s.leaving.Load()
	delay := startDelay
	if !leaving {
		delay += s.c.Members.Jitter()
	}
	if s.h.Sleep(ctx, delay) != nil {
		return
	}

	history, current := s.c.Members.History(ctx)
	if !current {
		return
	}
	self := history.Member(s.c.ID)
	if self == nil || self.Decommissioning != leaving {
		return
	}

	standing := s.c.Members.Standing()
	final := s.c.WritesStopped()
	p := &pass{Sender: s, draining: leaving, abandoned: map[dfs.WorkerID]bool{}}
	if !p.run(ctx, history.Displaced(s.c.ID, standing)) {
		return
	}

	if !leaving {
		s.c.Members.Settle(history.Changed, self.CapacityBytes())
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.drained = drainResult{joined: standing.Joined, final: final, skipped: p.skipped}
}

// AddStray has a block offered to its root soon, if it is then cached and has another root.
func (s *Sender) AddStray(id dfs.BlockID) { s.keepStray(id, stray{}) }

// KeepReplica keeps a stray from becoming an extra copy after its offer.
func (s *Sender) KeepReplica(id dfs.BlockID) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if one, ok := s.strays[id]; ok {
		s.hasReplicas.Store(true)
		one.replica = true
		s.strays[id] = one
	}
}

func (s *Sender) keepStray(id dfs.BlockID, one stray) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.strays) == 0 {
		s.straysAt = s.h.Now()
	}
	if len(s.strays) < maxStrays && one.rounds < strayRounds {
		one.replica = one.replica || s.strays[id].replica
		s.strays[id] = one
	}
}

func (s *Sender) straysDue() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.strays) > 0 && s.h.Now().Sub(s.straysAt).Abs() >= strayInterval
}

// offerStrays makes one attempt for each stray.
func (s *Sender) offerStrays(ctx context.Context) {
	s.mu.Lock()
	strays := s.strays
	s.strays = map[dfs.BlockID]stray{}
	s.mu.Unlock()

	postpone := func(id dfs.BlockID) {
		s.keepStray(id, stray{rounds: strays[id].rounds + 1, replica: strays[id].replica})
	}

	var ids []dfs.BlockID
	for _, id := range slices.SortedFunc(maps.Keys(strays), compareBlocks) {
		if strays[id].rounds == 0 { // It may still be on its way into the cache.
			postpone(id)
		} else if !s.c.Store.IsExtra(id) {
			ids = append(ids, id)
		}
	}

	p := &pass{Sender: s, draining: s.leaving.Load(), offeredStrays: strays}
	for _, d := range p.attempt(ctx, ids) {
		for _, id := range d.blocks {
			postpone(id)
		}
	}
	s.Counters.Remaining.Store(0)
}

func compareBlocks(a, b dfs.BlockID) int {
	return cmp.Or(cmp.Compare(a.File.Inode, b.File.Inode), cmp.Compare(a.File.Version, b.File.Version),
		cmp.Compare(a.Index, b.Index))
}
