package namespace

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/ufs"
)

// SyncEntry is the under store's view of one directory entry. Gone means that the store does not
// have it.
type SyncEntry struct {
	ufs.Entry
	Gone bool
}

// SyncChildren updates the children of dir from the under store's entries in one journal entry,
// waits until that is applied, and returns the number of changed inodes. loaded marks dir as
// completely listed. The caller holds lock. onRemoved may be nil.
//
// Open writes and unpersisted files are never changed. dir is created if it is missing, and
// NotDirectory is returned if it is a file. No permissions are checked.
func (e *Evaluator) SyncChildren(
	ctx context.Context, lock *PathLock, dir dfs.Path, entries []SyncEntry, loaded bool, onRemoved Removed,
) (int, error) {
	r := Request{Identity: dfs.Identity{User: "root"}, Lock: lock}
	changed := 0
	// Check only the caller's own locked paths. Waiting for dir could deadlock with the holders of
	// locks on its other entries.
	paths := []dfs.Path{dir}
	if lock != nil {
		paths = lock.paths
	}
	t, err := e.do(ctx, r, paths, func(t *txn) error {
		f, err := lookup(e.view, &r, dir)
		if err != nil {
			return err
		}
		parent := f.inode
		if parent == nil {
			parent = t.syncParents(f, dir)
		}
		if !parent.IsDir() {
			return dfs.Errorf(dfs.NotDirectory, "sync", string(dir), "the namespace has a file here")
		}
		if t.allRecentlyRead, err = t.recentlyRead(dir); err != nil {
			return err
		}
		defer t.touchIfSynced(parent, e.nextID)
		for _, entry := range entries {
			did, err := t.syncChild(parent, entry, dir, onRemoved)
			if err != nil {
				return err
			}
			if did {
				changed++
			}
		}
		if loaded && !parent.Loaded {
			mark := *parent
			mark.Loaded = true
			t.putInode(&mark)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return changed, t.Wait(ctx)
}

// syncParents creates the missing ancestors of an entry from an object store, with the owner of the
// directory above. For stores that keep owners and modes, package metasync loads each ancestor
// first.
func (t *txn) syncParents(f found, dir dfs.Path) *inodestore.Inode {
	names := dir.Components()
	up := f.deepest
	for _, name := range names[len(names)-f.missing:] {
		up = t.newDirectory(&Request{Identity: dfs.Identity{User: up.Owner, Groups: []string{up.Group}}}, up, name,
			0o755, dfs.Persisted, false)
	}
	return up
}
