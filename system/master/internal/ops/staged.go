package ops

import (
	"context"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// A write-through overwrite never writes to the file's own path in the under store. By the time its
// last byte arrives, the file may have been overwritten, replaced or removed, and committing the
// object would undo that acknowledged change. The worker instead writes a staged object, which has
// a temporary name. The leader renames it into place under a path lock, after checking that the
// write is still current.

// completeStaged completes an overwrite whose content a worker has written to a temporary (staged)
// object, by renaming that object into place. It returns Stale if the write is no longer current,
// or if the write is conditional and another program has changed the file in the store.
func completeStaged(ctx context.Context, c *call, r namespace.Request, op *proto.CompleteFile) (*proto.Result, error) {
	written, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}

	staged := ufs.StagedWrite(op.Inode, op.Version, op.Staged)
	res, err := publishStaged(ctx, c, r, written, staged, op)
	if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.Conflict) ||
		dfs.IsKind(err, dfs.ReadOnly) || dfs.IsKind(err, dfs.QuotaExceeded) ||
		dfs.IsKind(err, dfs.AlreadyExists) || dfs.IsKind(err, dfs.PermissionDenied) {
		// The write was refused, so delete its staged object. Confirm leadership first: a deposed
		// leader could refuse a write that its successor is about to complete.
		if at, failed := c.Stores.Locate(ctx, written); failed == nil && at.Store != nil && c.Barrier(ctx) == nil {
			// If the removal fails, the leftover object is hidden from listings.
			_ = understore.RemoveIfExists(ctx, ufs.Writable(at.Store), at.FindStaged(ctx, staged, at.Rel))
		}
	}
	return res, err
}

func publishStaged(ctx context.Context, c *call, r namespace.Request, written dfs.Path, staged string,
	op *proto.CompleteFile) (*proto.Result, error) {
	var p dfs.Path
	var err error
	if r.Lock != nil { // A new leader is resuming the intent.
		p = r.Lock.Paths()[0]
	} else {
		p, r.Lock, err = lockOpenFile(ctx, c, dfs.InodeID(op.Inode), written)
		if err != nil {
			return nil, err
		}
		defer c.unlock(r)
	}

	if err := c.Evaluator.FindIntent(&r); err != nil {
		return nil, err
	}

	n, err := c.Evaluator.CheckComplete(r, op)
	if err != nil {
		return nil, err
	}

	at, err := c.Stores.Locate(ctx, p)
	if err != nil {
		return nil, err
	}
	if at.Store == nil {
		return nil, dfs.Errorf(dfs.Conflict, "complete", string(p),
			"the under store was unmounted while the file was being written")
	}

	_, writtenRel := c.State.Mounts().Resolve(written)
	if err := moveStaged(ctx, c, &r, at, at.FindStaged(ctx, staged, writtenRel, at.Rel), n, op); err != nil {
		return nil, dfs.Wrap(err, "complete", string(p))
	}

	began := c.Host.Now()
	entry, err := at.Store.Stat(ctx, at.Rel)
	if err != nil {
		return nil, dfs.Wrap(err, "complete: confirm in the under store", string(p))
	}
	if entry.Dir || entry.Size != op.Length {
		return nil, dfs.Errorf(dfs.Conflict, "complete", string(p),
			"another writer replaced the object in the under store: write again")
	}

	if n.Persist != dfs.Persisted { // An earlier chmod or chown has not reached the store.
		entry, err = at.ApplyAttributes(ctx, n, entry)
		if err != nil {
			return nil, err
		}
	}

	r.Stored = &entry
	c.Stores.Syncer.MarkSynced(metasync.Target{Path: p}, began)
	confirmed := withFingerprint(op, entry.Fingerprint)
	return c.reply(ctx, string(p))(c.Evaluator.Complete(ctx, r, confirmed, c.Blocks.OnComplete(confirmed)))
}

