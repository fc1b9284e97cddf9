package master

import (
	"cmp"
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// A write-through overwrite never writes to the file's own path in the under store. By the time its
// last byte arrives, the file may have been overwritten, replaced or removed, and committing the
// object would undo that acknowledged change. The worker writes a staged object instead, and the
// leader renames it under a path lock after checking that the write is still current.

// completeStaged publishes a staged overwrite. It returns Stale if the write is no longer current,
// or if it is conditional and another program has changed the object in the store.
func (l *leadership) completeStaged(ctx context.Context, r namespace.Request, op *proto.CompleteFile) (*proto.Result, error) {
	written, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}
	staged := ufs.StagedWrite(op.Inode, op.Version, op.Staged)
	res, err := l.publishStaged(ctx, r, written, staged, op)
	if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.Conflict) || dfs.IsKind(err, dfs.ReadOnly) ||
		dfs.IsKind(err, dfs.AlreadyExists) || dfs.IsKind(err, dfs.PermissionDenied) {
		// A deposed leader could refuse a write that its successor is about to publish.
		if at, failed := l.placeOf(ctx, written); failed == nil && at.store != nil && l.settle(ctx) == nil {
			// A leftover object is hidden from listings.
			_ = removeLeft(ctx, ufs.Writable(at.store), at.findStaged(ctx, staged, at.rel))
		}
	}
	return res, err
}

func (l *leadership) publishStaged(ctx context.Context, r namespace.Request, written dfs.Path, staged string,
	op *proto.CompleteFile) (*proto.Result, error) {
	var p dfs.Path
	var err error
	if r.Lock != nil { // A new leader is resuming the intent.
		p = r.Lock.Paths()[0]
	} else {
		if p, r.Lock, err = l.claimFile(ctx, dfs.InodeID(op.Inode), written); err != nil {
			return nil, err
		}
		defer l.release(r)
	}
	if err := l.e.FindIntent(&r); err != nil {
		return nil, err
	}
	n, err := l.e.CheckComplete(r, op)
	if err != nil {
		return nil, err
	}
	at, err := l.placeOf(ctx, p)
	if err != nil {
		return nil, err
	}
	if at.store == nil {
		return nil, dfs.Errorf(dfs.Conflict, "complete", string(p), "the under store was unmounted while the file was being written")
	}
	_, writtenRel := l.m.machine.Mounts().Resolve(written)
	if err := l.moveStaged(ctx, &r, at, at.findStaged(ctx, staged, writtenRel, at.rel), n, op); err != nil {
		return nil, dfs.Wrap(err, "complete", string(p))
	}
	began := l.m.h.Now()
	entry, err := at.store.Stat(ctx, at.rel)
	if err != nil {
		return nil, dfs.Wrap(err, "complete: confirm in the under store", string(p))
	}
	if entry.Dir || entry.Size != op.Length {
		return nil, dfs.Errorf(dfs.Conflict, "complete", string(p), "another writer replaced the object in the under store: write again")
	}
	if n.Persist != dfs.Persisted { // An earlier chmod or chown has not reached the store.
		if entry, err = at.applyAttributes(ctx, n, entry); err != nil {
			return nil, err
		}
	}
	r.Stored = &entry
	l.sync.Seen(p, false, began)
	confirmed := withFingerprint(op, entry.Fingerprint)
	return l.finish(ctx, string(p))(l.e.Complete(ctx, r, confirmed, l.completed(confirmed)))
}

