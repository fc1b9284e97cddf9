// Package simjournal is a deterministic Raft implementation for the simulator. It replaces
// raftjournal, whose hashicorp/raft uses the real clock and its own randomness, and implements the
// same journal.Journal contract. It supports pre-vote, snapshots, single-server membership changes
// and leadership transfer. Section numbers refer to Ongaro and Ousterhout (2014), or to Ongaro's
// dissertation where noted.
//
// Each member's term, vote, log and snapshot are in a store that outlives the process. A crash
// discards the unsynced part of the log and all other state.
//
// # Invariants
//
//   - Election safety: a term has at most one leader, because a vote is synced before it is
//     granted.
//   - Log matching: two logs with an entry of the same index and term are identical up to that
//     entry.
//   - Leader completeness: a committed entry is never overwritten. Member.storeEntry panics if it
//     would be.
//   - The state machine receives only entries that are committed and synced locally, so it is never
//     ahead of the log after a crash.
//
// # Empty members and other clusters
//
// The rules are those of raftjournal. A member that starts on an empty store may have lost entries
// that it acknowledged, so it is a learner: it neither votes nor campaigns until it has caught up
// with a leader. Empty members bootstrap a cluster only if all initial members are reachable and
// empty. Members ignore messages from another cluster.
//
// # Proposals
//
// Propose waits for a slot, appends to the leader's log, and returns. One goroutine syncs the log
// in batches, and one per peer replicates it, a message at a time. Each acknowledgement or sync may
// advance the commit index, after which the apply goroutine passes the entries to the state machine
// and completes the proposals.
//
// # Waiting
//
// Goroutines wait for conditions on the member's fields with Member.waitUntil, and code that
// changes a field calls Member.notify. After any wait, the term, the role and the log may have
// changed, and the member may have stopped.
package simjournal

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
)

// Timing holds the journal's timeouts and costs. Lease does not exceed Heartbeat, so that a
// partitioned leader steps down before its followers elect a new one. That order is not required
// for safety.
type Timing struct {
	// Heartbeat is the election timeout. A follower starts an election after a random time between
	// Heartbeat and twice that without contact from a leader.
	Heartbeat time.Duration
	Lease     time.Duration // a leader steps down after this long without a majority
	Stall     time.Duration // a leader steps down if a sync takes this long; 0 means never
	Sync      time.Duration // duration of a log fsync
	Snapshot  int           // entries between snapshots; 0 means 100,000
	// Spread is the random variation of sync times around the median Sync; see world.LogNormal.
	Spread float64
	Entry  time.Duration // CPU time per entry written
	// ElectionOverhead is a fixed delay before a candidate sends its vote requests. It models costs
	// of a real election that are not simulated.
	ElectionOverhead time.Duration
}

func (t Timing) snapshot() int {
	if t.Snapshot > 0 {
		return t.Snapshot
	}
	return snapshotEntries
}

// DefaultSync is the duration of a sync in runs without a calibrated model.
const DefaultSync = 300 * time.Microsecond

// Quorum holds the stores and the running members of one Raft cluster. Members look each other up
// by ID and communicate through Net.SendDatagram; their addresses are unused.
type Quorum struct {
	w       *world.World
	timing  Timing
	initial []journal.Member
	stores  map[string]*store
	live    map[string]*Member
	nodes   map[string]*world.Node

	lastVerified time.Duration // see LastVerified
}

// NewQuorum returns a cluster with the given initial members, none of which is running.
func NewQuorum(w *world.World, initialMembers []journal.Member, timing Timing) *Quorum {
	return &Quorum{
		w: w, timing: timing, initial: initialMembers, stores: map[string]*store{}, live: map[string]*Member{},
		nodes: map[string]*world.Node{},
	}
}

// entry is one log record. data is nil in internal entries (no-ops and membership changes).
type entry struct {
	index, term uint64
	data        []byte
	members     []journal.Member // set in a membership change
}

func (e *entry) internal() bool { return e.data == nil }

const entryOverheadBytes = 32

func (e *entry) size() int { return len(e.data) + entryOverheadBytes }

// snapshot is the state up to an index. It is immutable and shared between members.
type snapshot struct {
	index, term uint64
	state       uint64 // the state machine's applied index, which may be ahead of index
	members     []journal.Member
	files       map[string][]byte
}

// store is a member's durable state. The field synced never exceeds the last index, and log is
// contiguous from the index trimmed+1.
//
// The term, vote and snapshot become durable as soon as they are set. They survive a crash even if
// the following call of Member.sync has not finished.
type store struct {
	term        uint64
	vote        string
	snap        *snapshot
	log         []entry // entries after trimmed
	synced      uint64  // last index that survives a crash
	trimmed     uint64  // index of the last compacted entry
	trimmedTerm uint64  // term of that entry

	// recovered is the cluster identity assigned by Quorum.Recover. If it is zero, the identity in
	// the state machine applies.
	recovered dfs.Cluster
	restored  bool // that identity began with a backup
	// learner is set while a member that started with an empty disk has neither caught up with a
	// leader nor voted in the cluster's first election.
	learner bool

	scanned uint64           // last index scanned for membership changes
	changed []journal.Member // latest membership change found, or nil
}

func (s *store) last() uint64 { return s.trimmed + uint64(len(s.log)) }

// first returns the index of the oldest entry, or 0 if the log is empty.
func (s *store) first() uint64 {
	if len(s.log) == 0 {
		return 0
	}
	return s.trimmed + 1
}

