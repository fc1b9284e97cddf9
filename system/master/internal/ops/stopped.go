package ops

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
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
		return reconcileRenameIntent(c, r, op.Rename, record.Began)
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

// reconcileRenameIntent logs a record of the rename, and calls reconcileRename. The intent would
// end with its session, even while the store is down.
func reconcileRenameIntent(c *call, r namespace.Request, op *proto.Rename, began time.Time) error {
	from, to, err := parsePaths(op.Source, op.Target)
	if err != nil {
		return err
	}

	source, _, _, err := c.State.Peek(from)
	if err != nil || source == nil || source.Persist != dfs.Persisted || r.Subject.Superseded(source) {
		return err
	}

	rename := namespace.Rename{
		Source: source.ID, Replaces: r.Subject.TargetFingerprint, From: from, To: to, Began: began, Stopped: true,
	}
	if err := c.Evaluator.BeginRename(c.Ctx, r.Lock, rename); err != nil {
		return err
	}
	return reconcileRename(c, r, source, rename)
}

// reconcileRename follows a stopped rename if the store has made it, keeps private what is at its
// other end, and deletes its record. It needs more evidence than followUnproven, because much time
// may have passed.
func reconcileRename(c *call, r namespace.Request, source *inodestore.Inode, rename namespace.Rename) error {
	reconcile := reconcileFileRename
	if source.IsDir() {
		reconcile = reconcileDirectoryRename
	}

	err := reconcile(c, r, source, rename)
	if c.Ctx.Err() != nil {
		return err // The next leader tries again.
	}
	return errors.Join(err, c.Evaluator.EndRename(c.Ctx, r.Lock, rename))
}

// reconcileFileRename gives the source's permissions to the object at the target only if a
// fingerprint proves that it is the source's, or if it would get them in any case.
func reconcileFileRename(c *call, r namespace.Request, source *inodestore.Inode, rename namespace.Rename) error {
	expect := func(like *inodestore.Inode) error {
		if !namespace.IsPrivate(source) {
			return nil
		}
		return c.Evaluator.ExpectObject(c.Ctx, r.Lock, rename.To, like, source.Length, rename.Began)
	}

	unproven := source
	if needsProof(c, rename) {
		unproven = namespace.Quarantined(source)
	}
	if err := expect(unproven); err != nil {
		return err
	}

	left, target, err := awaitBothEnds(c, r.Lock, rename.From, rename.To)
	proven := isObjectOf(target, source)
	if err == nil && proven {
		err = expect(source)
	}
	if err != nil || isObjectOf(left, source) || !isResultOf(c, rename, source, target) {
		return err
	}

	if left != nil { // This object may be an overwrite of the private source.
		if err := c.Evaluator.ExpectObject(c.Ctx, r.Lock, rename.From, source, left.Size, left.ModTime); err != nil {
			return err
		}
	}

	if !proven {
		if err := quarantine(c, r.Lock, rename); err != nil {
			return err
		}
		r.Identity = c.SystemRequest().Identity // In a sticky directory, only the owner may rename.
	}

	defer c.Stores.Resync(c.Ctx, r.Lock, rename.From, rename.To)
	return followRename(c, r, source, rename.From, rename.To)
}

func reconcileDirectoryRename(c *call, r namespace.Request, source *inodestore.Inode, rename namespace.Rename) error {
	found, err := inspectRename(c, r.Lock, rename)
	if err == nil && !found.targetExists {
		return nil
	}

	renamed := err == nil && found.renamed()
	if renamed && !found.proven {
		err = quarantine(c, r.Lock, rename)
	}
	if renamed && err == nil {
		err = followRename(c, r, source, rename.From, rename.To)
	}

	switch {
	case !renamed || err != nil:
		return errors.Join(err, protectCopies(c, r.Lock, rename.From, rename.To, rename.Began))
	case !found.sourceExists:
		return nil
	}

	// The inodes have moved, so now the objects at the old name are unprotected.
	defer c.Stores.Resync(c.Ctx, r.Lock, rename.From)
	return protectCopies(c, r.Lock, rename.To, rename.From, rename.Began)
}

// needsProof reports whether following r could change the access to another program's objects at
// its target.
func needsProof(c *call, r namespace.Rename) bool {
	mount, _ := c.State.Mounts().Resolve(r.To)
	target, newParent, missing, err := c.State.Peek(r.To)
	if err != nil || mount == nil || missing > 1 {
		return true
	}
	if target != nil && !namespace.HasDefaultAccess(mount, newParent, target) {
		return true
	}

	differs, err := anyEntry(c.Ctx, c, r.From, func(parent, n *inodestore.Inode) (bool, error) {
		if n.ID == r.Source {
			parent = newParent
		}
		return !namespace.HasDefaultAccess(mount, parent, n), nil
	})
	return differs || err != nil
}

// quarantine reserves the source of an unproven rename for the superuser before the rename is
// followed, if it needs proof. The target may be another program's, to which the source's
// permissions must give no access.
func quarantine(c *call, lock *namespace.PathLock, r namespace.Rename) error {
	source, _, _, err := c.State.Peek(r.From)
	if err != nil || source == nil || !needsProof(c, r) {
		return err
	}

	c.Log.Warn("only root can use the target of an unproven rename; check it, and restore its owner and mode",
		"path", r.To, "owner", source.Owner, "mode", strconv.FormatUint(uint64(source.Mode), 8))
	return c.Evaluator.Quarantine(c.Ctx, lock, r.From)
}

func inObjectStore(c *call, p dfs.Path) bool {
	mount, _ := c.State.Mounts().Resolve(p)
	return mount != nil && !mount.POSIX
}

// protectCopies reserves copyDir for the superuser, if it is in an object store and originalDir has
// private entries. The copying began at the given time.
func protectCopies(c *call, lock *namespace.PathLock, originalDir, copyDir dfs.Path, began time.Time) error {
	if !inObjectStore(c, copyDir) {
		return nil
	}

	private, err := anyEntry(c.Ctx, c, originalDir, func(_, n *inodestore.Inode) (bool, error) {
		return namespace.IsPrivate(n), nil
	})
	if err == nil && !private {
		return nil
	}

	ctx, cancel := c.Host.WithTimeout(c.Ctx, lookupTimeout)
	defer cancel()

	// ExpectTree also works if the store does not answer.
	if entry, _ := storedEntry(ctx, c, copyDir); entry != nil && entry.Dir && !c.exists(copyDir) {
		return c.Evaluator.ProtectRemains(c.Ctx, lock, copyDir)
	}
	return c.Evaluator.ExpectTree(c.Ctx, lock, copyDir, began)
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
