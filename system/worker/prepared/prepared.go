// Package prepared holds the writes that a worker has prepared for an under store, until the leader
// commits or discards them. proto.CommitRequest describes the protocol, and package
// master/internal/commit is the leader's side.
package prepared

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// Limits on the prepared writes of one mount. A small object waits in memory, so a write counts its
// length toward maxHeldBytes, but no less than minCostBytes and no more than maxCostBytes, which is
// the default size of a part. A mount with larger parts can hold as many times more.
const (
	minCostBytes = 128 << 10
	maxCostBytes = 16 << 20
	// Lifetime is how long a write is kept after the leader has last asked about it. It covers the
	// election of a new leader.
	Lifetime = 2 * time.Minute
	// evictAfter is how long a write waits for space before it displaces those that the leader has
	// never asked about. Their clients may have died.
	evictAfter = 5 * time.Second
	// replyAfter is how long a call waits for an attempt before it says that it is still running.
	replyAfter = dfs.CommitLease / 4
)

// maxHeldBytes limits the total cost of the prepared writes of one mount.
var maxHeldBytes = host.NewLimit("prepared.maxHeldBytes", 512<<20, maxCostBytes)

// maxResults is how many committed writes are remembered, for leaders that missed the reply.
var maxResults = host.NewLimit("prepared.maxResults", 1<<14, 2)

// Write is a whole version of a file that was written to Writer.
type Write struct {
	Writer ufs.Writer
	File   dfs.FileVersion
	Mount  dfs.MountID
	Length int64 // bytes
	// Background is set if no client waits for the write, because its data is cached.
	Background bool
}

func (w *Write) cost() int64 { return min(max(w.Length, minCostBytes), maxCostBytes) }

func (w *Write) is(f *proto.FileRef) bool {
	return w.File == dfs.FileVersion{Inode: dfs.InodeID(f.GetInode()), Version: f.GetVersion()} &&
		w.Mount == dfs.MountID(f.GetMountId()) && w.Length == f.GetLength()
}

// Table holds the prepared writes of a worker. It is safe for concurrent use.
type Table struct {
	h      host.Host
	ctx    context.Context
	cancel context.CancelFunc
	space  *overload.Bulkhead[dfs.MountID]

	mu        sync.Mutex
	held      map[uint64]*entry
	unclaimed []*entry // oldest first
	results   flow.RecentMap[uint64, *result]
}

// result is what remains of a committed write. Its Writer is nil.
type result struct {
	Write
	committed *proto.StoredObject
}

// entry is a prepared write. busy guards the fields below it, and Writer unless an attempt is
// running.
type entry struct {
	Write
	id          uint64
	fingerprint string

	busy           *host.Mutex
	ended          host.Event // set when Writer is gone
	asked          bool       // the leader has asked since the write was last checked for expiry
	permit         permit
	running        *attempt // nil once its result has been taken
	maybeCommitted bool
	committed      *proto.StoredObject
}

// attempt is one call of Writer.Commit. stored and err are valid once done is set.
type attempt struct {
	ctx      context.Context
	cancel   context.CancelFunc
	endLease context.CancelFunc // stops the timer that would cancel ctx
	done     host.Event
	stored   ufs.Entry
	err      error
}

// permit allows one attempt to commit, until its context ends.
type permit struct {
	number uint64
	ctx    context.Context
	cancel context.CancelFunc
}

func (k permit) revoke() {
	if k.cancel != nil {
		k.cancel()
	}
}

// NewTable returns an empty table. The caller must close it.
func NewTable(h host.Host) *Table {
	space := overload.NewBulkhead[dfs.MountID](h, int64(maxHeldBytes.On(h)))
	t := &Table{h: h, space: space, held: map[uint64]*entry{}}
	t.ctx, t.cancel = h.WithCancel(context.Background())
	t.results.Limit = maxResults.On(h)
	return t
}

// Close discards all writes in the background.
func (t *Table) Close() { t.cancel() }

// Len returns the number of writes that are neither committed nor discarded.
func (t *Table) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.held)
}