// at returns the entry at index, or nil if the log does not have it.
func (s *store) at(index uint64) *entry {
	if index <= s.trimmed || index > s.last() {
		return nil
	}
	return &s.log[index-s.trimmed-1]
}

// termAt returns the term of the entry at index, and whether it is known. The term remains known
// for the last compacted entry and for the snapshot's last entry, because the AppendEntries
// consistency check needs it (section 5.3).
func (s *store) termAt(index uint64) (uint64, bool) {
	if e := s.at(index); e != nil {
		return e.term, true
	}
	switch {
	case index == s.trimmed:
		return s.trimmedTerm, true
	case s.snap != nil && index == s.snap.index:
		return s.snap.term, true
	}
	return 0, false
}

// truncate removes the entries from index on. It lowers synced accordingly, so that entries
// appended later at those indexes are synced again.
func (s *store) truncate(index uint64) {
	if index <= s.last() {
		s.log = s.log[:index-s.trimmed-1]
		s.synced = min(s.synced, index-1)
		s.scanned, s.changed = s.trimmed, nil
	}
}

// trim removes the entries up to index. It copies the remaining entries to a new slice, so that the
// memory of the removed ones can be freed.
func (s *store) trim(index uint64) {
	if index <= s.trimmed {
		return
	}
	index = min(index, s.last())
	term, _ := s.termAt(index)
	s.log = append([]entry(nil), s.log[index-s.trimmed:]...)
	s.trimmed, s.trimmedTerm = index, term
	s.scanned, s.changed = index, nil // Membership changes in the trimmed entries are now in the snapshot.
}

// crash discards the unsynced entries.
func (s *store) crash() { s.truncate(s.synced + 1) }

// members returns the latest membership in the log, committed or not (dissertation, section 4.1).
// It scans each entry only once, because the leader calls it for every response.
func (s *store) members(initial []journal.Member) []journal.Member {
	if s.scanned < s.trimmed {
		s.scanned, s.changed = s.trimmed, nil // a snapshot was installed
	}

	for ; s.scanned < s.last(); s.scanned++ {
		if m := s.at(s.scanned + 1).members; m != nil {
			s.changed = m
		}
	}

	if s.changed != nil {
		return s.changed
	}
	if s.snap != nil {
		return s.snap.members
	}
	return initial
}

// Committed returns the highest commit index of any running member.
func (q *Quorum) Committed() uint64 {
	highest := uint64(0)
	for _, id := range slices.Sorted(maps.Keys(q.live)) {
		highest = max(highest, q.live[id].commit)
	}
	return highest
}

// Wipe erases the store of a stopped member.
func (q *Quorum) Wipe(id string) { delete(q.stores, id) }

// Disk is what a member has stored. The zero value is an empty disk.
type Disk struct{ s *store }

// SwapDisk replaces the disk of a stopped member and returns the previous one.
func (q *Quorum) SwapDisk(id string, d Disk) Disk {
	previous := Disk{q.stores[id]}
	q.stores[id] = d.s
	return previous
}

// Recover models disaster recovery after the loss of a majority. All initial members must be
// stopped. Recover keeps the most recent log, so that no committed entry is lost, and assigns the
// cluster the new identity c. The other members get a copy of that log, as if they had been added
// again. Recover returns the ID of the member whose log was kept.
func (q *Quorum) Recover(c dfs.Cluster) (survivor string) {
	lastTerm := func(s *store) uint64 { term, _ := s.termAt(s.last()); return term }
	survivor = slices.MaxFunc(q.initial, func(a, b journal.Member) int {
		x, y := q.stores[a.ID], q.stores[b.ID]
		return cmp.Or(cmp.Compare(lastTerm(x), lastTerm(y)), cmp.Compare(x.last(), y.last()))
	}).ID
	q.stores[survivor].recovered = c
	q.stores[survivor].restored = false

	for _, m := range q.initial {
		s := *q.stores[survivor]
		s.log = slices.Clone(s.log)
		q.stores[m.ID] = &s
	}
	return survivor
}

// Backup returns a copy of a member's disk.
func (q *Quorum) Backup(id string) Disk {
	s := *q.stores[id]
	s.log = slices.Clone(s.log)
	return Disk{&s}
}

// Restored returns a new disk with the contents of the backup d and the cluster identity c.
func (d Disk) Restored(c dfs.Cluster) Disk {
	s := *d.s
	s.log = slices.Clone(s.log)
	s.recovered = c
	s.restored = true
	return Disk{&s}
}

// HasLearner reports whether some initial member has an empty disk, or started with one and has not
// yet caught up with the leader.
func (q *Quorum) HasLearner() bool {
	return slices.ContainsFunc(q.initial, func(m journal.Member) bool {
		return q.stores[m.ID] == nil || q.stores[m.ID].learner
	})
}

// Killed is like Crashed after world.Node.Kill: the member keeps its whole log.
func (q *Quorum) Killed(id string) {
	if s := q.stores[id]; s != nil {
		s.synced = s.last()
	}
	q.Crashed(id)
}

// LastVerified returns when the latest successful call of VerifyLeader on any member began.
func (q *Quorum) LastVerified() time.Duration { return q.lastVerified }

// Crashed discards a member's unsynced state after its process has crashed. Call it after
// world.Node.Crash.
func (q *Quorum) Crashed(id string) {
	if m := q.live[id]; m != nil {
		m.dead = true
		delete(q.live, id)
		q.announceExit(m)
	}
	if s := q.stores[id]; s != nil {
		s.crash()
	}
}
