package raftjournal

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host"
)

// proofs tells whether a quorum has followed this leader since a moment. Raft's own VerifyLeader counts every acknowledgement that
// comes after it was called, also of heartbeats that were sent before: a leader whose process stood still, and was replaced
// meanwhile, finds such answers in its sockets when it goes on, takes them for a proof, and answers reads with old state.
//
// INV-P: an acknowledgement counts for a proof only if its message was sent after the proof had begun, in the same term.
//
// Moments are counted, not timed, so that no clock matters. It is safe for concurrent use.
type proofs struct {
	host host.Host

	mu     sync.Mutex
	moment uint64                    // rises with each proof that begins
	heard  map[raft.ServerID]receipt // of each follower; a removed one's stays, and is not asked for
	news   host.Event                // set at the next acknowledgement; nil while nobody waits for one
}

// receipt is a follower's newest acknowledgement: what was the moment when its message was sent.
type receipt struct{ term, moment uint64 }

func newProofs(h host.Host) *proofs {
	return &proofs{host: h, heard: make(map[raft.ServerID]receipt)}
}

// begin starts a proof: only what is sent from now on counts for the moment that it returns.
func (p *proofs) begin() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moment++
	return p.moment
}

// now is the moment for a message that is about to be sent.
func (p *proofs) now() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.moment
}

// acknowledged notes that a follower accepted a message of term that was sent at moment.
func (p *proofs) acknowledged(id raft.ServerID, term, moment uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := p.heard[id]; last.term > term || last.term == term && last.moment >= moment {
		return
	}
	p.heard[id] = receipt{term, moment}
	if p.news != nil {
		p.news.Set()
		p.news = nil
	}
}

// wait returns when enough of voters have acknowledged a message of term that was sent since the proof began, or with ctx's error.
func (p *proofs) wait(ctx context.Context, voters []raft.ServerID, enough int, term, begun uint64) error {
	for {
		p.mu.Lock()
		count := 0
		for _, id := range voters {
			if r := p.heard[id]; r.term == term && r.moment >= begun {
				count++
			}
		}
		if count >= enough {
			p.mu.Unlock()
			return nil
		}
		if p.news == nil {
			p.news = p.host.NewEvent()
		}
		news := p.news
		p.mu.Unlock()
		if err := news.Wait(ctx); err != nil {
			return err
		}
	}
}

// provingTransport notes which heartbeats are acknowledged. Entries that are sent in a pipeline do not count: each proof asks for
// a heartbeat of its own.
type provingTransport struct {
	resumingTransport
	proofs *proofs
	vigil  *vigil
	pacer  *pacer
}

// Consumer implements raft.Transport: calls come by way of the vigil.
func (t provingTransport) Consumer() <-chan raft.RPC { return t.vigil.rpcs }

// AppendEntries implements raft.Transport.
func (t provingTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	t.pacer.wait(id, args)
	sent := t.proofs.now()
	err := t.NetworkTransport.AppendEntries(id, target, args, resp)
	if err == nil && resp.Success && resp.Term == args.Term {
		t.proofs.acknowledged(id, args.Term, sent)
	}
	return err
}

// VerifyLeader implements journal.Journal: one heartbeat to each follower, shared by the calls that arrive together. Raft's
// own call makes it send them at once, and fails when this member does not lead; what counts as proof is for proofs to say. It
// asks again now and then, so that a lost leadership is told before ctx ends.
func (j *Journal) VerifyLeader(ctx context.Context) error {
	term, begun := j.raft.CurrentTerm(), j.proofs.begin()
	for {
		if err := j.await(ctx, "verify leader", func() raft.Future { return j.raft.VerifyLeader() }); err != nil {
			return err
		}
		voters, enough := j.followers()
		if enough == 0 {
			return nil
		}
		round, cancel := j.host.WithTimeout(ctx, j.config.Timing.Heartbeat)
		err := j.proofs.wait(round, voters, enough, term, begun)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		if j.raft.CurrentTerm() != term {
			return j.raftError(raft.ErrNotLeader, "verify leader")
		}
	}
}

// followers are the other voters, and how many of them make a quorum with this member.
func (j *Journal) followers() (voters []raft.ServerID, enough int) {
	f := j.raft.GetConfiguration() // answers at once, and without an error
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
