package namespace

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// This file has the rule that access never widens by itself. An entry has local settings if it
// would come back from its under store with another owner, mode, ACL, quota or pin. Such an entry
// is not forgotten, and such a directory is not synced away or pruned.

// HasLocalSettings reports whether the entry n of the directory parent has local settings. u is
// its usage if it is a directory.
func HasLocalSettings(mount *mounttable.Mount, parent, n *inodestore.Inode, u *Usage) bool {
	switch {
	case mount == nil || n.Unpublished || isContentless(n): // It would not come back.
		return false
	case hasLimits(n, u), n.Xattr[dfs.ArchivedXattr] != nil:
		return true
	case n.Implicit:
		return false
	case mount.POSIX:
		return n.StoredAttributes != "" || (hasACL(n) && !n.StoreACL)
	}
	return n.Explicit || !samePermissions(n, Discovered(mount, parent, ufs.Entry{Dir: n.IsDir()}))
}

// hasLimits reports whether n has settings that no under store keeps.
func hasLimits(n *inodestore.Inode, u *Usage) bool {
	return n.Pinned || (n.IsDir() && (u.Quota != dfs.Quota{} || u.Share != Share{}))
}

func hasACL(n *inodestore.Inode) bool {
	return len(n.Xattr[dfs.ACLXattr])+len(n.Xattr[dfs.DefaultACLXattr]) > 0
}

func samePermissions(a, b *inodestore.Inode) bool {
	return attributesOf(a) == attributesOf(b) && sameACLs(a, b)
}

func sameACLs(a, b *inodestore.Inode) bool {
	return bytes.Equal(a.Xattr[dfs.ACLXattr], b.Xattr[dfs.ACLXattr]) &&
		bytes.Equal(a.Xattr[dfs.DefaultACLXattr], b.Xattr[dfs.DefaultACLXattr])
}

// copyPermissions gives the file n the owner, group, mode and ACL of the file from.
func copyPermissions(n, from *inodestore.Inode) {
	n.Owner, n.Group = from.Owner, from.Group
	n.Mode = from.Mode
	n.Explicit = from.Explicit
	n.StoreACL = from.StoreACL
	putACL(n, dfs.ACLXattr, dfs.ACLIn(from.Xattr, dfs.ACLXattr))
}

// markExplicit records that someone has set the permissions of n.
func markExplicit(n *inodestore.Inode) {
	n.Explicit = true
	n.Implicit = false
}

// outlivesStore reports whether the empty directory n at p stays although its under store no longer
// has it. In a file system someone has removed it on purpose, so there it takes more than the
// ownership that it was created with.
func (t *txn) outlivesStore(parent, n *inodestore.Inode, p dfs.Path) (bool, error) {
	u, err := t.e.usage(n.ID)
	if err != nil {
		return false, err
	}

	mount, _ := t.e.m.Mounts().Resolve(p)
	if mount != nil && mount.POSIX && !n.Explicit {
		return hasLimits(n, &u.Usage), nil
	}
	return n.Emptied || HasLocalSettings(mount, parent, n, &u.Usage), nil
}

// noteEmptied sets Emptied on the parent of the entry n at p, which is about to leave it, if that
// is the last known entry of a directory in an object store.
func (t *txn) noteEmptied(n *inodestore.Inode, p dfs.Path) error {
	mount, _ := t.e.m.Mounts().Resolve(p)
	if mount == nil || mount.POSIX || p.Parent() == mount.Path {
		return nil
	}

	all, err := t.e.usage(n.Parent)
	if err != nil {
		return err
	}

	remaining := all.Inodes() - 1
	if n.IsDir() {
		below, err := t.e.usage(n.ID)
		if err != nil {
			return err
		}
		remaining -= below.Inodes()
	}
	if remaining > 0 {
		return nil
	}

	parent, err := inodeByID(t.e.view, t.e.view.Record, n.Parent)
	if parent != nil {
		t.setEmptied(parent, true)
	}
	return err
}

func (t *txn) setEmptied(dir *inodestore.Inode, emptied bool) {
	if dir.Emptied != emptied {
		after := *dir
		after.Emptied = emptied
		t.putInode(&after)
	}
}

// checkPrune returns NotEmpty unless n is a directory that exists only for its entries' sake. The
// caller holds e.mu.
func (e *Evaluator) checkPrune(mount *mounttable.Mount, parent, n *inodestore.Inode, p dfs.Path) error {
	if !n.Implicit && !n.Emptied {
		return ErrNotPrunable(p)
	}

	u, err := e.usage(n.ID)
	if err != nil {
		return err
	}

	hasXattrs := len(n.Xattr) > len(PublicXattrs(n.Xattr))
	if hasXattrs || hasLimits(n, &u.Usage) || HasLocalSettings(mount, parent, n, &u.Usage) {
		return ErrNotPrunable(p)
	}
	return nil
}

// ErrNotPrunable returns the error for a directory that must not be pruned.
func ErrNotPrunable(p dfs.Path) error {
	return dfs.Errorf(dfs.NotEmpty, "prune", string(p), "it was created or changed on purpose: remove it instead")
}

// UnloadDirectory makes the next listing of the directory p ask the under store.
func (e *Evaluator) UnloadDirectory(ctx context.Context, lock *PathLock, p dfs.Path) error {
	return e.withEntry(ctx, lock, p, func(t *txn, f found) error {
		if f.inode != nil && f.inode.Persist == dfs.Persisted {
			t.unloadDirectory(f.inode)
		}
		return nil
	})
}

// ProtectCopy is called when a failed rename may have left a copy of the file source at p, in an
// object store. It makes sure that the namespace has a file there which no one can read who could
// not read source. The next sync corrects its content, or removes it.
func (e *Evaluator) ProtectCopy(ctx context.Context, lock *PathLock, source *inodestore.Inode, p dfs.Path) error {
	return e.withEntry(ctx, lock, p, func(t *txn, f found) error {
		if f.missing > 1 || (f.inode != nil && (f.inode.IsDir() || samePermissions(f.inode, source))) {
			return nil
		}

		if f.inode != nil { // It may have either content.
			n := *f.inode
			if n.Owner != source.Owner {
				n.Owner = "root"
			}
			chmod(&n, n.Mode&0o700)
			markExplicit(&n)
			t.putInode(&n)
			return nil
		}

		entry := &ufs.Entry{Name: p.Name(), Size: source.Length, Fingerprint: source.Fingerprint}
		n := fromStore(dfs.InodeID(t.newID()), f.deepest, entry, t.modesAt(p), e.now())
		if !samePermissions(&n, source) {
			copyPermissions(&n, source)
			t.putInode(&n)
		}
		return nil
	})
}

// ProtectRemains adds the directory p, in which a rename has left objects whose settings have moved
// on, as one that only the superuser can enter.
func (e *Evaluator) ProtectRemains(ctx context.Context, lock *PathLock, p dfs.Path) error {
	return e.withEntry(ctx, lock, p, func(t *txn, f found) error {
		if f.missing == 1 {
			n := t.addFromStore(f.deepest, p.Parent(), &ufs.Entry{Name: p.Name(), Dir: true})
			n.Owner = "root"
			chmod(n, 0o700)
		}
		return nil
	})
}
