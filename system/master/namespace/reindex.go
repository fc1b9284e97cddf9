package namespace

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// putLocation writes the location record of n.
func (t *txn) putLocation(n *inodestore.Inode) {
	t.putRecord(inodestore.TableLocation, idKey(uint64(n.ID)), location{n.Parent, n.Name}.encode())
}

// reindex updates the location, persist, replication and TTL records of a file that changes from
// before to n without moving. Renames use relocate instead.
func (t *txn) reindex(before, n *inodestore.Inode) {
	switch {
	case n.Persist == dfs.ToBePersisted:
		t.putRecord(inodestore.TablePersist, idKey(uint64(n.ID)), []byte{})
	case before.Persist == dfs.ToBePersisted:
		t.deleteRecord(inodestore.TablePersist, idKey(uint64(n.ID)))
	}
	switch {
	case needsLocation(n):
		t.putLocation(n)
	case needsLocation(before):
		t.deleteRecord(inodestore.TableLocation, idKey(uint64(n.ID)))
	}
	switch {
	case replicated(n):
		t.putRecord(inodestore.TableReplicas, idKey(uint64(n.ID)), []byte{})
	case replicated(before):
		t.deleteRecord(inodestore.TableReplicas, idKey(uint64(n.ID)))
	}
	was, is := expiry(before), expiry(n)
	if was.Equal(is) && before.Completed() == n.Completed() {
		return
	}
	if !was.IsZero() {
		t.deleteRecord(inodestore.TableTTL, ttlKey(was, n.ID))
	}
	if !is.IsZero() && n.Completed() {
		t.putRecord(inodestore.TableTTL, ttlKey(is, n.ID), []byte{})
	}
}

// persistParents marks the ancestors of n as persisted, because the driver has created them. It
// stops at a mount point or at an ancestor that is already marked.
func (t *txn) persistParents(n *inodestore.Inode) error {
	for up := n; up.Parent != 0; {
		parent, err := inodeByID(t.e.view, t.e.view.record, up.Parent)
		if err != nil {
			return err
		}
		if parent == nil || parent.Persist == dfs.Persisted || parent.MountID != 0 {
			return nil
		}
		marked := *parent
		marked.Persist = dfs.Persisted
		t.putInode(&marked)
		up = parent
	}
	return nil
}

// persistUp marks dir and its ancestors as persisted.
func (t *txn) persistUp(dir *inodestore.Inode) error {
	if dir.Persist == dfs.Persisted || dir.MountID != 0 {
		return nil
	}
	marked := *dir
	marked.Persist = dfs.Persisted
	t.putInode(&marked)
	return t.persistParents(dir)
}
