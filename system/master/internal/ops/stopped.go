package ops

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// After a recovery or a restore, a new leader must not continue the under-store changes that were
// in progress. Nor does it execute redo records after a long outage. These stopped changes may have
// been applied nevertheless, and a sync would load their results as another program's files,
// without their owners, modes and attributes. So the leader still takes their locks before it
// serves requests, and reconciles the namespace with the store. It only reads the store.

// StopIntent makes leaders reconcile an intent instead of executing it. The caller serves no
// requests yet. superuser is as in namespace.Request.
func StopIntent(ctx context.Context, e *namespace.Evaluator, intent namespace.Intent, superuser string) error {
	record, op, ok := decodeRedoRecord(intent.RedoRecord)
	if !ok {
		return nil // No leader can execute it.
	}

	r := namespace.Request{
		Identity: record.Identity, Superuser: superuser, Session: intent.Session, Sequence: intent.Sequence,
	}
	if op.GetCompleteFile() == nil {
		record.Stopped = true
		stopped, _ := json.Marshal(record) // It cannot fail.
		e.ReplaceRedoRecord(ctx, r, stopped)
		return ctx.Err()
	}

	// A write cannot wait, because a restore is about to abandon it.
	lock, err := e.LockForCommit(ctx, record.Paths[0])
	if err != nil {
		return err
	}
	defer lock.Unlock()

	r.Lock, r.HasIntent = lock, true
	if err := reconcileWrite(ctx, e, r, op.GetCompleteFile(), record); err != nil {
		return err
	}
	e.SuspendIntent(ctx, r)
	return ctx.Err()
}

// reconcileInBackground runs reconcile for the change at p in a goroutine, and then unlocks r.
func (x *Executor) reconcileInBackground(r namespace.Request, p dfs.Path, reconcile func(*call) error) {
	x.Go("reconcile-stopped", func() {
		c := x.background()
		defer c.unlock(r)

		if err := reconcile(c); err != nil && x.Ctx.Err() == nil {
			x.Log.Warn("cannot reconcile an interrupted change; check the under store", "path", p, "error", err)
		}
	})
}

// reconcileIntent accounts for what r.Operation may have left in the under store. The caller holds
// r.Lock. A sync accounts for the other kinds of operation.
func reconcileIntent(c *call, r namespace.Request, record redoRecord) error {
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return err
	}

	switch op := r.Operation.Kind.(type) {
	case *proto.Operation_Rename:
		return reconcileRename(c, r, op.Rename, record.Began)
	case *proto.Operation_CompleteFile:
		return reconcileWrite(c.Ctx, c.Evaluator, r, op.CompleteFile, record)
	}
	return nil
}

// reconcileWrite keeps the object of a write private, in case it was committed. Unlike
// noteUnconfirmed, it does not let an unpersisted file replace that object, which may by now be
// another program's.
func reconcileWrite(
	ctx context.Context, e *namespace.Evaluator, r namespace.Request, op *proto.CompleteFile, record redoRecord,
) error {
	p := record.Paths[0]
	plan, _ := e.CheckComplete(r, p, op) // A refusal does not undo the commit.
	if plan.File == nil || (plan.Replaced != nil && namespace.MayBeInStore(plan.Replaced)) {
		return nil
	}
	return e.ExpectObject(ctx, r.Lock, p, plan.File, op.Length, record.Began)
}

// reconcileRename keeps private the copy that a rename may have made, and follows the rename if the
// store has finished it. Unlike followUnproven it needs proof, because much time may have passed.
func reconcileRename(c *call, r namespace.Request, op *proto.Rename, began time.Time) error {
	from, to, err := parsePaths(op.Source, op.Target)
	if err != nil {
		return err
	}

	source, _, _, err := c.State.Peek(from)
	if err != nil || source == nil || source.Persist != dfs.Persisted || r.Subject.Superseded(source) {
		return err
	}

	// This comes first, because the intent ends with its session, even while the store is down.
	if err := c.Evaluator.ExpectObject(c.Ctx, r.Lock, to, source, source.Length, began); err != nil {
		return err
	}

	left, target, err := awaitBothEnds(c, from, to)
	if err != nil || left != nil || target == nil || !renameOptions(r.Subject).IsResult(*target) {
		return err
	}
	return followRename(c, r, source, from, to)
}

