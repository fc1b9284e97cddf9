package ops

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs"
)

// completeFile publishes the version that the caller was writing.
func completeFile(ctx context.Context, c *call, r namespace.Request, op *proto.CompleteFile) (*proto.Result, error) {
	r.File = 0 // The operation identifies its file by ID.
	if op.Staged == 0 && !c.Evaluator.NeedsStore(dfs.InodeID(op.Inode), op.Version) {
		out, err := c.Evaluator.Complete(ctx, r, op, c.Blocks.OnComplete(op))
		if !dfs.IsKind(err, dfs.Stale) || op.Fingerprint == "" {
			return c.reply(ctx, op.Path)(out, err)
		}
		// The write was revoked, but its object is in the under store.
	}

	if err := c.mayBlock(); err != nil {
		return nil, err
	}
	return completeThrough(ctx, c, r, op)
}

// abandonFile ends a write without publishing it.
func abandonFile(ctx context.Context, c *call, r namespace.Request, op *proto.AbandonFile) (*proto.Result, error) {
	out, err := c.Evaluator.Abandon(ctx, r, op)
	if err != nil {
		return nil, err
	}
	c.Stores.Writes.End(dfs.FileVersion{Inode: dfs.InodeID(op.Inode), Version: op.Version})
	return c.await(ctx, out.Proposal, emptyReply)
}

// completeThrough publishes a version that a worker has written to the under store, after checking
// that the store still has that content (see understore.DirectWrites).
//
// It returns Stale if the write was revoked by a removal, an overwrite or session expiry, and
// Conflict if the store has other content.
func completeThrough(ctx context.Context, c *call, r namespace.Request, op *proto.CompleteFile) (*proto.Result, error) {
	if op.Staged != 0 {
		return completeStaged(ctx, c, r, op)
	}

	written, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}

	version := dfs.FileVersion{Inode: dfs.InodeID(op.Inode), Version: op.Version}
	if mount, rel := c.State.Mounts().Resolve(written); !r.Principal().MayImpersonate() {
		claimed := security.Object{File: version, Path: rel, Length: op.Length, Fingerprint: op.Fingerprint}
		if mount != nil {
			claimed.Mount = mount.ID
		}
		if !c.HasReceipt(r.Principal(), claimed, op.Receipt) {
			return nil, dfs.Errorf(dfs.PermissionDenied, "complete", op.Path,
				"no worker has confirmed that it wrote this object: write the file again")
		}
	}

	write := c.Stores.Writes.End(version)
	res, err := publishDirect(ctx, c, r, written, write, op)
	if (dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.Conflict)) &&
		op.Conditional && write.Path() == written {
		// A conditional write must not create a file. If this fails, the object appears as a new
		// file.
		_ = c.Stores.RemoveRefused(ctx, written, op.Fingerprint)
	}
	return res, err
}

// publishDirect completes a write that went directly to the path written in the under store.
func publishDirect(
	ctx context.Context, c *call, r namespace.Request, written dfs.Path, write understore.DirectWrite,
	op *proto.CompleteFile,
) (*proto.Result, error) {
	p, lock, err := lockOpenFile(ctx, c, dfs.InodeID(op.Inode), written)
	if err != nil {
		return nil, err
	}
	defer lock.Unlock()

	r.Lock = lock
	// Check before followRename can replace an object. removeIfOverQuota handles quotas.
	if _, err := c.Evaluator.CheckComplete(r, op); err != nil && !dfs.IsKind(err, dfs.QuotaExceeded) {
		return nil, err
	}

	began := c.Host.Now()
	entry := ufs.Entry{Size: op.Length, Fingerprint: op.Fingerprint}
	mounts := c.State.Mounts()

	// Skip the request if no rename, link or mount change has happened since the write began. A
	// POSIX store is always asked, because the inode must get the attributes that the file has
	// there.
	if mount, _ := mounts.Resolve(p); mount == nil || mount.POSIX || op.Fingerprint == "" || p != written ||
		write != c.Stores.Writes.Snapshot(p, mounts) {
		entry, err = confirmWritten(ctx, c, r, written, p, op)
		if err != nil {
			return nil, err
		}
	}

	if err := removeIfOverQuota(ctx, c, r, p, op); err != nil {
		return nil, err
	}

	r.Stored = &entry
	c.Stores.Syncer.MarkSynced(metasync.Target{Path: p}, began)
	confirmed := withFingerprint(op, entry.Fingerprint)
	return c.reply(ctx, string(p))(c.Evaluator.Complete(ctx, r, confirmed, c.Blocks.OnComplete(confirmed)))
}

