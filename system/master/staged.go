package master

import (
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
// leader renames it under a claim after checking that the write is still current.

// completeStaged publishes a staged overwrite. It returns Stale if the write is no longer current,
// or if it is conditional and another program has changed the object in the store.
func (l *leadership) completeStaged(ctx context.Context, r namespace.Request, op *proto.CompleteFile) (*proto.Result, error) {
	written, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}
	staged := ufs.StagedWrite(op.Inode, op.Version, op.Staged)
	res, err := l.publishStaged(ctx, r, written, staged, op)
	if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.Conflict) || dfs.IsKind(err, dfs.ReadOnly) {
		// A deposed leader could refuse a write that its successor is about to publish.
		if at, failed := l.placeOf(ctx, written); failed == nil && at.store != nil && l.settle(ctx) == nil {
			_ = removeLeft(ctx, ufs.Writable(at.store), staged) // a leftover is hidden from listings
		}
	}
	return res, err
}

func (l *leadership) publishStaged(ctx context.Context, r namespace.Request, written dfs.Path, staged string,
	op *proto.CompleteFile) (*proto.Result, error) {
	var p dfs.Path
	var err error
	if r.Claim != nil { // resumed from an intent
		p = r.Claim.Paths()[0]
	} else {
		if p, r.Claim, err = l.claimFile(ctx, dfs.InodeID(op.Inode), written); err != nil {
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
		return nil, dfs.Errorf(dfs.Conflict, "complete", string(p), "the mount was removed while the file was being written")
	}
	if err := l.moveStaged(ctx, &r, at, staged, n, op); err != nil {
		return nil, dfs.Wrap(err, "complete", string(p))
	}
	entry, err := at.store.Stat(ctx, at.rel)
	if err != nil {
		return nil, dfs.Wrap(err, "complete: confirm in the under store", string(p))
	}
	if entry.Dir || entry.Size != op.Length {
		return nil, dfs.Errorf(dfs.Conflict, "complete", string(p), "another writer replaced the object in the under store: write again")
	}
	confirmed := withFingerprint(op, entry.Fingerprint)
	return l.finish(ctx, string(p))(l.e.Complete(ctx, r, confirmed, l.completed(confirmed)))
}

// moveStaged renames the staged object to the path of n, unless an earlier attempt has done so.
func (l *leadership) moveStaged(ctx context.Context, r *namespace.Request, at place, staged string,
	n *inodestore.Inode, op *proto.CompleteFile) error {
	entry, err := at.store.Stat(ctx, staged)
	switch {
	case dfs.IsKind(err, dfs.NotFound) && r.Intended:
		return nil // the intent was logged after the object had been seen
	case dfs.IsKind(err, dfs.NotFound), err == nil && (entry.Size != op.Length || entry.Fingerprint != op.Fingerprint):
		return dfs.Errorf(dfs.Conflict, "find the staged object", staged, "the under store does not have what was written: write again")
	case err != nil:
		return err
	}
	if op.Conditional && !r.Intended && n.Persist == dfs.Persisted {
		now, err := at.store.Stat(ctx, at.rel)
		if err != nil && !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NotDirectory) {
			return err
		}
		if err != nil || now.Size >= 0 && (now.Fingerprint != n.Fingerprint || now.Size != n.Length) {
			return dfs.Errorf(dfs.Stale, "compare with the under store", at.rel, "another program has changed or removed the object")
		}
	}
	// The object was created with the mode that the file had when the write began.
	mode := dfs.ACLIn(n.Xattr, dfs.ACLXattr).Plain(n.Mode) & 0o777
	if setter, ok := ufs.As[ufs.AttrSetter](at.store); ok && entry.Mode != 0 && entry.Mode&0o777 != mode {
		if err := setter.SetAttr(ctx, staged, &mode, nil, nil, nil); err != nil && !dfs.IsKind(err, dfs.UnsupportedFeature) {
			return err
		}
	}
	return l.changeStore(ctx, r, func() error {
		err := at.store.Rename(ctx, staged, at.rel)
		if err == nil {
			return nil
		}
		// The store may have renamed the object and lost its reply. Nothing else takes the object away.
		if _, statErr := at.store.Stat(ctx, staged); dfs.IsKind(statErr, dfs.NotFound) {
			return nil
		}
		return err
	})
}

// withFingerprint returns a copy of op, which belongs to the caller, with the store's fingerprint.
func withFingerprint(op *proto.CompleteFile, fingerprint string) *proto.CompleteFile {
	return &proto.CompleteFile{
		Inode: op.Inode, Version: op.Version, Length: op.Length, WriteType: op.WriteType, Path: op.Path, Blocks: op.Blocks,
		ModTime: op.ModTime, BaseModTime: op.BaseModTime, WrittenTime: op.WrittenTime, Fingerprint: fingerprint,
	}
}

// slowLimitOf is slowLimit plus the time that an object store may need to copy a staged object.
func slowLimitOf(op *proto.Operation) time.Duration {
	if complete := op.GetCompleteFile(); complete.GetStaged() != 0 {
		return slowLimit + ufs.RenameTime(complete.Length)
	}
	return slowLimit
}
