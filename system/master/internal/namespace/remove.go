package namespace

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// Removed is called on the leader for each file that has left the namespace, so that its cached
// copies can be freed. It runs outside all locks and must not block. A failover can lose the call,
// and eviction then frees the copies.
type Removed func(n *inodestore.Inode)

// CheckRemove returns the inode that Remove would remove, or the error that it would return.
func (e *Evaluator) CheckRemove(r Request, p dfs.Path, op *proto.Remove) (*inodestore.Inode, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.planRemove(&r, p, op)
}

// Remove removes an entry. A directory's contents become unreachable at once, and Purge deletes
// them later. Removing a file revokes its open write. The caller must change the under store first.
// The result's count is always 1.
func (e *Evaluator) Remove(
	ctx context.Context, r Request, p dfs.Path, op *proto.Remove, onRemoved Removed,
) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{p}, func(t *txn) error {
		n, err := e.planRemove(&r, p, op)
		if err != nil {
			return err
		}

		if err := e.newFiles.checkMetadataOnly(&r, n); err != nil {
			return err
		}

		switch {
		case !op.CacheOnly:
			err = t.noteEmptied(n, p)
		case !isUnwritten(n) || !n.Unpublished: // Otherwise the listing stays complete without it.
			err = t.unload(&r, p)
		}
		if err != nil {
			return err
		}

		t.result.inode = n.ID
		t.result.count = 1
		t.touch(n.Parent)
		t.drop(n)
		if onRemoved != nil && !n.IsDir() {
			t.then(func() { onRemoved(n) })
		}

		out.Inode = n
		return nil
	})
	return out, err
}

// unload marks p's parent as not loaded from the under store. A cache-only removal leaves p in the
// store, so the next listing must load it again.
func (t *txn) unload(r *Request, p dfs.Path) error {
	f, err := lookup(t.e.view, r, p)
	if mount, _ := t.e.m.Mounts().Resolve(p); err == nil && mount != nil && f.parent != nil &&
		f.parent.Persist == dfs.Persisted {
		t.unloadDirectory(f.parent)
	}
	return err
}

// planRemove checks a removal without effects. It does not check permissions on a directory's
// descendants, which the caller must walk. The caller holds e.mu.
func (e *Evaluator) planRemove(r *Request, p dfs.Path, op *proto.Remove) (*inodestore.Inode, error) {
	const what = "remove"
	if p.IsRoot() {
		return nil, dfs.Errorf(dfs.InvalidArgument, what, string(p), "the root cannot be removed")
	}

	f, err := lookup(e.view, r, p)
	if err == nil {
		err = f.mustExist(what, p)
	}
	if err != nil {
		return nil, dfs.Wrap(err, what, string(p))
	}

	table := e.m.Mounts()
	mount, _ := table.Resolve(p)
	switch {
	case table.At(p) != nil || len(table.Below(p)) > 0:
		return nil, dfs.Errorf(dfs.InvalidArgument, what, string(p),
			"it is or contains a mount point: run 'forebay fs unmount' first")
	case mount != nil && mount.ReadOnly && !op.CacheOnly:
		return nil, mount.ErrReadOnly(what, p)
	case mount != nil && op.CacheOnly && !r.super() &&
		(e.limitedBy(f.parent.ID) != 0 || (f.inode.IsDir() && e.limitedBy(f.inode.ID) != 0)):
		return nil, dfs.Errorf(dfs.PermissionDenied, what, string(p),
			"its data would stay in the under store without counting toward a quota: run 'forebay fs free' instead")
	case op.DiscardSettings && !r.super():
		return nil, dfs.Errorf(dfs.PermissionDenied, what, string(p), "only the superuser may discard settings")
	case op.Directory && !f.inode.IsDir():
		return nil, dfs.Errorf(dfs.NotDirectory, what, string(p), "it is a file")
	case op.File && f.inode.IsDir():
		return nil, dfs.Errorf(dfs.IsDirectory, what, string(p), "it is a directory: remove it recursively")
	}

	err = r.onlyIf(f.inode, what, p)
	if err == nil {
		err = checkUnlink(r, f.parent, f.inode, what, p)
	}
	if err == nil && f.inode.IsDir() {
		err = e.snapshots.CheckMovable(what, p)
	}
	if err == nil && op.Prune {
		err = e.checkPrune(f.inode, p)
	}
	if err != nil {
		return nil, err
	}
	if !f.inode.IsDir() || (op.Recursive && !op.Prune) {
		return f.inode, nil
	}

	full, err := e.view.hasChildren(f.inode.ID)
	if err == nil && full {
		err = dfs.Errorf(dfs.NotEmpty, what, string(p), "the directory is not empty: remove it recursively")
	}
	return f.inode, err
}

// drop deletes an inode and its records. A directory joins the purge queue.
func (t *txn) drop(n *inodestore.Inode) {
	key := idKey(uint64(n.ID))
	t.deleteInode(n)

	if needsLocation(n) {
		t.deleteRecord(inodestore.TableLocation, key)
	}
	if pinnedVersion(n) != 0 {
		t.deleteRecord(inodestore.TablePin, key)
	}

	t.setSharedPin(n, false)
	if replicated(n) {
		t.deleteRecord(inodestore.TableReplicas, key)
	}
	if n.Held != "" {
		t.deleteRecord(inodestore.TableHeld, key)
	}

	if n.IsDir() {
		t.putRecord(inodestore.TablePurgeQueue, key, []byte{})
		t.deleteRecord(inodestore.TableDirs, key)
		t.deleteRecord(inodestore.TableDirTimes, key)
		t.deleteRecord(inodestore.TableUnmappable, key)
		t.deleteRecord(inodestore.TableSyncTime, key)
		if !n.Loaded {
			t.deleteRecord(inodestore.TableListing, key)
		}

		t.subdirs(n.Parent, -1)
		t.e.view.absent.drop(n.ID)
		return
	}

	if t.e.locks.files[n.ID] != nil {
		t.deleteRecord(inodestore.TableLock, key)
	}

	t.deleteRecord(inodestore.TableAccess, key) // A blind delete is cheaper than a lookup.
	if n.Persist == dfs.ToBePersisted {
		t.deleteRecord(inodestore.TablePersist, key)
	}
	if n.Writing {
		t.unfinished(n)
		t.deleteRecord(inodestore.TableOpenWrite, key)
	}
}
