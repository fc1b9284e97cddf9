// Package memjournal implements a single-member journal without persistence, for tests and
// single-process clusters. Proposals commit immediately, and whatever the state machine has not
// flushed is lost with the process. As in raftjournal, a separate goroutine applies proposals and
// up to three may be in flight. It runs on any host.
package memjournal

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
)

// MemberID is the ID of the only member, which is always the leader.
const MemberID = "memory"

// inFlight is the number of proposals that can be queued before Propose blocks.
const inFlight = 3

// Open starts a journal whose first entry follows sm's applied index. The caller must close it.
func Open(h host.Host, sm journal.StateMachine) *Journal {
	j := &Journal{host: h, sm: sm, last: sm.AppliedIndex(), closed: h.NewEvent(), stopped: h.NewEvent()}
	j.queue = host.NewQueue[*pending](h, inFlight)
	j.order = host.NewMutex(h)
	h.Go("memjournal", j.apply)
	return j
}

// Journal implements journal.Journal. Indexes are consecutive, and are assigned in the order in
// which proposals are queued and applied.
//
// order is held while waiting for space in the queue. mu is the innermost lock; it is never held
// while blocking or while calling a state machine method other than AppliedIndex.
type Journal struct {
	host    host.Host
	sm      journal.StateMachine
	queue   *host.Queue[*pending]
	order   *host.Mutex // keeps index order equal to queue order
	closed  host.Event
	stopped host.Event

	mu       sync.Mutex
	last     uint64 // index of the last proposal
	reported bool   // Leadership has already returned term 1
}

var _ journal.Journal = (*Journal)(nil)

// pending is a queued proposal or barrier.
type pending struct {
	entry   journal.Entry
	barrier bool
	done    host.Event
	err     error
}

// Wait implements journal.Pending. It may be called repeatedly and concurrently.
func (p *pending) Wait(ctx context.Context) (uint64, error) {
	if err := p.done.Wait(ctx); err != nil {
		return 0, err
	}
	return p.entry.Index, p.err
}

// resolve completes p. It is called once, by the proposer if p could not be queued and otherwise by
// the apply goroutine.
func (p *pending) resolve(err error) {
	p.err = err
	p.done.Set()
}

// errClosed returns Unavailable, so that the client retries on another master.
func errClosed(op string) error {
	return dfs.Errorf(dfs.Unavailable, op, "", "the journal is closed")
}

// Propose implements journal.Journal.
func (j *Journal) Propose(ctx context.Context, data []byte) journal.Pending {
	p := &pending{done: j.host.NewEvent()}
	if err := j.enqueue(ctx, p, data); err != nil {
		p.resolve(err)
	}
	return p
}

// enqueue assigns the next index to p and queues it.
func (j *Journal) enqueue(ctx context.Context, p *pending, data []byte) error {
	if err := journal.CheckEntry(data); err != nil {
		return err
	}

	if err := j.order.Lock(ctx); err != nil {
		return err
	}
	// Hold the j.order mutex until p is queued, so that a caller that gives up leaves no gap in the
	// indexes.
	defer j.order.Unlock()

	p.entry = journal.Entry{Index: j.CommitIndex() + 1, Data: data}
	switch err := j.queue.Send(ctx, p); err {
	case nil:
	case host.ErrQueueClosed:
		return errClosed("propose")
	default:
		return err
	}

	j.mu.Lock()
	j.last = p.entry.Index
	j.mu.Unlock()
	return nil
}

// apply passes batches of queued proposals to the state machine until the queue is closed.
func (j *Journal) apply() {
	defer j.stopped.Set()
	for {
		p, err := j.queue.Recv(context.Background())
		if err != nil {
			return
		}

		batch := []*pending{p}
		for len(batch) < inFlight {
			more, ok := j.queue.TryRecv()
			if !ok {
				break
			}
			batch = append(batch, more)
		}
		j.applyBatch(batch)
	}
}

// applyBatch applies all proposals of a batch in one call and then resolves them. A barrier in the
// batch may therefore complete late, but never early.
func (j *Journal) applyBatch(batch []*pending) {
	var entries []journal.Entry
	for _, p := range batch {
		if !p.barrier {
			entries = append(entries, p.entry)
		}
	}

	var results []error
	if len(entries) > 0 {
		results = j.sm.Apply(entries)
	}

	for _, p := range batch {
		if p.barrier {
			p.resolve(nil)
			continue
		}
		p.resolve(results[0])
		results = results[1:]
	}
}

// Barrier implements journal.Journal. Like Propose, it blocks while the queue is full.
func (j *Journal) Barrier(ctx context.Context) error {
	if j.closed.IsSet() {
		return errClosed("barrier")
	}

	marker := &pending{done: j.host.NewEvent(), barrier: true}
	if err := j.queue.Send(ctx, marker); err != nil {
		if err == host.ErrQueueClosed {
			return errClosed("barrier")
		}
		return err
	}

	_, err := marker.Wait(ctx)
	return err
}

// VerifyLeader implements journal.Journal.
func (j *Journal) VerifyLeader(context.Context) error {
	if j.closed.IsSet() {
		return errClosed("verify leader")
	}
	return nil
}

// CommitIndex implements journal.Journal. The state machine may briefly be ahead of j.last.
func (j *Journal) CommitIndex() uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return max(j.last, j.sm.AppliedIndex())
}

// Leadership implements journal.Journal. The first call reports term 1, and later calls block.
func (j *Journal) Leadership(ctx context.Context) (uint64, error) {
	j.mu.Lock()
	reported := j.reported
	j.reported = true
	j.mu.Unlock()

	if !reported && !j.closed.IsSet() {
		return 1, nil
	}
	if err := j.closed.Wait(ctx); err != nil {
		return 0, err
	}
	return 0, errClosed("watch leadership")
}

// Leader implements journal.Journal.
func (j *Journal) Leader() string { return MemberID }

// Members implements journal.Journal. It also works after Close.
func (j *Journal) Members(context.Context) ([]journal.Member, error) {
	return []journal.Member{{ID: MemberID, Voter: true, Leader: true}}, nil
}

// errSingleMember returns the error for operations that need a second member.
func errSingleMember(op string) error {
	return dfs.Errorf(dfs.UnsupportedFeature, op, "",
		"the in-memory journal supports only one member: use the Raft journal")
}

// Add implements journal.Journal.
func (j *Journal) Add(context.Context, journal.Member) error { return errSingleMember("add member") }

// Remove implements journal.Journal.
func (j *Journal) Remove(context.Context, string) error { return errSingleMember("remove member") }

// Transfer implements journal.Journal.
func (j *Journal) Transfer(context.Context, string) error {
	return errSingleMember("transfer leadership")
}

// Snapshot implements journal.Journal. There is no log to trim, so it only returns the flushed
// index.
func (j *Journal) Snapshot(context.Context) (uint64, error) { return j.sm.FlushedIndex(), nil }

// Status implements journal.Journal.
func (j *Journal) Status() journal.Status {
	return journal.Status{Term: 1, CommitIndex: j.CommitIndex(), AppliedIndex: j.sm.AppliedIndex(), LeaderID: MemberID}
}

// Close implements journal.Journal. It waits until the queued proposals are applied. Proposals that
// are blocked on a full queue fail with Unavailable.
func (j *Journal) Close() error {
	// Set j.closed before closing the queue, so that a caller that finds the queue closed also
	// finds the journal closed.
	j.closed.Set()
	j.queue.Close()
	return j.stopped.Wait(context.Background())
}
