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
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// Limits on prepared writes. A small object waits in memory, so a write counts its length toward
// maxHeldBytes, but no less than minCostBytes and no more than maxCostBytes, which is the default
// size of a part. A mount with larger parts can hold as many times more.
const (
	maxHeldBytes = 512 << 20
	minCostBytes = 128 << 10
	maxCostBytes = 16 << 20
	// Lifetime is how long a write is kept after the leader has last asked about it. It covers the
	// election of a new leader.
	Lifetime = 2 * time.Minute
	// evictAfter is how long a write waits for space before it displaces those that the leader has
	// never asked about. Their clients may have died.
	evictAfter = 5 * time.Second
	// maxResults is how many committed writes are remembered, for leaders that missed the reply.
	maxResults = 1 << 14
)

// Write is a whole version of a file that was written to Writer.
type Write struct {
	Writer ufs.Writer
	File   dfs.FileVersion
	Mount  dfs.MountID
	Length int64 // bytes
}

func (w Write) cost() int64 { return min(max(w.Length, minCostBytes), maxCostBytes) }

func (w Write) is(f *proto.FileRef) bool {
	return w.File == dfs.FileVersion{Inode: dfs.InodeID(f.GetInode()), Version: f.GetVersion()} &&
		w.Mount == dfs.MountID(f.GetMountId()) && w.Length == f.GetLength()
}

// Table holds the prepared writes of a worker. It is safe for concurrent use.
type Table struct {
	h      host.Host
	ctx    context.Context
	cancel context.CancelFunc
	space  *host.Semaphore

	mu        sync.Mutex
	held      map[uint64]*entry
	unclaimed []*entry // oldest first
	results   flow.RecentMap[uint64, *entry]
}

// entry is a prepared write. busy guards the fields below it, and Writer.
type entry struct {
	Write
	id          uint64
	fingerprint string

	busy           *host.Mutex
	ended          host.Event // set when Writer is gone
	asked          bool       // the leader has asked since the write was last checked for expiry
	permit         permit
	maybeCommitted bool
	committed      *proto.StoredObject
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
	t := &Table{h: h, space: host.NewSemaphore(h, maxHeldBytes), held: map[uint64]*entry{}}
	t.ctx, t.cancel = h.WithCancel(context.Background())
	t.results.Limit = maxResults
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

// Add prepares w, waits for space, and returns the ID by which the leader refers to the write. On
// success the table owns w.Writer.
func (t *Table) Add(ctx context.Context, w Write) (uint64, error) {
	fingerprint, err := w.Writer.Prepare(ctx)
	if err == nil {
		err = t.reserve(ctx, w.cost())
	}
	if err != nil {
		return 0, err
	}

	e := &entry{
		Write: w, id: t.h.Rand().Uint64() | 1, fingerprint: fingerprint, busy: host.NewMutex(t.h), ended: t.h.NewEvent(),
	}
	t.mu.Lock()
	t.held[e.id] = e
	t.unclaimed = append(t.unclaimed, e)
	t.mu.Unlock()

	t.h.Go("expire-prepared-write", func() { t.expire(e) })
	return e.id, nil
}

// reserve acquires space. Whenever it has waited for evictAfter, it discards the writes that were
// unclaimed for all of that time.
func (t *Table) reserve(ctx context.Context, cost int64) error {
	if t.space.TryAcquire(cost) {
		return nil
	}

	for {
		t.mu.Lock()
		idle := slices.Clone(t.unclaimed)
		t.mu.Unlock()

		wait, cancel := t.h.WithTimeout(ctx, evictAfter)
		err := t.space.Acquire(wait, cost)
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

		_ = e.busy.Lock(context.Background()) // An attempt ends with its timeout, or with t.ctx.
		if !e.asked || t.ctx.Err() != nil {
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
		t.results.Put(e.id, e)
	}
	t.mu.Unlock()

	t.space.Release(e.cost())
	e.ended.Set()
}

// Commit implements proto.DataServer. An attempt continues if ctx ends, and a later call returns
// its result.
func (t *Table) Commit(ctx context.Context, q *proto.CommitRequest) (*proto.CommitResponse, error) {
	lost := func() error {
		return dfs.Errorf(dfs.NotFound, "commit", q.File.GetUfsPath(), "this worker has no such prepared write")
	}

	t.mu.Lock()
	e := t.held[q.Prepared]
	if e == nil {
		e = t.results.Get(q.Prepared)
	}
	t.mu.Unlock()
	if e == nil || !e.is(q.File) {
		return nil, lost()
	}

	t.removeUnclaimed(e)
	if err := e.busy.Lock(ctx); err != nil {
		return nil, dfs.Wrap(err, "commit", q.File.UfsPath)
	}
	defer e.busy.Unlock()

	e.asked = true
	var err error
	if q.Discard {
		t.end(e)
	} else if t.accepts(e.permit, q.Permit) {
		err = t.attempt(e, q)
	}

	if e.committed != nil {
		return &proto.CommitResponse{Committed: e.committed}, nil
	} else if e.ended.IsSet() {
		return nil, lost()
	}

	e.permit.revoke()
	e.permit.number = t.h.Rand().Uint64() | 1
	e.permit.ctx, e.permit.cancel = t.h.WithTimeout(t.ctx, dfs.CommitPermitLifetime)
	return &proto.CommitResponse{
		Permit: e.permit.number, Fingerprint: e.fingerprint, Error: rpc.ErrorToProto(err),
		MaybeCommitted: e.maybeCommitted,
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

// attempt commits e to the under store. The caller holds e.busy.
func (t *Table) attempt(e *entry, q *proto.CommitRequest) error {
	ctx, cancel := t.h.WithTimeout(t.ctx, time.Duration(q.TimeoutNs))
	defer cancel()

	stored, err := e.Writer.Commit(ctx, ufs.CommitOptions{
		Path: q.File.UfsPath, Mode: q.Mode, Owner: q.Owner, Group: q.Group,
		If: ufs.Condition{Absent: q.IfAbsent, Fingerprint: q.IfFingerprint},
	})
	switch {
	case err == nil:
		e.committed = &proto.StoredObject{
			Fingerprint: stored.Fingerprint, Mode: stored.Mode, Owner: stored.Owner, Group: stored.Group,
		}
		t.end(e)
	case errors.Is(err, ufs.ErrCannotMove):
		return dfs.Errorf(dfs.DataLost, "commit", q.File.UfsPath,
			"the file was renamed during its upload, which the under store cannot follow: write it again")
	case errors.Is(err, ufs.ErrOutcomeUnknown):
		e.maybeCommitted = true
	case dfs.IsKind(err, dfs.AlreadyExists) || dfs.IsKind(err, dfs.Stale):
		e.maybeCommitted = false // The writer has ruled out its earlier attempts too.
		return err
	}

	if err != nil && ctx.Err() != nil {
		return dfs.Errorf(dfs.DeadlineExceeded, "commit", q.File.UfsPath, "the under store did not respond within %v",
			time.Duration(q.TimeoutNs))
	}
	return err
}