// reconcileDirectoryRename is reconcileRename for a directory in an object store. It deletes the
// record of the rename.
func reconcileDirectoryRename(c *call, r namespace.Request, source *inodestore.Inode, rename namespace.Rename) error {
	left, target, err := awaitBothEnds(c, rename.From, rename.To)
	if err == nil && left == nil && target != nil && hasMovedFile(c, rename) {
		err = followRename(c, r, source, rename.From, rename.To)
		if err == nil {
			return nil
		}
	}

	if target != nil || err != nil {
		err = errors.Join(err, protectCopies(c, r.Lock, rename, target != nil && target.Dir))
	}
	return errors.Join(err, c.Evaluator.CancelRename(c.Ctx, r.Lock, rename))
}

// protectCopies reserves the target of an unfinished directory rename for the superuser, if the
// source has private entries. inStore says that the target is known to exist in the store.
func protectCopies(c *call, lock *namespace.PathLock, r namespace.Rename, inStore bool) error {
	private, err := anyEntry(c.Ctx, c, r.From, func(_, n *inodestore.Inode) (bool, error) {
		return namespace.IsPrivate(n), nil
	})

	switch {
	case err == nil && !private:
		return nil
	case inStore && !c.exists(r.To):
		return c.Evaluator.ProtectRemains(c.Ctx, lock, r.To)
	}
	return c.Evaluator.ExpectTree(c.Ctx, lock, r.To, r.Began)
}

// maxSampledFiles limits the requests of hasMovedFile.
const maxSampledFiles = 16

// hasMovedFile reports whether the target of a rename has the content of a file from its source. If
// not, the target may be someone else's directory.
func hasMovedFile(c *call, r namespace.Rename) (found bool) {
	sampled := 0
	_ = c.WalkWithParents(c.Ctx, r.From, func(p dfs.Path, _, n *inodestore.Inode) error { // An error proves nothing.
		if n.IsDir() || n.Persist != dfs.Persisted || n.Length == 0 {
			return nil
		}

		sampled++
		there, err := awaitEntry(c, r.To+p[len(r.From):])
		found = there != nil && there.Fingerprint == n.Fingerprint
		if found || sampled == maxSampledFiles {
			return errEnough
		}
		return err
	})
	return found
}

// followRename renames source in the namespace only. It records no result for r's client.
func followRename(c *call, r namespace.Request, source *inodestore.Inode, from, to dfs.Path) error {
	if source.IsDir() {
		c.Stores.Syncer.MarkMoved(to)
	}

	own := namespace.Request{Identity: r.Identity, Superuser: r.Superuser, Lock: r.Lock}
	op := &proto.Rename{Source: string(from), Target: string(to)}
	_, err := c.reply(c.Ctx, op.Target)(c.Evaluator.Rename(c.Ctx, own, from, to, op, c.Blocks.FreeFile))
	return err
}

// reconcileSwap ends a swap if the store has moved the file, and cancels it otherwise. As in
// swapInStore, any object at s.To counts, because that is one of the file's names.
func reconcileSwap(c *call, lock *namespace.PathLock, s namespace.Swap) error {
	left, target, err := awaitBothEnds(c, s.From, s.To)
	if err == nil && left == nil && target != nil && !target.Dir {
		return c.Evaluator.EndSwap(c.Ctx, lock, s)
	}
	return errors.Join(err, c.Evaluator.CancelSwap(c.Ctx, lock, s))
}

// awaitBothEnds calls awaitEntry for the source and the target of a rename.
func awaitBothEnds(c *call, from, to dfs.Path) (source, target *ufs.Entry, err error) {
	source, err = awaitEntry(c, from)
	if err == nil {
		target, err = awaitEntry(c, to)
	}
	return source, target, err
}

// awaitEntry returns the under store's entry at p, or nil if it has none. It retries all errors
// for understore.OperationTimeout.
func awaitEntry(c *call, p dfs.Path) (*ufs.Entry, error) {
	ctx, cancel := c.Host.WithTimeout(c.Ctx, understore.OperationTimeout)
	defer cancel()

	for pause := renameBackoffMin; ; pause = min(2*pause, renameBackoffMax) {
		entry, err := storedEntry(ctx, c, p)
		if err == nil || c.Host.Sleep(ctx, pause) != nil {
			return entry, err
		}
	}
}

// storedEntry is one attempt of awaitEntry.
func storedEntry(ctx context.Context, c *call, p dfs.Path) (*ufs.Entry, error) {
	at, err := c.Stores.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return nil, err
	}

	entry, err := at.Store.Stat(ctx, at.Rel)
	if understore.IsAbsent(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &entry, nil
}
