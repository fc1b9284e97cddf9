package simjournal

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
)

// append appends an entry to the leader's log and returns its index. The local sync runs in
// parallel with replication (dissertation, section 10.2.1).
func (m *Member) append(e entry) uint64 {
	e.index = m.s.last() + 1
	e.term = m.s.term
	m.s.log = append(m.s.log, e)
	m.notify()
	return e.index
}

// syncLog syncs the log in batches. Entries appended during a sync wait for the next one.
func (m *Member) syncLog() {
	for m.waitUntil(m.ctx, "", func() bool { return m.s.synced < m.s.last() }) == nil {
		target := m.s.last()
		cuts := m.truncations
		if work := m.q.timing.Entry; work > 0 {
			_ = m.node.Compute(m.ctx, work*time.Duration(target-m.s.synced))
		}

		m.sync()
		if m.stopped() {
			return
		}

		if cuts == m.truncations {
			// Advance synced only if the log was not truncated during the sync. After a truncation,
			// the entries up to target may be new ones that have not been synced.
			m.s.synced = max(m.s.synced, target)
			m.advanceCommit()
			m.notify()
		}
	}
}

// advanceCommit commits the highest entry that a majority has synced, and with it all earlier ones,
// but only if that entry is from the current term. An entry from an older term can still be
// overwritten even if a majority has it (section 5.4.2, figure 8). The leader counts toward the
// majority only for entries that it has synced itself.
func (m *Member) advanceCommit() {
	if m.role != leader {
		return
	}

	var have []uint64
	for _, x := range m.members() {
		switch {
		case x.ID == m.id:
			have = append(have, m.s.synced)
		case m.peers[x.ID] != nil:
			have = append(have, m.peers[x.ID].match)
		default:
			have = append(have, 0)
		}
	}

	slices.Sort(have)
	index := have[(len(have)-1)/2]
	if term, ok := m.s.termAt(index); ok && term == m.s.term && index > m.commit {
		m.commit = index
		m.notify()
	}
}

// replicate sends entries or heartbeats to one peer until the term, the leadership or the peer's
// membership ends. It keeps one message in flight, which bounds the backlog of a slow peer and
// batches entries. It resends after a heartbeat timeout without a response.
func (m *Member) replicate(id string, term uint64) {
	p := m.peers[id]
	beat := m.q.timing.Heartbeat / beatsInHeartbeat
	for !m.stopped() && m.role == leader && m.s.term == term && m.peers[id] == p {
		sent := m.now()
		p.waiting = true
		if p.next <= m.s.trimmed {
			m.sendSnapshot(id, p, term)
			m.keepAlive(id, p, term, beat)
		} else {
			m.sendEntries(id, p, term)
			m.waitUpTo(m.q.timing.Heartbeat, func() bool { return !p.waiting || m.s.term != term })
		}

		round, commit := m.round, m.commit
		m.waitUpTo(max(beat-(m.now()-sent), 0), func() bool {
			return m.role != leader || m.s.term != term || p.next <= m.s.last() || m.round > round ||
				p.round < m.round || m.commit > commit
		})
	}
}

// snapshotTimeoutHeartbeats is the number of heartbeat timeouts after which a snapshot is resent.
const snapshotTimeoutHeartbeats = 8

// keepAlive sends heartbeats while it waits for the response to a snapshot, so that the peer does
// not start an election.
func (m *Member) keepAlive(id string, p *progress, term uint64, beat time.Duration) {
	over := func() bool { return !p.waiting || m.role != leader || m.s.term != term }
	for range snapshotTimeoutHeartbeats * beatsInHeartbeat {
		if over() || !m.waitUpTo(beat, over) {
			return
		}
		m.send(id, "beat", smallMessage, func(f *Member) { f.leaderContact(term, m.id) })
	}
}

// leaderContact handles a message from the leader of the current or a later term. A candidate
// reverts to follower (sections 5.1 and 5.2).
func (m *Member) leaderContact(term uint64, from string) {
	if term < m.s.term {
		return
	}
	if term > m.s.term || m.role != follower || m.leaderID != from {
		m.becomeFollower(term, from)
	}
	m.lastContact = m.now()
}

