package simjournal

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/journal"
)

// This file follows the failure detector of package raftjournal, and has the same constants. A
// follower suspects a leader whose process has exited or that has been silent for too long. It then
// campaigns before its election timer fires, and grants the pre-votes of other members.
const (
	campaignStagger      = 40 * time.Millisecond
	preVoteRetryInterval = 5 * time.Millisecond
	preVoteAttempts      = 12
)

// exitDelay is the time from a crash until the followers have seen their connections close and a
// new one refused. The kernel took 4 to 9 ms to close those of an idle master after SIGKILL.
const exitDelay = 6 * time.Millisecond

// announceExit lets the followers that can reach a crashed leader's machine detect the crash.
func (q *Quorum) announceExit(exited *Member) {
	for _, id := range exited.others() {
		m := q.live[id]
		if m == nil || !m.node.Alive() {
			continue
		}

		m.node.Go("journal probe", func() {
			here, there := m.node.Name(), exited.node.Name()
			if m.node.Sleep(m.ctx, exitDelay) == nil && m.leaderID == exited.id && q.live[exited.id] == nil &&
				!q.w.Net.IsCut(here, there) && !q.w.Net.IsCut(there, here) {
				m.leaderExited = m.now()
				m.notify()
			}
		})
	}
}

// suspectsLeader reports whether the member follows a leader that seems to have failed.
func (m *Member) suspectsLeader() bool {
	return m.role == follower && m.leaderID != "" &&
		(m.leaderExited > m.lastContact || m.now()-m.lastContact > m.q.timing.Heartbeat*3/2)
}

// detectFailures checks the leader periodically, and as soon as its process exits.
func (m *Member) detectFailures() {
	for seen := m.leaderExited; m.waitUpTo(m.q.timing.Heartbeat/5, func() bool { return m.leaderExited != seen }); {
		seen = m.leaderExited
		if m.suspectsLeader() && m.mayCampaign() {
			m.campaignEarly()
		}
	}
}

// campaignEarly requests pre-votes while the member suspects its leader. Members take turns in
// membership order, to avoid split votes.
func (m *Member) campaignEarly() {
	voters := slices.DeleteFunc(slices.Clone(m.members()), func(x journal.Member) bool { return x.ID == m.leaderID })
	rank := slices.IndexFunc(voters, func(x journal.Member) bool { return x.ID == m.id })
	wait := campaignStagger * time.Duration(rank)
	for range preVoteAttempts {
		if m.node.Sleep(m.ctx, wait) != nil || !m.suspectsLeader() {
			return
		}
		m.requestVotes(true, m.s.term+1)
		wait = preVoteRetryInterval
	}
}
