package namespace

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/ufs"
)

// syncChild updates one child from the under store and reports whether anything changed. onRemoved
// is called for a file that was removed or replaced, but not for one that only got a new version.
func (t *txn) syncChild(parent *inodestore.Inode, entry SyncEntry, dir dfs.Path, onRemoved Removed) (bool, error) {
	n, err := t.e.view.Child(parent.ID, entry.Name)
	if err != nil {
		return false, err
	}
	if n != nil && linkedFile(n) != 0 && t.fileRemoved(linkedFile(n)) {
		// The file may have been moved here in the store.
		t.drop(n)
		n = nil
	}
	switch {
	case n == nil && entry.Gone:
		return false, nil
	case n == nil:
		return true, t.addFromStore(parent, entry.Entry)
	case n.MountID != 0 || n.Writing || n.Persist != dfs.Persisted && !n.IsDir():
		return false, nil // It is a mount point, or has newer content than the store.
	case n.IsDir() && !entry.Dir:
		return t.syncGoneDirectory(parent, n, entry, dir)
	}
	if entry.Gone || n.IsDir() != entry.Dir || n.Target != entry.Symlink || replacedInStore(n, entry.Entry) {
		t.drop(n)
		if !n.IsDir() && onRemoved != nil {
			t.then(func() { onRemoved(n) })
		}
		if entry.Gone {
			return true, nil
		}
		return true, t.addFromStore(parent, entry.Entry)
	}
	return t.refresh(n, entry.Entry)
}

// syncGoneDirectory handles a directory that the under store no longer has. The caller has already
// removed its persisted contents. If unpersisted files or mounts remain, the directory stays and
// becomes NotPersisted.
func (t *txn) syncGoneDirectory(parent, n *inodestore.Inode, entry SyncEntry, dir dfs.Path) (bool, error) {
	if len(t.e.m.Mounts().Below(dir.Join(entry.Name))) > 0 {
		return false, nil
	}
	full, err := t.e.view.hasChildren(n.ID)
	switch {
	case err != nil:
		return false, err
	case full && n.Persist == dfs.Persisted:
		kept := *n
		kept.Persist, kept.Loaded = dfs.NotPersisted, true
		t.putInode(&kept)
		return true, nil
	case full || n.Persist != dfs.Persisted:
		return false, nil
	}
	t.drop(n)
	if entry.Gone {
		return true, nil
	}
	return true, t.addFromStore(parent, entry.Entry)
}

// refresh updates n from entry and reports whether anything changed. A different fingerprint or
// size creates a new version; a negative size means that the content is unknown. A directory that
// appears in the store is marked as not loaded, because another program may have added entries.
func (t *txn) refresh(n *inodestore.Inode, entry ufs.Entry) (bool, error) {
	after := *n
	changed := adoptAttributes(&after, entry)
	if n.IsDir() && n.Persist != dfs.Persisted {
		after.Persist, after.Loaded, changed = dfs.Persisted, false, true
	}
	if n.IsDir() || n.Fingerprint == entry.Fingerprint && n.Length == entry.Size || entry.Size < 0 {
		if changed {
			t.putInode(&after)
		}
		return changed, nil
	}
	after.LastVersion = t.e.nextVersion(after.LastVersion)
	after.Version = after.LastVersion
	after.Length, after.ModTime, after.Fingerprint = entry.Size, entry.ModTime, entry.Fingerprint
	t.putInode(&after)
	t.reindex(n, &after)
	return true, t.discovered(&after)
}

// addFromStore creates an inode for an entry of the under store. If the store has no owners, it
// uses the parent's owner and default modes. The inode always gets a new ID, so cached blocks of an
// earlier file at that path are never served for it.
func (t *txn) addFromStore(parent *inodestore.Inode, entry ufs.Entry) error {
	n := &inodestore.Inode{
		ID: dfs.InodeID(t.newID()), Parent: parent.ID, Name: entry.Name, Mode: entry.Mode, Owner: entry.Owner,
		Group:   entry.Group,
		ModTime: entry.ModTime, Persist: dfs.Persisted,
	}
	if n.Owner == "" {
		n.Owner, n.Group = parent.Owner, parent.Group
	}
	if n.ModTime.IsZero() { // A prefix in an object store has no time.
		n.ModTime = t.e.now()
	}
	if entry.Dir {
		n.Type = dfs.TypeDirectory
		if n.Mode == 0 && entry.Owner == "" {
			n.Mode = 0o755
		}
		t.putInode(n)
		t.putLocation(n)
		t.newSubdirs(n.ID)
		t.subdirs(parent.ID, 1)
		return nil
	}
	if n.Mode == 0 && entry.Owner == "" {
		n.Mode = 0o644
	}
	if entry.Symlink != "" {
		n.Type, n.Target = dfs.TypeSymlink, entry.Symlink
	}
	n.Length, n.Fingerprint, n.BlockSize = max(entry.Size, 0), entry.Fingerprint, dfs.DefaultBlockSizeBytes
	for n.BlockSize < maxBlockSizeBytes && n.Length/n.BlockSize >= MaxFileBlocks {
		n.BlockSize *= 2
	}
	n.Version, n.LastVersion = 1, 1
	t.putInode(n)
	return t.discovered(n)
}

// discovered treats a file that a sync has found as accessed now. It may have been moved or copied
// with an old modification time while in use.
func (t *txn) discovered(n *inodestore.Inode) error {
	if t.allRecentlyRead {
		return nil
	}
	return t.keepAccessTime(n, t.e.now())
}