// moveStaged renames the staged object to the path of n, unless an earlier attempt has done so.
func (l *leadership) moveStaged(ctx context.Context, r *namespace.Request, at place, staged string,
	n *inodestore.Inode, op *proto.CompleteFile) error {
	entry, err := at.store.Stat(ctx, staged)
	switch {
	case dfs.IsKind(err, dfs.NotFound) && r.HasIntent:
		// The intent was logged after the object had been seen.
		return confirmReplaced(ctx, at, n.Fingerprint, op.Fingerprint)
	case dfs.IsKind(err, dfs.NotFound), err == nil && (entry.Size != op.Length || entry.Fingerprint != op.Fingerprint):
		return dfs.Errorf(dfs.Conflict, "find the staged object", staged, "the under store does not have what was written: write again")
	case err != nil:
		return err
	}
	before, err := at.store.Stat(ctx, at.rel)
	if err != nil && !absentInStore(err) {
		return err
	}
	exists := err == nil
	mayBeOurs := r.HasIntent && exists && before.Size == op.Length // An earlier attempt may have copied it.
	if op.Conditional && !mayBeOurs && n.Persist == dfs.Persisted &&
		(!exists || before.Size >= 0 && (before.Fingerprint != n.Fingerprint || before.Size != n.Length)) {
		return dfs.Errorf(dfs.Stale, "compare with the under store", at.rel, "another program has changed or removed the object")
	}
	if exists && n.Unpublished {
		return ufs.ErrExists("publish", at.rel)
	}
	if exists && !r.HasIntent && before.Fingerprint != n.Fingerprint && namespace.AttributesChanged(n, before) &&
		(n.Persist == dfs.Persisted || namespace.Superseded(n, at.path(), before)) {
		// Another program has put its own file here since the writer's permissions were checked.
		if err := namespace.CheckAccess(r, namespace.AsStored(n, before), namespace.PermWrite, "overwrite", at.path()); err != nil {
			return err
		}
	}
	return l.changeStore(ctx, r, func() error {
		err := l.renameStaged(ctx, r.Lock, at, staged, n, before.Fingerprint)
		if err == nil || dfs.IsKind(err, dfs.AlreadyExists) {
			return err
		}
		// The store may have renamed the object and lost its reply.
		if _, statErr := at.store.Stat(ctx, staged); dfs.IsKind(statErr, dfs.NotFound) {
			return confirmReplaced(ctx, at, before.Fingerprint, op.Fingerprint)
		}
		return err
	})
}

// FindStaged returns the path at which a worker created the staged object name for one of targets.
// It returns name if the object is not found, which the caller's next request then reports.
func (at place) findStaged(ctx context.Context, name string, targets ...string) string {
	if at.mount == nil || !at.mount.POSIX {
		return name
	}
	for _, target := range targets {
		for _, path := range ufs.StagingPaths(name, target) {
			if _, err := at.store.Stat(ctx, path); !absentInStore(err) {
				return path
			}
		}
	}
	return name
}

// confirmReplaced checks, for a staged object that has disappeared, that it went to its target: the
// target must have the object's fingerprint, or at least no longer have the old one.
func confirmReplaced(ctx context.Context, at place, old, staged string) error {
	now, err := at.store.Stat(ctx, at.rel)
	if absentInStore(err) || err == nil && now.Fingerprint == old && old != staged {
		return dfs.Errorf(dfs.Conflict, "publish", at.rel, "the under store has lost what was written: write again")
	}
	return err
}

// RenameStaged moves a staged object to the path of n, where the store had an object with the
// fingerprint replaces, or nothing. If n is unpublished, it returns AlreadyExists instead of
// replacing anything.
func (l *leadership) renameStaged(ctx context.Context, claim *namespace.PathLock, at place, staged string, n *inodestore.Inode, replaces string) error {
	if err := l.persistAncestors(ctx, claim, at, at.path()); err != nil {
		return err
	}
	// From here on an object at the path may be this file's, even if the rename's reply is lost.
	l.e.Publishing(n.ID)
	if n.Unpublished || n.Replaces != "" {
		if err := l.e.SetUnpublished(ctx, claim, at.path(), n.ID, false); err != nil {
			return err
		}
	}
	err := at.store.Rename(ctx, staged, at.rel, ufs.RenameOptions{NoReplace: n.Unpublished, Replaces: replaces})
	if n.Unpublished && dfs.IsKind(err, dfs.AlreadyExists) {
		return cmp.Or(l.e.SetUnpublished(ctx, claim, at.path(), n.ID, true), err)
	}
	return err
}

// withFingerprint returns a copy of op, which belongs to the caller, with the store's fingerprint.
func withFingerprint(op *proto.CompleteFile, fingerprint string) *proto.CompleteFile {
	return &proto.CompleteFile{
		Inode: op.Inode, Version: op.Version, Length: op.Length, WriteType: op.WriteType, Path: op.Path, Blocks: op.Blocks,
		ModTime: op.ModTime, BaseModTime: op.BaseModTime, WrittenTime: op.WrittenTime, Fingerprint: fingerprint,
		CreateSession: op.CreateSession,
	}
}

// timeoutOf returns the timeout of a detached operation, including the time that an object store
// may need to copy a staged object.
func slowLimitOf(op *proto.Operation) time.Duration {
	if complete := op.GetCompleteFile(); complete.GetStaged() != 0 {
		return slowLimit + ufs.RenameTime(complete.Length)
	}
	return slowLimit
}