// moveStaged renames the staged object to the path of n, unless an earlier attempt has done so.
func moveStaged(ctx context.Context, c *call, r *namespace.Request, at understore.Location, staged string,
	n *inodestore.Inode, op *proto.CompleteFile) error {
	entry, err := at.Store.Stat(ctx, staged)
	switch {
	case dfs.IsKind(err, dfs.NotFound) && r.HasIntent:
		// The staged object is gone. An earlier attempt found it and logged an intent, so that
		// attempt has probably renamed it.
		return confirmReplaced(ctx, at, n.Fingerprint, op.Fingerprint)
	case dfs.IsKind(err, dfs.NotFound), err == nil && (entry.Size != op.Length || entry.Fingerprint != op.Fingerprint):
		return dfs.Errorf(dfs.Conflict, "find the staged object", staged,
			"the under store does not have what was written: write again")
	case err != nil:
		return err
	}

	before, err := at.Store.Stat(ctx, at.Rel)
	if err != nil && !understore.IsAbsent(err) {
		return err
	}

	exists := err == nil
	// The object at the target may be a copy made by an earlier attempt.
	mayBeOurs := r.HasIntent && exists && before.Size == op.Length
	if op.Conditional && !mayBeOurs && n.Persist == dfs.Persisted &&
		(!exists || (before.Size >= 0 && (before.Fingerprint != n.Fingerprint || before.Size != n.Length))) {
		return dfs.Errorf(dfs.Stale, "compare with the under store", at.Rel,
			"another program has changed or removed the object")
	}

	if exists && n.Unpublished {
		return ufs.ErrExists("publish", at.Rel)
	}

	if exists && !r.HasIntent && before.Fingerprint != n.Fingerprint && namespace.AttributesChanged(n, before) &&
		(n.Persist == dfs.Persisted || namespace.Superseded(n, at.Path(), before)) {
		// Another program has put its own file here since the writer's permissions were checked.
		if err := namespace.CheckAccess(r, namespace.AsStored(n, before), namespace.PermWrite, "overwrite",
			at.Path()); err != nil {
			return err
		}
	}

	return c.changeStore(ctx, r, func() error {
		err := c.Stores.RenameStaged(ctx, r.Lock, at, staged, n,
			ufs.RenameOptions{Replaces: before.Fingerprint, IfUnchanged: op.Conditional && exists})
		if err == nil || dfs.IsKind(err, dfs.AlreadyExists) {
			return err
		}
		// The store may have renamed the object and lost its reply.
		if _, statErr := at.Store.Stat(ctx, staged); dfs.IsKind(statErr, dfs.NotFound) {
			return confirmReplaced(ctx, at, before.Fingerprint, op.Fingerprint)
		}
		return err
	})
}

// confirmReplaced is called when a staged object has disappeared from its temporary path. It checks
// that the object was renamed to its target: the target must have the staged object's fingerprint,
// or at least no longer have its old fingerprint.
func confirmReplaced(ctx context.Context, at understore.Location, old, staged string) error {
	now, err := at.Store.Stat(ctx, at.Rel)
	if understore.IsAbsent(err) || (err == nil && now.Fingerprint == old && old != staged) {
		return dfs.Errorf(dfs.Conflict, "publish", at.Rel, "the under store has lost what was written: write again")
	}
	return err
}

// withFingerprint returns a copy of op with the given fingerprint. It leaves op unchanged.
func withFingerprint(op *proto.CompleteFile, fingerprint string) *proto.CompleteFile {
	changed := protobuf.CloneOf(op)
	changed.Fingerprint = fingerprint
	return changed
}

// timeoutOf returns the timeout for an operation that continues after its caller gives up. For a
// CompleteFile, it includes the time that an object store may need to copy the temporary object
// into place.
func timeoutOf(op *proto.Operation) time.Duration {
	if complete := op.GetCompleteFile(); complete.GetStaged() != 0 {
		return understore.OperationTimeout + ufs.RenameTime(complete.Length)
	}
	return understore.OperationTimeout
}