// sendEntries sends an AppendEntries request (section 5.3), which is a heartbeat if it has no
// entries. It copies the entries, because the log may change before they arrive.
func (m *Member) sendEntries(id string, p *progress, term uint64) {
	prev := p.next - 1
	prevTerm, _ := m.s.termAt(prev)
	var entries []entry
	bytes := smallMessage
	for i := p.next; i <= m.s.last() && len(entries) < maxBatch && bytes < journal.MaxEntryBytes; i++ {
		e := m.s.at(i)
		entries = append(entries, *e)
		bytes += e.size()
	}

	commit, round := m.commit, m.round
	m.send(id, "append", bytes, func(f *Member) {
		ok, match, theirs := f.appendEntries(term, m.id, prev, prevTerm, entries, commit)
		f.send(m.id, "append answer", smallMessage, func(*Member) {
			m.handleResponse(p, term, ok, match, theirs, round)
		})
	})
}

// handleResponse processes a follower's response to AppendEntries or a snapshot. A higher term
// deposes the leader, and responses from earlier terms are ignored. Each rejection decreases
// p.next, so the leader eventually finds the index at which the two logs agree. p.match never
// decreases.
func (m *Member) handleResponse(p *progress, term uint64, ok bool, match, theirs, round uint64) {
	if theirs > m.s.term {
		m.lastContact = m.now()
		m.becomeFollower(theirs, "")
		return
	}

	if m.role != leader || m.s.term != term {
		return
	}

	p.waiting = false
	p.lastContact = m.now()
	p.round = max(p.round, round)

	if ok {
		p.match = max(p.match, match)
		p.next = p.match + 1
		m.advanceCommit()
	} else {
		p.next = max(min(match+1, p.next-1), 1)
	}
	m.notify()
}

// appendEntries handles an AppendEntries request (section 5.3). On rejection, match is a hint for
// the leader's next attempt.
//
// The follower acknowledges only after syncing the entries, and rejects the request if its log was
// truncated or its term changed during the sync. It advances its commit index no further than the
// request's last entry, because any later entries in its log may be from another leader.
func (m *Member) appendEntries(
	term uint64, from string, prev, prevTerm uint64, entries []entry, commit uint64,
) (ok bool, match, ours uint64) {
	if term < m.s.term {
		return false, 0, m.s.term
	}

	m.leaderContact(term, from)
	if have, known := m.s.termAt(prev); prev > m.s.trimmed && (!known || have != prevTerm) {
		return false, min(prev-1, m.s.last()), m.s.term
	}

	for _, e := range entries {
		m.storeEntry(e)
	}

	last := prev + uint64(len(entries))
	cuts := m.truncations
	m.notify()

	if m.waitUntil(m.ctx, "", func() bool {
		return m.s.synced >= last || m.truncations != cuts || m.s.term != term
	}) != nil || m.s.term != term || m.truncations != cuts {
		return false, min(prev, m.s.last()), m.s.term
	}

	if lastTerm, _ := m.s.termAt(last); lastTerm == term && last >= commit {
		m.s.learner = false // The member has caught up: it now has every committed entry.
	}
	if to := min(commit, last); to > m.commit {
		m.commit = to
		m.notify()
	}
	return true, last, m.s.term
}

// storeEntry adds one of the leader's entries, truncating any conflicting suffix. If the entry is
// already present, the log is left alone, because a delayed request must not remove acknowledged
// entries.
func (m *Member) storeEntry(e entry) {
	have, known := m.s.termAt(e.index)
	if (known && have == e.term) || e.index <= m.s.trimmed {
		return
	}

	if known {
		if e.index <= m.commit {
			panic("simjournal: a committed entry would be overwritten: two leaders of one term, or a lost sync")
		}
		m.s.truncate(e.index)
		m.truncations++
	}
	m.s.log = append(m.s.log, e)
}

