package simjournal

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
)

// Limits, matching those of raftjournal.
const (
	maxInFlight      = 3
	maxBatch         = 64 // entries per message and per call of Apply
	snapshotEntries  = 100_000
	beatsInHeartbeat = 10
	smallMessage     = 64 // size of a message without entries
)

type role int

const (
	follower role = iota
	candidate
	leader
)

// Member is one running Raft member. It implements journal.Journal. The simulator switches
// goroutines only when one blocks, so the fields need no lock. The mutex in the field applying only
// serializes calls to the state machine.
type Member struct {
	q    *Quorum
	node *world.Node
	id   string
	sm   journal.StateMachine
	s    *store

	ctx    context.Context
	cancel context.CancelFunc
	closed bool
	dead   bool // crashed

	role         role
	leaderID     string
	lastContact  time.Duration   // when a leader last made contact or a vote was granted
	timerFired   time.Duration   // when the election timer last fired
	leaderExited time.Duration   // when a leader's process was last found to have exited
	timeout      time.Duration   // current election timeout
	syncs        []time.Duration // when the syncs in progress began, oldest first
	truncations  int             // number of log truncations
	commit       uint64
	applied      uint64
	applying     *host.Mutex // held over calls of the state machine's Apply and Restore
	waiters      []*waiter   // goroutines blocked in waitUntil
	slots        *host.Semaphore
	pending      map[uint64]*pending

	votes        map[string]bool
	peers        map[string]*progress // set only on the leader
	round        uint64               // round is the sequence number of the latest VerifyLeader call.
	transferring bool
	term         uint64 // term in which this member leads, or 0
	reportedTerm uint64 // the last value returned by Leadership
}

// progress is the leader's view of a peer. match is the last index that the peer has acknowledged
// as synced in this term, and is used to advance the commit index. next is the index of the next
// entry to send, and is greater than match.
type progress struct {
	next, match uint64
	lastContact time.Duration
	round       uint64 // round is the highest Member.round that the peer has acknowledged.
	waiting     bool   // a request is in flight
}

var _ journal.Journal = (*Member)(nil)

// Open starts a member as a follower, using the log, vote and snapshot left by its previous
// process. It returns Corrupted if the state machine and the log are inconsistent, which means that
// acknowledged entries are missing. The caller must eventually call Close, or Quorum.Crashed if the
// node crashes.
func (q *Quorum) Open(node *world.Node, id string, sm journal.StateMachine) (*Member, error) {
	s := q.stores[id]
	if s == nil {
		s = &store{learner: true}
		q.stores[id] = s
	}

	m := &Member{q: q, node: node, id: id, sm: sm, s: s, applying: host.NewMutex(node),
		slots: host.NewSemaphore(node, maxInFlight), pending: map[uint64]*pending{}}
	m.ctx, m.cancel = node.WithCancel(context.Background())
	if err := m.recover(); err != nil {
		return nil, err
	}

	m.lastContact, m.timeout = m.now(), m.electionTimeout()
	if len(m.others()) == 0 {
		m.timeout = 0 // There is no leader to wait for.
	}

	q.live[id], q.nodes[id] = m, node
	node.Go("journal ticker", m.tick)
	node.Go("journal failure detector", m.detectFailures)
	node.Go("journal sync", m.syncLog)
	node.Go("journal apply", m.applyLog)
	node.Go("journal snapshots", m.takeSnapshots)
	return m, nil
}

// recover checks that the state machine, the snapshot and the log are contiguous, and restores the
// snapshot if necessary. As in Raft, the commit index is volatile: it restarts at the applied
// index.
func (m *Member) recover() error {
	const op = "open journal"
	s := m.s
	end := s.last()
	if s.snap != nil {
		end = max(end, s.snap.state)
	}
	if applied := m.sm.AppliedIndex(); applied > end {
		return dfs.Errorf(dfs.Corrupted, op, m.id,
			"the state has entry %d, the log ends at %d: entries that were acknowledged are missing", applied, end)
	}

	if s.snap != nil && s.snap.state > m.sm.AppliedIndex() {
		if err := m.restore(s.snap); err != nil {
			return err
		}
	}

	if m.sm.AppliedIndex() < s.trimmed && m.firstDataAfter(m.sm.AppliedIndex()) > s.trimmed && s.snap == nil {
		return dfs.Errorf(dfs.Corrupted, op, m.id, "the state has entry %d, the log begins at %d",
			m.sm.AppliedIndex(), s.first())
	}
	if s.snap != nil {
		m.commit, m.applied = s.snap.index, s.snap.index
	}

	m.commit = max(m.commit, min(m.sm.AppliedIndex(), s.last()))
	m.applied = max(m.applied, m.commit, s.trimmed)
	m.commit = m.applied
	return nil
}

// firstDataAfter returns the index of the first non-internal entry after index.
func (m *Member) firstDataAfter(index uint64) uint64 {
	for i := range m.s.log {
		if e := &m.s.log[i]; e.index > index && !e.internal() {
			return e.index
		}
	}
	return m.s.last() + 1
}

// now returns the world's time instead of the node's clock. Like a monotonic clock, it is
// unaffected by skew.
func (m *Member) now() time.Duration { return m.q.w.Sched.Elapsed() }

// electionTimeout returns a random duration of one to two heartbeat timeouts, to avoid repeated
// split votes.
func (m *Member) electionTimeout() time.Duration {
	h := m.q.timing.Heartbeat
	return h + time.Duration(m.node.Rand().Int64N(int64(h)))
}

