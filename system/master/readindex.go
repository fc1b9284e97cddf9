package master

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// readProofTimeout bounds one round; a leader that cannot reach a quorum in this time answers Unavailable.
const readProofTimeout = 3 * time.Second

// readIndex makes reads linearizable (contract C1, raft dissertation section 6.4): each round notes the commit index,
// proves leadership once for all reads that wait, and waits until that index is applied.
type readIndex struct {
	h host.Host
	j journal.Journal
	m *namespace.Machine

	rounds
	proved time.Time // when the newest proof that succeeded began; guarded by mu
}

// leaseAge is how old a proof may be for reads that are content with a lease. A leader gives up by itself after twice that without a
// quorum.
const leaseAge = 100 * time.Millisecond

// Await returns when the applied state may be read with a consistency. Whatever this leader has acknowledged is in the applied state, so
// that only a proof may be missing. A consistency that is not known is the strictest.
func (r *readIndex) Await(ctx context.Context, consistency proto.Consistency) error {
	switch consistency {
	case proto.Consistency_STALE:
		return ctx.Err()
	case proto.Consistency_LEASE:
		r.mu.Lock()
		age := r.h.Now().Sub(r.proved)
		r.mu.Unlock()
		if age >= 0 && age < leaseAge { // a clock that was set back proves nothing
			return ctx.Err()
		}
	}
	return r.Wait(ctx)
}

// readRound is one proof and the readers who wait for it; index and err are written once, before done is set.
type readRound struct {
	done  host.Event
	index uint64
	err   error
}

// Wait returns when the applied state may be read. The error is ctx's, or why leadership could not be proved: then
// nothing may be answered from here.
func (r *readIndex) Wait(ctx context.Context) error {
	_, err := r.join(ctx, r.h, func() (uint64, error) { return 0, r.prove() })
	return err
}

// rounds has all reads that wait share one proof. A read joins the next round, never one under way, whose proof may be older than the read.
type rounds struct {
	mu      sync.Mutex
	next    *readRound
	running bool
}

// join returns what a call of prove returns that begins after this one has. All callers give the same prove.
// prove runs in a task of its own and has to bound its own time: a caller whose ctx ends leaves, and the round goes on for the others.
func (r *rounds) join(ctx context.Context, h host.Host, prove func() (uint64, error)) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &readRound{done: h.NewEvent()}
	}
	round := r.next
	if !r.running {
		r.running = true
		h.Go("read-index", func() { r.run(prove) })
	}
	r.mu.Unlock()
	if err := round.done.Wait(ctx); err != nil {
		return 0, err
	}
	return round.index, round.err
}

// run serves rounds until nobody waits. One task at a time runs (INV: running is true exactly while it does), so that
// under load rounds grow instead of proofs piling up.
func (r *rounds) run(prove func() (uint64, error)) {
	for {
		r.mu.Lock()
		round := r.next
		r.next = nil
		r.running = round != nil
		r.mu.Unlock()
		if round == nil {
			return
		}
		round.index, round.err = prove()
		round.done.Set()
	}
}

// prove notes the commit index before it asks the quorum: an entry that commits after the proof began need not be seen
// by reads that began before, one that was committed before must be. The context is the round's own, since the round
// serves many callers; each of them waits with its own deadline.
func (r *readIndex) prove() error {
	ctx, cancel := r.h.WithTimeout(context.Background(), readProofTimeout)
	defer cancel()
	index, begun := r.j.CommitIndex(), r.h.Now()
	if err := r.j.VerifyLeader(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	r.proved = begun
	r.mu.Unlock()
	return r.m.WaitApplied(ctx, index)
}
