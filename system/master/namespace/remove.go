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
		if op.CacheOnly {
			if err := t.unload(&r, p); err != nil {
				return err
			}
		}
		t.result.inode, t.result.count = fileID(n), 1
		t.touch(n.Parent)
		if linkedFile(n) != 0 {
			return t.removeLink(n, &out)
		}
		t.drop(n)
		if onRemoved != nil && !n.IsDir() {
			t.then(func() { onRemoved(n) })
		}
		out.Inode = n
		return nil
	})
	return out, err
}

// removeLink removes the secondary link n, and describes its file in out.
func (t *txn) removeLink(n *inodestore.Inode, out *Outcome) (err error) {
	t.drop(n)
	if out.Inode = t.files[linkedFile(n)]; out.Inode == nil {
		out.Inode = n // The link was dangling.
		return nil
	}
	out.Path, err = pathOf(t.e.view, t.e.view.record, out.Inode)
	if dfs.IsKind(err, dfs.NotFound) { // The file is in a removed directory.
		return nil
	}
	return err
}

// unload marks p's parent as not loaded from the under store. A cache-only removal leaves p in the
// store, so the next listing must load it again.
func (t *txn) unload(r *Request, p dfs.Path) error {
	f, err := lookup(t.e.view, r, p)
	if err != nil || f.parent == nil || !f.parent.Loaded {
		return err
	}
	up := *f.parent
	up.Loaded = false
	t.putInode(&up)
	return nil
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
		return nil, dfs.Errorf(dfs.ReadOnly, what, string(p), "the mount at %s is read-only", mount.Path)
	case op.Directory && !f.inode.IsDir():
		return nil, dfs.Errorf(dfs.NotDirectory, what, string(p), "it is a file")
	case op.CacheOnly && secondaryLinks(f.inode)+int(linkedFile(f.inode)) > 0:
		return nil, dfs.Errorf(dfs.InvalidArgument, what, string(p),
			"it has hard links, which the under store does not have: remove those first, or run 'forebay fs free'")
	case op.File && f.inode.IsDir():
		return nil, dfs.Errorf(dfs.IsDirectory, what, string(p), "it is a directory: remove it recursively")
	}
	file, err := e.view.resolveLinkOrSelf(f.inode)
	if err == nil {
		err = r.onlyIf(file, what, p)
	}
	if err == nil {
		err = checkUnlink(r, f.parent, file, what, p)
	}
	if err != nil {
		return nil, err
	}
	if !f.inode.IsDir() {
		return f.inode, e.checkLastLink(f.inode, r.Removing)
	}
	if op.Recursive {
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
	switch {
	case linkedFile(n) != 0:
		t.dropLink(n)
	case everLinked(n):
		t.trackLinked(n.ID, nil)
		t.deleteRecord(inodestore.TablePrimarySwap, key)
		if secondaryLinks(n) > 0 { // Purge deletes the remaining links.
			t.putRecord(inodestore.TablePurgeQueue, key, []byte{})
		}
	}
	if needsLocation(n) {
		t.deleteRecord(inodestore.TableLocation, key)
	}
	if when := expiry(n); !when.IsZero() && n.Completed() {
		t.deleteRecord(inodestore.TableTTL, ttlKey(when, n.ID))
	}
	if replicated(n) {
		t.deleteRecord(inodestore.TableReplicas, key)
	}
	if n.IsDir() {
		t.putRecord(inodestore.TablePurgeQueue, key, []byte{})
		t.deleteRecord(inodestore.TableDirs, key)
		t.deleteRecord(inodestore.TableDirTimes, key)
		t.deleteRecord(inodestore.TableUnmappable, key)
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

// maxPurgeBytes limits the effects of one Purge step, which shares its entry with other requests.
const maxPurgeBytes = 1 << 20

// Purge deletes up to limit entries of removed directories in one journal entry, and waits until
// that is applied. It returns a positive count if it made progress, and 0 if the purge queue is
// empty. It calls onRemoved for each deleted file.
//
// Subdirectories join the queue, so a deep tree needs no recursion and a new leader can continue.
// Purge must not be called concurrently.
func (e *Evaluator) Purge(ctx context.Context, limit int, onRemoved Removed) (int, error) {
	removed := 0
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		dir, found := e.nextToPurge()
		if !found {
			return nil
		}
		more, size, sized := false, 0, 0
		full := func() bool { // Files with many hard links can make the entry large.
			for ; sized < len(t.effects); sized++ {
				size += t.effects[sized].size()
			}
			more = removed == limit || size > maxPurgeBytes
			return more
		}
		names, err := e.linksOf(dir) // The queue also holds removed files with secondary links.
		for i := 0; i < len(names) && err == nil && !full(); i++ {
			err = t.purgeLink(dir, names[i])
			removed++
		}
		if err != nil || more {
			return err
		}
		var fault error
		err = e.m.store.List(dir, "", func(applied *inodestore.Inode) bool {
			if full() {
				return false
			}
			// Use the inode from the overlay of pending changes, not the applied one. A writer can
			// still complete a file in a removed directory, which adds records that must be deleted
			// with the file.
			var n *inodestore.Inode
			if n, fault = e.view.Child(dir, applied.Name); n == nil {
				return fault == nil
			}
			removed++
			t.drop(n)
			if !n.IsDir() {
				t.then(func() { onRemoved(n) })
			}
			return true
		})
		if err == nil {
			err = fault
		}
		if err == nil && !more {
			t.deleteRecord(inodestore.TablePurgeQueue, idKey(uint64(dir)))
			removed++
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	return removed, t.Wait(ctx)
}

// nextToPurge returns the first ID in the purge queue that has no pending proposal.
func (e *Evaluator) nextToPurge() (dfs.InodeID, bool) {
	var dir dfs.InodeID
	err := e.m.store.Records(inodestore.TablePurgeQueue, nil, nil, func(key, _ []byte) bool {
		if _, pending := e.view.records[recordKey{inodestore.TablePurgeQueue, string(key)}]; pending {
			return true
		}
		dir = dfs.InodeID(keyID(key))
		return false
	})
	return dir, err == nil && dir != 0
}
