package ops

import (
	"context"
	"encoding/json"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// After a long outage, a recovery or a restore, a new leader must not continue the under-store
// changes that were in progress. They may have been applied nevertheless, and a sync would load
// their results as another program's files, without their owners, modes and attributes. So the
// leader still takes their locks before it serves requests, and reconciles the namespace with the
// store. It only reads the store.

// StopIntent makes leaders reconcile an intent instead of executing it. The caller serves no
// requests yet.
func StopIntent(
	ctx context.Context, state *namespace.StateMachine, e *namespace.Evaluator, intent namespace.Intent,
) error {
	record, op, ok := decodeRedoRecord(intent.RedoRecord)
	if !ok {
		return nil // No leader can execute it.
	}

	// A write cannot wait, because a restore is about to abandon it.
	if write := op.GetCompleteFile(); write != nil {
		lock, err := e.LockForCommit(ctx, record.Paths[0])
		if err != nil {
			return err
		}

		err = reconcileWrite(ctx, state, e, lock, write, record.Began)
		lock.Unlock()
		if err != nil {
			return err
		}
	}

	record.Stopped = true
	stopped, err := json.Marshal(record)
	if err != nil {
		return err
	}

	e.ReplaceRedoRecord(ctx, namespace.Request{Session: intent.Session, Sequence: intent.Sequence}, stopped)
	return ctx.Err()
}

// reconcileIntent accounts for what r.Operation, which started at began, may have left in the under
// store. The caller holds r.Lock. A sync accounts for the other kinds of operation.
func reconcileIntent(c *call, r namespace.Request, began time.Time) error {
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return err
	}

	switch op := r.Operation.Kind.(type) {
	case *proto.Operation_Rename:
		return reconcileRename(c, r, op.Rename, began)
	case *proto.Operation_CompleteFile:
		return reconcileWrite(c.Ctx, c.State, c.Evaluator, r.Lock, op.CompleteFile, began)
	}
	return nil
}

// reconcileWrite keeps the object of a write private, in case it was committed.
func reconcileWrite(
	ctx context.Context, state *namespace.StateMachine, e *namespace.Evaluator, lock *namespace.PathLock,
	op *proto.CompleteFile, began time.Time,
) error {
	p, file, err := state.PathOfVersion(namespace.VersionWritten(op))
	if dfs.IsKind(err, dfs.NotFound) {
		return nil
	} else if err != nil {
		return err
	}

	if replaced, _, _, _ := state.Peek(p); replaced != nil && namespace.MayBeInStore(replaced) {
		return nil // The object gets the permissions of that file.
	}
	return e.ExpectObject(ctx, lock, p, file, op.Length, began)
}

// reconcileRename follows a rename that the store has finished. Otherwise it keeps private the copy
// that the store may have made.
func reconcileRename(c *call, r namespace.Request, op *proto.Rename, began time.Time) error {
	from, to, err := parsePaths(op.Source, op.Target)
	if err != nil {
		return err
	}

	source, _, _, err := c.State.Peek(from)
	if err != nil || source == nil || source.Persist != dfs.Persisted || r.Subject.Superseded(source) {
		return err
	}

	if followFinished(c, r.Lock, source, from, to, renameOptions(r.Subject)) {
		return nil
	}
	return c.Evaluator.ExpectObject(c.Ctx, r.Lock, to, source, source.Length, began)
}

// reconcileDirectoryRename is reconcileRename for a directory in an object store. It deletes the
// record of the rename.
func reconcileDirectoryRename(c *call, lock *namespace.PathLock, source *inodestore.Inode, r namespace.Rename) error {
	options := ufs.RenameOptions{Source: ufs.Entry{Dir: true}}
	if source.Persist == dfs.Persisted && followFinished(c, lock, source, r.From, r.To, options) {
		return nil
	}

	if private, err := holdsLocalSettings(c.Ctx, c, r.From); private || err != nil {
		if err := c.Evaluator.ExpectTree(c.Ctx, lock, r.To, r.Began); err != nil {
			return err
		}
	}
	return c.Evaluator.CancelRename(c.Ctx, lock, r)
}

// followFinished renames source in the namespace if the under store has finished that rename, and
// reports whether it did.
func followFinished(
	c *call, lock *namespace.PathLock, source *inodestore.Inode, from, to dfs.Path, o ufs.RenameOptions,
) bool {
	ctx, cancel := c.Host.WithTimeout(c.Ctx, understore.OperationTimeout)
	defer cancel()

	finished, err := finishedInStore(ctx, c, from, to, o)
	for ufs.IsOutage(err) && c.Host.Sleep(ctx, time.Second) == nil {
		finished, err = finishedInStore(ctx, c, from, to, o)
	}
	if !finished {
		return false
	}

	if source.IsDir() {
		c.Stores.Syncer.MarkMoved(to)
	}

	own := c.SystemRequest()
	own.Lock = lock
	op := &proto.Rename{Source: string(from), Target: string(to)}
	_, err = c.reply(c.Ctx, op.Target)(c.Evaluator.Rename(c.Ctx, own, from, to, op, c.Blocks.FreeFile))
	return err == nil
}

// finishedInStore reports whether the under store has nothing at from, and the result of the rename
// at to.
func finishedInStore(ctx context.Context, c *call, from, to dfs.Path, o ufs.RenameOptions) (bool, error) {
	at, err := c.Stores.Locate(ctx, from)
	if err != nil || at.Store == nil {
		return false, err
	}
	if _, err := at.Store.Stat(ctx, at.Rel); !understore.IsAbsent(err) {
		return false, err
	}

	_, rel := c.State.Mounts().Resolve(to)
	there, err := at.Store.Stat(ctx, rel)
	return err == nil && there.Dir == o.Source.Dir && o.IsResult(there), err
}

// reconcileInBackground runs reconcile for the change at p in a goroutine, and then unlocks r.
func (x *Executor) reconcileInBackground(r namespace.Request, p dfs.Path, reconcile func(*call) error) {
	x.Go("reconcile-stopped", func() {
		c := x.background()
		defer c.unlock(r)

		if err := reconcile(c); err != nil && x.Ctx.Err() == nil {
			x.Log.Warn("cannot reconcile an interrupted change with the under store", "path", p, "error", err)
		}
	})
}
