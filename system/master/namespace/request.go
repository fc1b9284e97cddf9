package namespace

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

var buggifySmallBatch = host.NewBuggify("a journal entry is closed early")

// Request holds the caller's identity and the options of one evaluation.
type Request struct {
	Identity     dfs.Identity
	Superuser    string // the user that the master runs as
	Session      dfs.SessionID
	Sequence     uint64 // 0 for the master's own requests, which are not retried
	AckedBelow   uint64
	Lock         *PathLock   // the caller's path lock, which does not block this request
	HasIntent    bool        // an intent is logged, and this mutation's entry deletes it
	MetadataOnly bool        // fail with ErrNeedsStore if an under store may have the files
	File         dfs.InodeID // if not 0, fail with ErrPrimaryMoved unless the path is this file
	Removing     dfs.Path    // a directory that is being removed; hard links in it do not count
	// Stored is the under store's entry for the inode after this mutation, if the caller has seen
	// it.
	Stored *ufs.Entry
	// Operation is the client's operation, for the redo record of an intent.
	Operation *proto.Operation
	// More is the number of requests that the caller will evaluate right after this one. If it is
	// not 0, the batch is not proposed until Proposal.Propose or Wait, so that all of them share
	// one disk sync.
	More int
	// OnlyIf, if not nil, is called with the path's inode during the evaluation. The mutation fails
	// with Stale if it returns false.
	OnlyIf func(*inodestore.Inode) bool
}

// onlyIf checks r.OnlyIf.
func (r *Request) onlyIf(n *inodestore.Inode, op string, p dfs.Path) error {
	if r.OnlyIf == nil || r.OnlyIf(n) {
		return nil
	}
	return dfs.Errorf(dfs.Stale, op, string(p), "the file has changed since it was examined")
}

// super reports whether r bypasses permission checks.
func (r *Request) super() bool { return r.Identity.Superuser(r.Superuser) }

// do evaluates one operation by calling f, after waiting for space in the batch and for path locks
// that conflict with paths. A retry gets its recorded proposal without calling f.
//
// If f fails, its effects are discarded. The error may depend on pending proposals, so call
// AwaitApplied before returning it to a client.
func (e *Evaluator) do(ctx context.Context, r Request, paths []dfs.Path, f func(t *txn) error) (*Proposal, error) {
	for {
		e.mu.Lock()
		wait := e.obstacle(r, paths)
		if wait == nil {
			break
		}
		if !e.open.empty() {
			e.open.due.Set() // Do not hold back the batch while waiting.
		}
		e.mu.Unlock()
		if r.MetadataOnly { // A path lock can be held for minutes.
			return nil, ErrNeedsStore
		}
		if err := wait.Wait(ctx); err != nil {
			return nil, err
		}
	}
	defer e.mu.Unlock()
	if e.failed != nil {
		return nil, e.failed
	}
	if t, err := e.replay(r); t != nil || err != nil {
		r.Lock.track(t)
		return t, err
	}
	if e.triedInStore(&r) {
		return nil, ErrNeedsStore
	}
	t := &e.txn
	clear(t.effects)
	*t = txn{e: e, effects: t.effects[:0]}
	nextID, reserved := e.nextID, e.reserved
	err := f(t)
	if err == nil {
		err = t.readErr
	}
	if err == nil && len(t.dirs) > 0 {
		err = t.countSubdirs()
	}
	if err != nil {
		if e.reserved != reserved {
			// The new reservation was discarded with the effects. IDs beyond the logged one must
			// not be assigned, or a new leader would assign them again.
			e.nextID, e.reserved = nextID, reserved
		}
		return nil, err
	}
	proposal := t.commit(r)
	r.Lock.track(proposal)
	return proposal, nil
}

// obstacle returns the event to wait for if the batch is full or a path lock conflicts. Otherwise,
// or if the epoch has ended, it returns nil. The caller holds e.mu.
func (e *Evaluator) obstacle(r Request, paths []dfs.Path) host.Event {
	if e.failed != nil {
		return nil
	}
	if len(e.open.effects) >= maxBatchEffects || len(e.open.effects) > 0 && buggifySmallBatch.Taken(e.h) ||
		e.open.bytes >= maxBatchBytes {
		return e.open.done
	}
	if len(e.pathLocks) == 0 {
		return nil
	}
	return e.conflict(r.Lock, paths)
}
