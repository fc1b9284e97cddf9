package namespace

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// batch collects the effects of one journal entry.
type batch struct {
	sequence uint64
	bytes    int // the approximate encoded size of effects
	effects  []effect
	results  map[dfs.SessionID]*sessionResults
	nonces   []uint64
	after    []func()   // run on the leader after the entry is applied
	due      host.Event // set when the batch should be proposed; never set while it is empty
	done     host.Event
	err      error  // valid once done is set
	index    uint64 // the journal index; valid once done is set without an error
}

func (b *batch) empty() bool { return len(b.effects) == 0 && len(b.results) == 0 }

// Proposal is an evaluated mutation. Its result is valid once Wait returns nil.
type Proposal struct {
	// Replayed is set if the mutation is a retry and gets its recorded result.
	Replayed bool
	batch    *batch
	result   result
	// first and end delimit the mutation's effects in the batch. They select the invalidations that
	// Wait waits for; it waits for none if e is nil.
	e          *Evaluator
	first, end int
	touched    []*proto.DirectoryTime
}

// Wait blocks until the mutation is applied and all affected caching clients have acknowledged
// their invalidations. After any error the outcome is unknown, and the client must retry with the
// same sequence number.
func (t *Proposal) Wait(ctx context.Context) error {
	if err := t.applied(ctx); err != nil {
		return err
	}
	return t.awaitInvalidations(ctx)
}

// offsetBits is the number of low bits of a position that hold the offset within an entry.
const offsetBits = 16

// Position returns a number that orders mutations as the journal does. It is valid after Wait
// returns nil, and is 0 for a replayed mutation or one that needed no entry.
func (t *Proposal) Position() uint64 {
	if t.batch == nil || t.Replayed {
		return 0
	}
	return t.batch.index<<offsetBits | uint64(min(t.first, 1<<offsetBits-1))
}

// Propose proposes the mutation's batch without waiting. It is needed only for requests with More
// set.
func (t *Proposal) Propose() {
	if t.batch != nil {
		t.batch.due.Set()
	}
}

// applied is Wait without waiting for invalidations.
func (t *Proposal) applied(ctx context.Context) error {
	if t.batch == nil {
		return nil
	}
	return t.batch.wait(ctx)
}

// wait makes the batch due and blocks until it is applied or the epoch ends.
func (b *batch) wait(ctx context.Context) error {
	b.due.Set()
	if err := b.done.Wait(ctx); err != nil {
		return err
	}
	return b.err
}

// AwaitApplied blocks until everything evaluated so far is applied. It returns an error if the
// epoch has ended.
func (e *Evaluator) AwaitApplied(ctx context.Context) error {
	e.mu.Lock()
	b := e.open
	empty := b.empty()
	idle := empty && e.idleLocked()
	if empty && !idle {
		// Propose a no-op entry behind those in flight, and wait for that.
		b.effects = append(b.effects, e.noopEffect())
	}
	failed := e.failed
	e.mu.Unlock()
	if failed != nil {
		return failed
	}
	if !idle {
		if err := b.wait(ctx); err != nil {
			return err
		}
	}
	return (&Proposal{e: e}).awaitInvalidations(ctx)
}

// idleLocked reports whether every proposal has been applied. The caller holds e.mu.
func (e *Evaluator) idleLocked() bool {
	return len(e.view.dirs) == 0 && len(e.view.records) == 0 && len(e.inFlight) == 0
}

// noopEffect returns an effect that changes nothing, for an entry that exists only to be waited
// for.
func (e *Evaluator) noopEffect() effect {
	return effect{kind: effectPutRecord, table: inodestore.TableMeta, key: metaNextID, value: idKey(e.reserved)}
}
