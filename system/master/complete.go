package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// completeThrough publishes a version that a worker has written to the under store, after checking
// that the store has exactly that content. It logs the store's fingerprint, not the client's.
//
// It returns Stale if the write was revoked by a removal, an overwrite or session expiry, and
// Conflict if the store has other content.
func (l *leadership) completeThrough(ctx context.Context, r namespace.Request, op *proto.CompleteFile) (*proto.Result, error) {
	if op.Staged != 0 {
		return l.completeStaged(ctx, r, op)
	}
	written, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}
	p, claim, err := l.claimFile(ctx, dfs.InodeID(op.Inode), written)
	if err != nil {
		return nil, err
	}
	defer claim.Unlock()
	r.Lock = claim
	began := l.m.h.Now()
	entry, err := l.confirmWritten(ctx, r, written, p, op)
	if err != nil {
		return nil, err
	}
	r.Stored = &entry
	l.sync.Seen(p, false, began)
	confirmed := withFingerprint(op, entry.Fingerprint)
	return l.finish(ctx, string(p))(l.e.Complete(ctx, r, confirmed, l.completed(confirmed)))
}

// lockOpenFile locks the current path of the file id and the path at which it was written, and
// returns the current path. It follows renames that happen while it waits. It returns Stale if the
// file no longer exists. On success the caller must unlock.
func (l *leadership) claimFile(ctx context.Context, id dfs.InodeID, written dfs.Path) (dfs.Path, *namespace.PathLock, error) {
	find := func() (dfs.Path, error) {
		p, _, err := l.m.machine.PathOf(id)
		if dfs.IsKind(err, dfs.NotFound) {
			err = dfs.Errorf(dfs.Stale, "complete", string(written), "the file was removed while it was being written")
		}
		return p, err
	}
	for {
		p, err := find()
		if err != nil {
			return "", nil, err
		}
		claim, err := l.e.LockPaths(ctx, p, written)
		if err != nil {
			return "", nil, err
		}
		now, err := find()
		if err == nil && now == p {
			return p, claim, nil
		}
		claim.Unlock()
		if err != nil {
			return "", nil, err
		}
	}
}

// confirmWritten checks that the under store has the writer's object at p, and moves it there if
// the file was renamed during the write. After a move it compares only the size, because a rename
// changes the fingerprint in some stores.
func (l *leadership) confirmWritten(ctx context.Context, r namespace.Request, written, p dfs.Path, op *proto.CompleteFile) (ufs.Entry, error) {
	at, err := l.placeOf(ctx, p)
	if err != nil {
		return ufs.Entry{}, err
	}
	if at.store == nil {
		return ufs.Entry{}, dfs.Errorf(dfs.Conflict, "complete", string(p), "the mount was removed while the file was being written")
	}
	moved := written != p
	if from, rel := l.m.machine.Mounts().Resolve(written); moved && from == at.mount {
		if err := l.followRename(ctx, r, at, written, rel, op.Fingerprint); err != nil {
			return ufs.Entry{}, err
		}
	}
	entry, err := at.store.Stat(ctx, at.rel)
	if err != nil {
		return entry, dfs.Wrap(err, "complete: confirm in the under store", string(p))
	}
	if entry.Dir || !moved && entry.Fingerprint != op.Fingerprint || entry.Size != op.Length {
		return entry, dfs.Errorf(dfs.Conflict, "complete", string(p), "another writer replaced the object in the under store meanwhile: write again")
	}
	// A chmod or chown during the write has not reached the store if the file was not persisted yet.
	if n, err := l.e.CheckComplete(r, op); err == nil && n.Persist != dfs.Persisted {
		return at.applyAttributes(ctx, n, entry)
	}
	return entry, nil
}

// followRename moves the writer's object from the file's old path to its new one. If the old path
// is empty, an earlier attempt or a directory rename has already moved it.
//
// The old path comes from the client. Checking the fingerprint and calling CheckOldPath prevent a
// client from having an arbitrary object moved.
func (l *leadership) followRename(ctx context.Context, r namespace.Request, at place, written dfs.Path, rel, fingerprint string) error {
	left, err := at.store.Stat(ctx, rel)
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return nil
	}
	if err != nil {
		return dfs.Wrap(err, "complete: find the written object", string(written))
	}
	if left.Dir || left.Fingerprint != fingerprint {
		return dfs.Errorf(dfs.Conflict, "complete", string(written), "another writer replaced the object in the under store meanwhile: write again")
	}
	if err := l.e.CheckOldPath(r, written, "complete"); err != nil {
		return err
	}
	if err := l.persistAncestors(ctx, r.Lock, at, at.path()); err != nil {
		return err
	}
	if err := at.store.Rename(ctx, rel, at.rel, ufs.RenameOptions{}); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return dfs.Wrap(err, "complete: follow the rename in the under store", string(written))
	}
	return nil
}