// Awaited reports whether a client waits for one of the writes that Len counts.
func (t *Table) Awaited() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.held {
		if !e.Background {
			return true
		}
	}
	return false
}

// Add prepares w, waits for space, and returns the ID by which the leader refers to the write. On
// success the table owns w.Writer.
func (t *Table) Add(ctx context.Context, w Write) (uint64, error) {
	fingerprint, err := w.Writer.Prepare(ctx)
	if err == nil {
		err = t.reserve(ctx, &w)
	}
	if err != nil {
		return 0, err
	}

	e := &entry{
		Write: w, id: t.h.Rand().Uint64() | 1, fingerprint: fingerprint, busy: host.NewMutex(t.h),
		ended: t.h.NewEvent(),
	}
	t.mu.Lock()
	t.held[e.id] = e
	t.unclaimed = append(t.unclaimed, e)
	t.mu.Unlock()

	t.h.Go("expire-prepared-write", func() { t.expire(e) })
	return e.id, nil
}

// reserve acquires space. Whenever it has waited for evictAfter, it discards the writes that were
// unclaimed for all of that time. If w's own mount holds space, it spares those of other mounts.
func (t *Table) reserve(ctx context.Context, w *Write) error {
	if t.space.TryAcquire(w.Mount, w.cost()) {
		return nil
	}

	for {
		t.mu.Lock()
		idle := slices.Clone(t.unclaimed)
		t.mu.Unlock()

		if t.space.HeldBy(w.Mount) > 0 {
			idle = slices.DeleteFunc(idle, func(e *entry) bool { return e.Mount != w.Mount })
		}

		wait, cancel := t.h.WithTimeout(ctx, evictAfter)
		err := t.space.Acquire(wait, w.Mount, w.cost())
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}

		for _, e := range idle {
			if t.removeUnclaimed(e) && e.busy.Lock(ctx) == nil {
				t.end(e)
				e.busy.Unlock()
			}
		}
	}
}

// removeUnclaimed removes e from t.unclaimed, and reports whether it was there.
func (t *Table) removeUnclaimed(e *entry) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.unclaimed, e)
	if i >= 0 {
		t.unclaimed = slices.Delete(t.unclaimed, i, i+1)
	}
	return i >= 0
}

// expire discards e when the leader has not asked about it for Lifetime, or the table is closed.
func (t *Table) expire(e *entry) {
	for !e.ended.IsSet() {
		wait, cancel := t.h.WithTimeout(t.ctx, Lifetime)
		_ = e.ended.Wait(wait)
		cancel()

		_ = e.busy.Lock(context.Background())
		if !e.asked || t.ctx.Err() != nil {
			_ = t.await(context.Background(), e) // The attempt's lease has ended, or t.ctx has.
			t.end(e)
		}
		e.asked = false
		e.busy.Unlock()
	}
}

// end releases the writer of e. The caller holds e.busy.
func (t *Table) end(e *entry) {
	if e.ended.IsSet() {
		return
	}

	e.Writer.Abort()
	e.Writer = nil
	e.permit.revoke()
	t.removeUnclaimed(e)

	t.mu.Lock()
	delete(t.held, e.id)
	if e.committed != nil {
		t.results.Put(e.id, &result{e.Write, e.committed})
	}
	t.mu.Unlock()

	t.space.Release(e.Mount, e.cost())
	e.ended.Set()
}

