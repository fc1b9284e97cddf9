package leadership

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// CheckTimeout limits one leadership check.
const CheckTimeout = 3 * time.Second

// ReadIndex makes reads linearizable (Ongaro's dissertation, section 6.4). Concurrent reads share
// one round, which notes the commit index, confirms leadership with a quorum, and waits until that
// index is applied.
type ReadIndex struct {
	h     host.Host
	j     journal.Journal
	state *namespace.StateMachine

	rounds Rounds
}

// NewReadIndex returns a ReadIndex for a leader's journal and state machine.
func NewReadIndex(h host.Host, j journal.Journal, state *namespace.StateMachine) *ReadIndex {
	return &ReadIndex{h: h, j: j, state: state}
}

// Await blocks until the applied state may be read with the given consistency. It treats an unknown
// consistency as LINEARIZABLE.
func (r *ReadIndex) Await(ctx context.Context, consistency proto.Consistency) error {
	if consistency == proto.Consistency_STALE {
		return ctx.Err()
	}
	return r.Wait(ctx)
}

// round is one call of a function whose result several callers share. index and err are valid once
// done is set.
type round struct {
	done  host.Event
	index uint64
	err   error
}

// Wait blocks until the applied state may be read linearizably. After an error the caller must not
// serve the read.
func (r *ReadIndex) Wait(ctx context.Context) error {
	_, err := r.rounds.Join(ctx, r.h, func() (uint64, error) { return 0, r.check() })
	return err
}

// Rounds lets concurrent callers share calls of one function. Unlike with a singleflight, a caller
// never joins a call that has already started, whose result might predate the caller. The zero
// value is ready to use.
type Rounds struct {
	mu      sync.Mutex
	next    *round
	running bool
}

// Join returns the result of a call of f that starts after Join was called. All callers must pass
// the same f. The function f runs in its own goroutine and must enforce its own timeout.
func (r *Rounds) Join(ctx context.Context, h host.Host, f func() (uint64, error)) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &round{done: h.NewEvent()}
	}

	next := r.next
	if !r.running {
		r.running = true
		h.Go("read-index", func() { r.run(f) })
	}
	r.mu.Unlock()

	if err := next.done.Wait(ctx); err != nil {
		return 0, err
	}
	return next.index, next.err
}

// run calls f repeatedly until no caller is waiting. Only one goroutine executes run at a time, so
// under load each call of f serves more callers, and calls do not pile up.
func (r *Rounds) run(f func() (uint64, error)) {
	for {
		r.mu.Lock()
		next := r.next
		r.next = nil
		r.running = next != nil
		r.mu.Unlock()
		if next == nil {
			return
		}
		next.index, next.err = f()
		next.done.Set()
	}
}

// check confirms leadership and waits until the commit index is applied. It uses its own context,
// because it serves many callers.
func (r *ReadIndex) check() error {
	ctx, cancel := r.h.WithTimeout(context.Background(), CheckTimeout)
	defer cancel()

	index := r.j.CommitIndex()
	if err := r.j.VerifyLeader(ctx); err != nil {
		return err
	}
	return r.state.WaitApplied(ctx, index)
}
