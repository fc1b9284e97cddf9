package namespace

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// batch collects the effects of one journal entry.
type batch struct {
	sequence uint64
	bytes    int // an upper bound of the encoded size of effects, usage records and results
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
	// The fields first and end delimit the mutation's effects in the batch. Wait uses those effects
	// to find the client cache invalidations that it must wait for. If e is nil, Wait does not wait
	// for invalidations.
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

// offsetBits is the number of low bits in the result of Position that hold the mutation's offset
// within its journal entry.
const offsetBits = 16

// Position returns a number that orders mutations as the journal does. It is valid after Wait
// returns nil. It is 0 for a retry that got its recorded result, and for a mutation that needed no
// journal entry.
func (t *Proposal) Position() uint64 {
	if t.batch == nil || t.Replayed {
		return 0
	}
	return t.batch.index<<offsetBits | uint64(min(t.first, 1<<offsetBits-1))
}

// Propose submits the mutation's batch to the journal without waiting for it. Calling it is
// necessary only if Request.More was set, which holds the batch back.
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

// wait submits the batch to the commit loop, and blocks until the batch is applied or the
// leadership epoch ends.
func (b *batch) wait(ctx context.Context) error {
	b.due.Set()
	if err := b.done.Wait(ctx); err != nil {
		return err
	}
	return b.err
}

// AwaitApplied blocks until everything evaluated so far is applied. It returns an error if the
// leadership epoch has ended.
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

// lateEntry is how long the simulator's fault injection delays a journal entry. It is longer than
// the pause before a client's first retry.
const lateEntry = 100 * time.Millisecond

var buggifyLateEntry = host.NewBuggify("a journal entry is proposed late")

// commitLoop proposes batches in sequence order until the leadership epoch ends. While maxInFlight
// entries are pending in the journal, it leaves the current batch open, so that mutations keep
// joining it. That is what makes batches large under load.
func (e *Evaluator) commitLoop() {
	defer e.stopped.Set()
	buf := make([]byte, 0, initialEntryBuffer)
	for {
		e.mu.Lock()
		due := e.open.due
		e.mu.Unlock()

		if due.Wait(e.ctx) != nil || e.slots.Acquire(e.ctx, 1) != nil {
			return
		}
		if buggifyLateEntry.Taken(e.h) {
			_ = e.h.Sleep(e.ctx, lateEntry)
		}

		b, header, ok := e.closeBatch()
		if !ok {
			return
		}

		buf = appendEntry(buf[:0], header, b.effects)
		e.m.local.Store(entryKey{e.epoch, b.sequence}, b.effects)
		pending := e.j.Propose(e.ctx, append([]byte(nil), buf...))
		e.h.Go("await-commit", func() { e.await(b, pending) })
	}
}

// closeBatch returns the open batch and starts the next one. For each session that has results in
// the batch, it appends one effect that holds them, in order of session ID. It returns false if the
// leadership epoch has ended.
func (e *Evaluator) closeBatch() (*batch, entryHeader, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	b := e.open
	if e.failed != nil {
		return nil, entryHeader{}, false
	}

	e.logUsage(b)
	for _, id := range slices.Sorted(maps.Keys(b.results)) {
		b.effects = append(b.effects, effect{kind: effectResults, results: b.results[id]})
	}

	e.inFlight[b.sequence] = b
	e.open = e.newBatch()
	e.lastTime = max(e.lastTime, e.h.Now().UnixNano())
	return b, entryHeader{epoch: e.epoch, sequence: b.sequence, timeNs: e.lastTime}, true
}

// await waits for a batch to be applied, runs its callbacks, and then wakes its callers. Each batch
// has its own goroutine, so batches may finish here out of order; the overlay of pending changes
// allows that.
func (e *Evaluator) await(b *batch, pending journal.Pending) {
	index, err := pending.Wait(e.ctx)
	e.slots.Release(1)

	if err != nil {
		e.m.local.Delete(entryKey{e.epoch, b.sequence})
		e.fail(err)
		return
	}

	e.mu.Lock()
	if e.inFlight[b.sequence] == nil {
		// The leadership epoch has ended, and Evaluator.fail has already woken this batch's
		// callers.
		e.mu.Unlock()
		return
	}

	delete(e.inFlight, b.sequence)
	b.index = index
	e.retireLocked(b)
	e.mu.Unlock()

	for _, f := range b.after {
		f()
	}
	b.done.Set()
}

// retireLocked removes an applied batch's effects from the overlay, and its results from e.pending.
// The applied state now has both. The caller holds e.mu.
func (e *Evaluator) retireLocked(b *batch) {
	for i := range b.effects {
		effect := &b.effects[i]
		e.view.forget(effect, b.sequence)
		if effect.kind == effectPutRecord && effect.table == inodestore.TablePurgeQueue {
			e.lowerPurgeStart(effect.key)
		}
	}

	for id, s := range b.results {
		for _, a := range s.results {
			delete(e.pending, pendingKey{id, a.sequence})
		}
	}

	for _, nonce := range b.nonces {
		delete(e.nonces, nonce)
	}
}

// fail ends the leadership epoch after a journal entry was not committed; all later entries of the
// epoch would be rejected anyway. It wakes everything that waits for a batch or a path lock. Only
// the first error is kept. It is safe to call repeatedly and concurrently.
func (e *Evaluator) fail(err error) {
	e.mu.Lock()
	first := e.failed == nil
	if first {
		e.failed = failure(err)
	}

	var doomed []*batch // in order, to keep simulations deterministic
	for _, sequence := range slices.Sorted(maps.Keys(e.inFlight)) {
		doomed = append(doomed, e.inFlight[sequence])
	}

	doomed = append(doomed, e.open)
	for _, b := range doomed {
		if b.err == nil { // Never overwrite err, because callers may already be reading it without a lock.
			b.err = e.failed
		}
	}

	clear(e.inFlight)
	waiting := e.pathLocks.takeWaiters()
	onFatal := e.onFatal
	e.mu.Unlock()

	e.cancel()
	for _, b := range doomed {
		b.done.Set()
	}

	if waiting != nil {
		waiting.Set()
	}
	if first && onFatal != nil {
		onFatal(err)
	}
}

// failure converts the error that ended an epoch into the error returned to waiting mutations.
// Anything but NotLeader becomes Unavailable, because this master may start a new epoch shortly.
func failure(err error) error {
	if dfs.IsKind(err, dfs.NotLeader) {
		return err
	}
	return &dfs.Error{
		Kind: dfs.Unavailable, Op: "commit", Detail: err.Error() + "; the leadership may change: retry", Err: err,
	}
}
