package simjournal

import (
	"fmt"
	"time"
)

// tick runs the election timer of a follower and the lease check of a leader. The election timeout
// is randomized for each attempt (section 5.2) and restarts on contact with a leader or after
// granting a vote.
func (m *Member) tick() {
	for !m.stopped() {
		if m.role == leader {
			if m.node.Sleep(m.ctx, m.q.timing.Lease/4) != nil {
				return
			}
			m.checkLease()
			continue
		}

		wait := max(m.lastContact, m.timerFired) + m.timeout - m.now()
		if wait > 0 {
			if m.node.Sleep(m.ctx, wait) != nil {
				return
			}
			continue // the leader may have made contact meanwhile
		}

		m.timerFired, m.timeout, m.leaderID = m.now(), m.electionTimeout(), ""
		if m.mayCampaign() && m.role != leader {
			m.requestVotes(true, m.s.term+1)
		}
	}
}

// mayCampaign reports whether the member may request votes. A learner, which is a member that
// started with an empty disk, may do so only while its log is still empty, in order to bootstrap a
// new cluster.
func (m *Member) mayCampaign() bool {
	return m.isMember() && !m.stalled() && (!m.s.learner || m.s.last() == 0)
}

// checkLease makes a leader step down if it has had no contact with a majority for a whole lease
// (dissertation, section 6.2). Safety does not depend on this, because commits and VerifyLeader
// both need a majority. A leader whose disk is stalled steps down too, unless it is alone.
func (m *Member) checkLease() {
	if m.role != leader {
		return
	}

	since := m.now() - m.q.timing.Lease
	inContact := m.majority(func(id string) bool {
		return id == m.id || (m.peers[id] != nil && m.peers[id].lastContact >= since)
	})
	if !inContact || (m.stalled() && len(m.others()) > 0) {
		m.becomeFollower(m.s.term, "")
		m.lastContact = m.now()
	}
}

// requestVotes starts an election or, if pre is set, a pre-vote. A pre-vote does not increment the
// term, so a member that rejoins after a partition does not depose the leader (dissertation,
// section 9.6).
//
// A real election syncs the term and the vote before sending any request; otherwise a member could
// crash and vote again in the same term.
func (m *Member) requestVotes(pre bool, term uint64) {
	if !pre {
		m.s.term, m.s.vote = term, m.id
		m.role, m.s.learner = candidate, false
		m.leaderID = ""
		m.note("requests votes in term %d", term)
		m.notify()
		m.sync()
		if d := m.q.timing.ElectionOverhead; d > 0 {
			_ = m.node.Sleep(m.ctx, d) // The check below handles a stop.
		}
		if m.stopped() || m.s.term != term || m.role != candidate {
			return
		}
	}

	votes := map[string]bool{m.id: true}
	m.votes = votes
	last := m.s.last()
	lastTerm, _ := m.s.termAt(last)

	won := func() {
		switch {
		case m.stopped() || m.role == leader || !m.majority(func(id string) bool { return votes[id] }):
		case pre && m.s.learner && len(votes) < len(m.members()): // bootstrap requires every member
		case pre && m.s.term+1 == term:
			votes = nil // ignore further responses
			m.requestVotes(false, term)
		case !pre && m.s.term == term && m.role == candidate:
			m.becomeLeader()
		}
	}

	for _, id := range m.others() {
		m.send(id, "vote", smallMessage, func(p *Member) {
			granted, theirs := p.vote(pre, term, m.id, last, lastTerm)
			p.send(m.id, "vote answer", smallMessage, func(*Member) {
				if m.stopped() {
					return
				}
				if theirs > m.s.term && !granted {
					m.becomeFollower(theirs, "")
					return
				}
				if granted && votes != nil {
					votes[p.id] = true
					won()
				}
			})
		})
	}
	won()
}

// vote handles a vote request. It grants the vote if the candidate's log is at least as up to date
// (section 5.4.1) and the member has not voted for another candidate. It rejects a pre-vote while
// it has a leader that it does not suspect.
//
// A higher term makes the member a follower even if it rejects the vote (section 5.1). The vote is
// synced before the response, and withdrawn if the term changes meanwhile.
func (m *Member) vote(pre bool, term uint64, candidate string, last, lastTerm uint64) (granted bool, ours uint64) {
	if term < m.s.term {
		return false, m.s.term
	}

	mine := m.s.last()
	myTerm, _ := m.s.termAt(mine)
	upToDate := lastTerm > myTerm || (lastTerm == myTerm && last >= mine)
	upToDate = upToDate && (!m.s.learner || last == 0) // a learner votes only in the bootstrap election
	if pre {
		leaderless := m.role != leader && m.leaderID == "" && m.now()-m.lastContact >= m.q.timing.Heartbeat*9/10
		return upToDate && (leaderless || m.suspectsLeader()), m.s.term
	}
	if term > m.s.term {
		m.becomeFollower(term, "")
	}
	if !upToDate || (m.s.vote != "" && m.s.vote != candidate) {
		return false, m.s.term
	}

	m.s.vote, m.s.learner = candidate, false
	m.lastContact = m.now()
	m.sync()
	return m.s.term == term, m.s.term
}

// becomeLeader starts a term as leader. It appends a no-op entry, which commits the entries of
// earlier terms so that reads can be served (sections 5.4.2 and 8). Every peer counts as just
// contacted, so that the leader's lease does not expire immediately.
func (m *Member) becomeLeader() {
	term := m.s.term
	m.role = leader
	m.leaderID = m.id
	m.term = term
	m.transferring = false
	m.peers = map[string]*progress{}
	m.note("leads term %d", term)
	m.append(entry{})

	for _, id := range m.others() {
		m.startPeer(id)
	}
	m.notify()
}

// note reports an election event to the world's observer.
func (m *Member) note(format string, term uint64) {
	m.q.w.Note(m.id, "leadership", fmt.Sprintf(format, term))
}

// startPeer starts replicating to a member, beginning at the last entry (section 5.3).
func (m *Member) startPeer(id string) {
	if m.peers[id] != nil {
		return
	}
	m.peers[id] = &progress{next: m.s.last(), lastContact: m.now()}
	term := m.s.term
	m.node.Go("journal replicate", func() { m.replicate(id, term) })
}

// timeoutNow starts an election for a leadership transfer. It skips the pre-vote, which would fail
// because the other members still have a leader (dissertation, section 3.10).
func (m *Member) timeoutNow(term uint64) {
	if m.s.term == term && m.role != leader && m.mayCampaign() {
		m.lastContact = m.now()
		m.requestVotes(false, term+1)
	}
}

// mostAdvanced returns the follower with the longest matching log, or "" if there is none.
func (m *Member) mostAdvanced() string {
	best := ""
	for _, id := range m.others() {
		if p := m.peers[id]; p != nil && (best == "" || p.match > m.peers[best].match) {
			best = id
		}
	}
	return best
}

// transferTo waits for a follower to catch up, makes it start an election, and reports whether this
// member lost the leadership. timeout bounds each of the two waits. After a failure the leader
// accepts proposals again, although the follower may still win a late election.
func (m *Member) transferTo(to string, timeout time.Duration) bool {
	term := m.s.term
	leads := func() bool { return m.role == leader && m.s.term == term }
	m.transferring = true
	m.waitUpTo(timeout, func() bool { return !leads() || (m.peers[to] != nil && m.peers[to].match >= m.s.last()) })
	if leads() {
		m.send(to, "elect", smallMessage, func(p *Member) { p.timeoutNow(term) })
		m.waitUpTo(timeout, func() bool { return !leads() })
	}
	m.transferring = m.transferring && !leads()
	return !leads()
}