// Commit implements proto.DataServer. An attempt can outlast the call that starts it, and a later
// call returns its result.
func (t *Table) Commit(ctx context.Context, q *proto.CommitRequest) (*proto.CommitResponse, error) {
	lost := func() error {
		return dfs.Errorf(dfs.NotFound, "commit", q.File.GetUfsPath(), "this worker has no such prepared write")
	}

	t.mu.Lock()
	e := t.held[q.Prepared]
	earlier := t.results.Get(q.Prepared)
	t.mu.Unlock()

	if earlier != nil && earlier.is(q.File) {
		return &proto.CommitResponse{Committed: earlier.committed}, nil
	}
	if e == nil || !e.is(q.File) {
		return nil, lost()
	}

	t.removeUnclaimed(e)
	if err := e.busy.Lock(ctx); err != nil {
		return nil, dfs.Wrap(err, "commit", q.File.UfsPath)
	}
	defer e.busy.Unlock()

	e.asked = true
	switch {
	case q.Discard && e.running != nil:
		e.running.cancel()
	case q.Discard || !t.accepts(e.permit, q.Permit):
	case e.running == nil:
		t.start(e, q)
	case !e.running.done.IsSet():
		t.renew(e.running)
	}

	e.permit.revoke()
	wait, cancel := t.h.WithTimeout(ctx, replyAfter)
	err := t.await(wait, e)
	cancel()
	if q.Discard && e.running == nil {
		t.end(e)
	}

	if e.committed != nil {
		return &proto.CommitResponse{Committed: e.committed}, nil
	} else if e.ended.IsSet() {
		return nil, lost()
	}

	e.permit.number = t.h.Rand().Uint64() | 1
	e.permit.ctx, e.permit.cancel = t.h.WithTimeout(t.ctx, dfs.CommitPermitLifetime)
	return &proto.CommitResponse{
		Permit: e.permit.number, Fingerprint: e.fingerprint, Error: rpc.ErrorToProto(err),
		MaybeCommitted: e.maybeCommitted, Running: e.running != nil,
	}, nil
}

// accepts reports whether k has the given number and is still valid. It also reads the clock,
// because the timers of a process that was suspended fire a moment after it resumes.
func (t *Table) accepts(k permit, number uint64) bool {
	if number == 0 || number != k.number || k.ctx.Err() != nil {
		return false
	}
	deadline, known := k.ctx.Deadline()
	return !known || t.h.Now().Before(deadline)
}

// start begins to commit e to the under store. The caller holds e.busy.
func (t *Table) start(e *entry, q *proto.CommitRequest) {
	a := &attempt{done: t.h.NewEvent(), endLease: func() {}}
	a.ctx, a.cancel = t.h.WithCancel(t.ctx)
	e.running = a
	t.renew(a)

	w := e.Writer
	o := ufs.CommitOptions{
		Path: q.File.UfsPath, Mode: q.Mode, Owner: q.Owner, Group: q.Group,
		If:        ufs.Condition{Absent: q.IfAbsent, Fingerprint: q.IfFingerprint, Size: q.IfLength},
		Contended: q.Contended, AtMostOnce: q.AtMostOnce,
	}
	t.h.Go("commit-write", func() {
		host.GrowStack()
		a.stored, a.err = w.Commit(a.ctx, o)
		a.done.Set()
	})
}

// renew lets a run for dfs.CommitLease from now.
func (t *Table) renew(a *attempt) {
	a.endLease()
	lease, end := t.h.WithCancel(a.ctx)
	a.endLease = end
	t.h.Go("commit-lease", func() {
		if t.h.Sleep(lease, dfs.CommitLease) == nil {
			a.cancel()
		}
	})
}

// await takes the result of e's attempt, if it has one that ends before ctx does. It returns the
// error to report, which is nil if the attempt was only canceled. The caller holds e.busy.
func (t *Table) await(ctx context.Context, e *entry) error {
	a := e.running
	if a == nil || a.done.Wait(ctx) != nil {
		return nil
	}

	canceled := a.ctx.Err() != nil
	a.cancel()
	e.running = nil

	switch s := a.stored; {
	case a.err == nil:
		e.committed = &proto.StoredObject{
			Fingerprint: s.Fingerprint, ChangeStamp: s.ChangeStamp, Mode: s.Mode, Owner: s.Owner, Group: s.Group,
		}
		t.end(e)
	case errors.Is(a.err, ufs.ErrOutcomeUnknown):
		e.maybeCommitted = true
	case errors.Is(a.err, ufs.ErrCannotMove):
		return dfs.Errorf(dfs.DataLost, "commit", "", "%s", dfs.DetailOf(a.err))
	case dfs.IsKind(a.err, dfs.AlreadyExists) || dfs.IsKind(a.err, dfs.Stale):
		e.maybeCommitted = false // The writer has ruled out its earlier attempts too.
	}

	if canceled {
		return nil
	}
	return a.err
}
