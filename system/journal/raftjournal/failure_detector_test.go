package raftjournal

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/testenv"
)

// oneSecondTimeouts makes Raft's own failure detection much slower than the failure detector.
func oneSecondTimeouts(c *Config) {
	c.SegmentBytes = 64 << 10
	c.Timing = Timing{Heartbeat: time.Second, Election: time.Second, Lease: time.Second}
}

// TestFailureDetector checks that no election starts if only one follower suspects that the leader
// has exited. When the leader really exits, a single election must replace it within the heartbeat
// timeout.
func TestFailureDetector(t *testing.T) { testenv.Virtual(t, testFailureDetector) }

func testFailureDetector(t *testing.T) {
	c, leader := startMembers(t, 3, oneSecondTimeouts)
	old := c.running[leader]
	term := old.raft.CurrentTerm()
	other := c.running[(leader+1)%3]
	testenv.Until(t, "the leader is known", func() bool {
		_, id := other.raft.LeaderWithID()
		return id == raft.ServerID(old.config.ID)
	})

	other.detector.mu.Lock()
	other.detector.exit = leaderExit{raft.ServerID(old.config.ID), term, time.Now().Add(time.Hour)}
	other.detector.mu.Unlock()

	other.detector.maybeCampaign(raft.ServerID(old.config.ID), term)
	if old.raft.State() != raft.Leader || other.raft.CurrentTerm() != term {
		t.Fatalf("one member's suspicion caused an election: term %d after %d", other.raft.CurrentTerm(), term)
	}

	other.detector.mu.Lock()
	other.detector.exit = leaderExit{}
	other.detector.mu.Unlock()

	c.running[leader] = nil
	begin := time.Now()
	if err := old.stop(nil); err != nil { // Stop the leader without transferring leadership.
		t.Fatal(err)
	}

	next := waitLeader(t, c)
	if took := time.Since(begin); took > old.config.Timing.Heartbeat*9/10 {
		t.Errorf("failover took %v", took)
	}
	if now := c.running[next].raft.CurrentTerm(); now != term+1 {
		t.Errorf("term %d after %d: votes were split", now, term)
	}
}

// TestGrantsPreVote checks that a member grants a pre-vote only if it suspects that the leader has
// exited, and the candidate is a voter with an up-to-date log.
func TestGrantsPreVote(t *testing.T) { testenv.Virtual(t, testGrantsPreVote) }

func testGrantsPreVote(t *testing.T) {
	c, leader := startMembers(t, 3, oneSecondTimeouts)
	j, candidate := c.running[(leader+1)%3], c.members[(leader+2)%3].ID
	id := raft.ServerID(c.members[leader].ID)
	testenv.Until(t, "the follower knows the leader and has its entries", func() bool {
		_, known := j.raft.LeaderWithID()
		return known == id && j.raft.LastIndex() == c.running[leader].raft.LastIndex()
	})
	index, last, ok := j.detector.lastEntry()
	term := j.raft.CurrentTerm()
	if !ok {
		t.Fatal("cannot read the last entry")
	}

	ask := func(id string, term, index, last uint64) bool {
		return j.detector.grantsPreVote(&raft.RequestPreVoteRequest{
			RPCHeader: raft.RPCHeader{ID: []byte(id)}, Term: term, LastLogIndex: index, LastLogTerm: last,
		})
	}
	if ask(candidate, term+1, index+9, last) {
		t.Error("granted although the leader is alive")
	}

	j.detector.mu.Lock()
	j.detector.exit = leaderExit{id, term, time.Now().Add(time.Hour)}
	j.detector.mu.Unlock()

	for name, got := range map[string]bool{
		"an old term": ask(candidate, term, index+9, last), "an older log": ask(candidate, term+1, index+9, last-1),
		"a shorter log": ask(candidate, term+1, index-1, last), "a stranger": ask("m9", term+1, index+9, last),
	} {
		if got {
			t.Errorf("granted to %s", name)
		}
	}

	if !ask(candidate, term+1, index+9, last) || !ask(candidate, term+1, 1, last+1) {
		t.Error("refused to a newer log")
	}
}