// applicable returns the highest index that is both committed and synced locally. Followers can
// commit an entry before the leader has synced it, and applying it then would leave the state ahead
// of the log after a crash.
func (m *Member) applicable() uint64 { return min(m.commit, m.s.synced) }

// applyLog applies committed entries in order. It holds the mutex m.applying for each batch, so
// that no snapshot is installed in the middle of one.
func (m *Member) applyLog() {
	for m.waitUntil(m.ctx, "", func() bool { return m.applicable() > m.applied }) == nil {
		if m.applying.Lock(m.ctx) != nil {
			return
		}
		m.applyBatch()
		m.applying.Unlock()
		m.notify()
	}
}

// applyBatch applies one batch and completes its proposals. It skips entries that the state machine
// already has. A proposal whose index was taken by an entry of another term fails with NotLeader.
func (m *Member) applyBatch() {
	var batch []journal.Entry
	var all []entry
	have := m.sm.AppliedIndex()
	for i := m.applied + 1; i <= m.applicable() && len(all) < maxBatch; i++ {
		e := m.s.at(i)
		if e == nil { // a snapshot was installed meanwhile
			return
		}
		all = append(all, *e)
		if !e.internal() && e.index > have {
			batch = append(batch, journal.Entry{Index: e.index, Data: e.data})
		}
	}

	var answers []error
	if len(batch) > 0 {
		answers = m.sm.Apply(batch)
	}

	for _, e := range all {
		var answer error
		if len(batch) > 0 && batch[0].Index == e.index {
			answer = answers[0]
			batch, answers = batch[1:], answers[1:]
		}

		m.applied = e.index
		if p := m.pending[e.index]; p != nil {
			if p.term != e.term {
				answer = m.notLeader("propose")
			}
			p.resolve(e.index, answer)
		}

		if e.members != nil && m.role == leader && !m.isMember() {
			m.becomeFollower(m.s.term, "") // the leader removed itself
		}
	}
}

// pending is a proposal in progress. It counts against the limit on concurrent proposals
// (Member.slots) until it is applied, leadership is lost, or the member is closed.
type pending struct {
	m     *Member
	term  uint64
	key   uint64 // key is the proposal's log index, under which it is stored in Member.pending.
	slot  bool
	done  host.Event
	index uint64
	err   error
}

// resolve completes the proposal. Later calls do nothing. It releases the proposal's share of
// Member.slots before waking the caller, so that the caller can propose again immediately.
func (p *pending) resolve(index uint64, err error) {
	if p.done.IsSet() {
		return
	}

	p.index, p.err = index, err
	if p.key != 0 {
		delete(p.m.pending, p.key)
	}
	if p.slot {
		p.m.slots.Release(1)
	}
	p.done.Set()
}

// Wait implements journal.Pending.
func (p *pending) Wait(ctx context.Context) (uint64, error) {
	if err := p.done.Wait(ctx); err != nil {
		return 0, err
	}
	return p.index, p.err
}

// Propose implements journal.Journal. It blocks only while maxInFlight proposals are already in
// progress, and stops waiting when ctx is done. It takes ownership of data.
func (m *Member) Propose(ctx context.Context, data []byte) journal.Pending {
	p := &pending{m: m, done: m.node.NewEvent()}
	if err := journal.CheckEntry(data); err != nil {
		p.resolve(0, err)
		return p
	}
	if err := m.slots.Acquire(ctx, 1); err != nil {
		p.resolve(0, err)
		return p
	}

	p.slot = true
	switch {
	case m.stopped():
		p.resolve(0, errClosed("propose"))
	case m.role != leader || m.transferring:
		p.resolve(0, m.notLeader("propose"))
	default:
		if data == nil {
			data = []byte{}
		}
		p.term = m.s.term
		p.key = m.append(entry{data: data})
		m.pending[p.key] = p
	}
	return p
}

// transferTimeout bounds each wait of a leadership transfer.
const transferTimeout = 10 * time.Second