// removeIfOverQuota returns QuotaExceeded if the new file at p has no room, and removes the object
// that its writer has created. It returns nil if the write may have replaced an object, which
// happens only if the quota was set during the write.
func removeIfOverQuota(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.CompleteFile) error {
	n, refusal := c.Evaluator.CheckComplete(r, op)
	if !dfs.IsKind(refusal, dfs.QuotaExceeded) || !n.Unpublished {
		return nil
	}

	at, err := c.Stores.Locate(ctx, p)
	if err == nil {
		err = c.Barrier(ctx) // A deposed leader could refuse a write that its successor accepts.
	}
	if err == nil {
		err = understore.RemoveIfExists(ctx, at.Store, at.Rel)
	}
	return cmp.Or(err, refusal)
}

// lockOpenFile locks the current path of the file id and the path at which it was written, and
// returns the current path. It follows renames that happen while it waits. It returns Stale if the
// file no longer exists. On success the caller must unlock.
func lockOpenFile(
	ctx context.Context, c *call, id dfs.InodeID, written dfs.Path,
) (dfs.Path, *namespace.PathLock, error) {
	find := func() (dfs.Path, error) {
		p, _, err := c.State.PathOf(id)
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

		lock, err := c.Evaluator.LockPaths(ctx, p, written)
		if err != nil {
			return "", nil, err
		}

		now, err := find()
		if err == nil && now == p {
			return p, lock, nil
		}
		lock.Unlock()

		if err != nil {
			return "", nil, err
		}
	}
}

// confirmWritten checks that the under store has the writer's object at p, and moves it there if
// the file was renamed during the write. After a move it compares only the size, because a rename
// changes the fingerprint in some stores.
func confirmWritten(
	ctx context.Context, c *call, r namespace.Request, written, p dfs.Path, op *proto.CompleteFile,
) (ufs.Entry, error) {
	at, err := c.Stores.Locate(ctx, p)
	if err != nil {
		return ufs.Entry{}, err
	}
	if at.Store == nil {
		return ufs.Entry{}, dfs.Errorf(dfs.Conflict, "complete", string(p),
			"the mount was removed while the file was being written")
	}

	// An object that this call did not move could belong to another user. Its fingerprint must
	// therefore match, unless the caller may impersonate users.
	moved := written != p && r.Principal().MayImpersonate()
	if from, rel := c.State.Mounts().Resolve(written); written != p && from == at.Mount {
		movedNow, err := followRename(ctx, c, r, at, written, rel, op.Fingerprint)
		moved = moved || movedNow
		if err != nil {
			return ufs.Entry{}, err
		}
	}

	entry, err := at.Store.Stat(ctx, at.Rel)
	if err != nil {
		return entry, dfs.Wrap(err, "complete: confirm in the under store", string(p))
	}
	if entry.Dir || (!moved && entry.Fingerprint != op.Fingerprint) || entry.Size != op.Length {
		return entry, dfs.Errorf(dfs.Conflict, "complete", string(p),
			"another writer replaced the object in the under store meanwhile: write again")
	}

	// If the file was not persisted yet, a chmod or chown during the write changed only the
	// namespace. Apply it to the store now.
	if n, err := c.Evaluator.CheckComplete(r, op); err == nil && n.Persist != dfs.Persisted {
		return at.ApplyAttributes(ctx, n, entry)
	}
	return entry, nil
}

// followRename moves the writer's object in the under store from the file's old path to its new
// one. If the store has nothing at the old path, an earlier attempt or a directory rename has
// already moved the object. followRename reports whether this call moved it.
//
// The old path comes from the client. Checking the fingerprint and calling CheckOldPath prevent a
// client from having an arbitrary object moved.
func followRename(
	ctx context.Context, c *call, r namespace.Request, at understore.Location, written dfs.Path,
	rel, fingerprint string,
) (moved bool, err error) {
	left, err := at.Store.Stat(ctx, rel)
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return false, nil
	}
	if err != nil {
		return false, dfs.Wrap(err, "complete: find the written object", string(written))
	}
	if left.Dir || left.Fingerprint != fingerprint {
		return false, dfs.Errorf(dfs.Conflict, "complete", string(written),
			"another writer replaced the object in the under store meanwhile: write again")
	}
	if err := c.Evaluator.CheckOldPath(r, written, "complete"); err != nil {
		return false, err
	}
	if err := c.Stores.PersistAncestors(ctx, r.Lock, at, at.Path()); err != nil {
		return false, err
	}
	if err = at.Store.Rename(ctx, rel, at.Rel, ufs.RenameOptions{}); dfs.IsKind(err, dfs.NotFound) {
		return false, nil
	}
	return err == nil, dfs.Wrap(err, "complete: follow the rename in the under store", string(written))
}