// stopped reports whether the member was closed or has crashed.
func (m *Member) stopped() bool { return m.closed || m.dead }

// waiter is a goroutine that waits for a condition.
type waiter struct {
	ok    func() bool
	ready host.Event
}

// notify wakes the goroutines in waitUntil whose conditions now hold. It evaluates the conditions
// on their behalf, because waking every goroutine on every change would dominate the simulation's
// cost.
func (m *Member) notify() {
	over := m.stopped()
	left := m.waiters[:0]
	for _, w := range m.waiters {
		if over || w.ok() {
			w.ready.Set()
		} else {
			left = append(left, w)
		}
	}

	clear(m.waiters[len(left):])
	m.waiters = left
}

// waitUntil blocks until ok returns true. It returns Unavailable if the member stops first. ok is
// called repeatedly from other goroutines, so it must not block or have side effects. If ok is
// already true, waitUntil succeeds even on a stopped member.
func (m *Member) waitUntil(ctx context.Context, op string, ok func() bool) error {
	for !ok() {
		if m.stopped() {
			return errClosed(op)
		}

		w := &waiter{ok, m.node.NewEvent()}
		m.waiters = append(m.waiters, w)
		if err := w.ready.Wait(ctx); err != nil {
			if i := slices.Index(m.waiters, w); i >= 0 {
				m.waiters = slices.Delete(m.waiters, i, i+1)
			}
			return err
		}
	}
	return nil
}

// waitUpTo waits at most d for a condition, and reports whether the member is still running.
func (m *Member) waitUpTo(d time.Duration, ok func() bool) bool {
	ctx, cancel := m.node.WithTimeout(m.ctx, d)
	defer cancel()
	_ = m.waitUntil(ctx, "", ok)
	return !m.stopped()
}

// members returns the latest membership in the log, committed or not.
func (m *Member) members() []journal.Member { return m.s.members(m.q.initial) }

func (m *Member) isMember() bool {
	return slices.ContainsFunc(m.members(), func(x journal.Member) bool { return x.ID == m.id })
}

// others returns the IDs of the other members, in membership order.
func (m *Member) others() []string {
	var ids []string
	for _, x := range m.members() {
		if x.ID != m.id {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// majority reports whether ok is true for a majority of the current members.
func (m *Member) majority(ok func(id string) bool) bool {
	n := 0
	all := m.members()
	for _, x := range all {
		if ok(x.ID) {
			n++
		}
	}
	return n > len(all)/2
}

// send simulates a message to another member: it runs do in a goroutine on the receiver, if the
// receiver is running and reachable. Messages may be silently lost, delayed or reordered. do must
// not refer to the sender's mutable state.
func (m *Member) send(to, name string, bytes int, do func(p *Member)) {
	node := m.q.nodes[to]
	if node == nil || m.stopped() {
		return
	}
	ours := m.cluster()
	m.q.w.Net.SendDatagram(m.node, node, "journal "+name, bytes, func() {
		if p := m.q.live[to]; p != nil && !p.stopped() && (ours == 0 || p.cluster() == 0 || p.cluster() == ours) {
			do(p)
		}
	})
}

// cluster returns the ID of the cluster that the member's state belongs to, or 0 if it has none
// yet.
func (m *Member) cluster() dfs.ClusterID {
	if state, ok := m.sm.(journal.ClusterState); ok {
		return state.Cluster().ID
	}
	return 0
}

// sync waits for the simulated duration of an fsync.
func (m *Member) sync() {
	began := m.now()
	m.syncs = append(m.syncs, began)
	m.node.AwaitDisk()
	t := m.q.timing
	_ = m.node.Sleep(m.ctx, world.LogNormal(m.node.Rand(), t.Sync, t.Spread))

	i := slices.Index(m.syncs, began)
	m.syncs = slices.Delete(m.syncs, i, i+1)
}

// stalled reports whether a sync has been in progress for longer than Timing.Stall.
func (m *Member) stalled() bool {
	return m.q.timing.Stall > 0 && len(m.syncs) > 0 && m.now()-m.syncs[0] > m.q.timing.Stall
}

// becomeFollower makes the member a follower in the given term, which must not be less than its
// current term. Only a higher term clears the vote. The new term is not synced here, because the
// member syncs before it grants any vote or acknowledges any entry in that term.
func (m *Member) becomeFollower(term uint64, leaderID string) {
	if term > m.s.term {
		m.s.term, m.s.vote = term, ""
	}
	if m.role == leader {
		m.stepDown()
	}
	m.role = follower
	m.leaderID = leaderID
	m.notify()
}

// stepDown ends the leadership. Pending proposals fail with an unknown outcome, in index order for
// determinism.
func (m *Member) stepDown() {
	m.note("steps down in term %d", m.term)
	m.term, m.transferring = 0, false
	m.peers = nil
	for _, index := range sortedKeys(m.pending) {
		m.pending[index].resolve(0,
			dfs.Errorf(dfs.NotLeader, "propose", "",
				"leadership was lost during the operation; the proposal may or may not take effect"))
	}
}

func sortedKeys(all map[uint64]*pending) []uint64 { return slices.Sorted(maps.Keys(all)) }

// errClosed returns the error for a stopped member. The caller may retry on another one.
func errClosed(op string) error {
	return dfs.Errorf(dfs.Unavailable, op, "", "the journal is closed")
}

// notLeader returns the error for a request that requires the leader.
func (m *Member) notLeader(op string) error {
	return dfs.Errorf(dfs.NotLeader, op, "", "this member is not the leader: retry on the leader")
}
