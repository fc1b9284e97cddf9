package raftjournal

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host"
)

// leaderChecks implements the leadership check of Raft's ReadIndex protocol. It is safe for
// concurrent use.
//
// Raft's own VerifyLeader counts every acknowledgement that arrives after the call, even for
// heartbeats sent earlier. A leader that was paused and deposed can find such responses in its
// sockets and serve stale reads. Here an acknowledgement counts only if its request was sent after
// the check began, in the same term. Sequence numbers order these events, so no clock is involved.
type leaderChecks struct {
	host host.Host

	mu       sync.Mutex
	sequence uint64                        // incremented when a check begins
	acks     map[raft.ServerID]followerAck // the latest from each follower; never pruned
	nextAck  host.Event                    // set at the next acknowledgement; nil if no check is waiting
}

// followerAck records the term and the sequence number at which an acknowledged request was sent.
type followerAck struct{ term, sequence uint64 }

func newLeaderChecks(h host.Host) *leaderChecks {
	return &leaderChecks{host: h, acks: make(map[raft.ServerID]followerAck)}
}

// begin starts a check and returns its sequence number.
func (p *leaderChecks) begin() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sequence++
	return p.sequence
}

// current returns the sequence number for a request that is about to be sent.
func (p *leaderChecks) current() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sequence
}

// acknowledged records that a follower accepted a request sent in term at sequence.
func (p *leaderChecks) acknowledged(id raft.ServerID, term, sequence uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := p.acks[id]; last.term > term || (last.term == term && last.sequence >= sequence) {
		return
	}
	p.acks[id] = followerAck{term, sequence}
	if p.nextAck != nil {
		p.nextAck.Set()
		p.nextAck = nil
	}
}

// wait blocks until ctx ends or enough voters have acknowledged a request. A request counts only if
// it was sent in the given term, with a sequence number of at least begun.
func (p *leaderChecks) wait(ctx context.Context, voters []raft.ServerID, enough int, term, begun uint64) error {
	for {
		p.mu.Lock()
		count := 0
		for _, id := range voters {
			if r := p.acks[id]; r.term == term && r.sequence >= begun {
				count++
			}
		}

		if count >= enough {
			p.mu.Unlock()
			return nil
		}
		if p.nextAck == nil {
			p.nextAck = p.host.NewEvent()
		}

		nextAck := p.nextAck
		p.mu.Unlock()

		if err := nextAck.Wait(ctx); err != nil {
			return err
		}
	}
}

// memberTransport is the transport that Raft uses. It records acknowledgements for leadership
// checks, rate-limits catch-up, and routes incoming RPCs through the failure detector. Pipelined
// appends do not count as acknowledgements; each check triggers its own heartbeat.
type memberTransport struct {
	resumingTransport
	checks   *leaderChecks
	detector *failureDetector
	limiter  *catchUpLimiter
}

// Consumer implements raft.Transport. It returns the RPCs that the failure detector forwards.
func (t memberTransport) Consumer() <-chan raft.RPC { return t.detector.rpcs }

// AppendEntries implements raft.Transport.
func (t memberTransport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if t.detector.fenced.Load() {
		return errFenced
	}

	t.limiter.wait(id, args)
	sent := t.checks.current()
	err := t.NetworkTransport.AppendEntries(id, target, args, resp)
	if err == nil && resp.Success && resp.Term == args.Term {
		t.checks.acknowledged(id, args.Term, sent)
	}
	return err
}

// VerifyLeader implements journal.Journal. It costs one heartbeat per follower, shared by
// concurrent calls. Raft's VerifyLeader triggers the heartbeats and fails on a non-leader, while
// leaderChecks decides which acknowledgements count. The heartbeats are repeated periodically, so
// that lost leadership is reported before ctx ends.
func (j *Journal) VerifyLeader(ctx context.Context) error {
	term := j.raft.CurrentTerm()
	begun := j.checks.begin()
	for {
		if err := j.await(ctx, "verify leader", func() raft.Future { return j.raft.VerifyLeader() }); err != nil {
			return err
		}

		voters, enough := j.followers()
		if enough == 0 {
			return nil
		}

		round, cancel := j.host.WithTimeout(ctx, j.config.Timing.Heartbeat)
		err := j.checks.wait(round, voters, enough, term, begun)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		if j.raft.CurrentTerm() != term {
			return j.raftError(raft.ErrNotLeader, "verify leader")
		}
	}
}

// followers returns the other voters, and how many of them form a majority with this member.
func (j *Journal) followers() (voters []raft.ServerID, enough int) {
	f := j.raft.GetConfiguration() // never blocks or fails
	self := 0
	for _, s := range f.Configuration().Servers {
		switch {
		case s.Suffrage != raft.Voter:
		case string(s.ID) == j.config.ID:
			self = 1
		default:
			voters = append(voters, s.ID)
		}
	}
	return voters, (len(voters)+self)/2 + 1 - self
}
