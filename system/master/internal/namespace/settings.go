package namespace

import (
	"bytes"
	"context"
	"maps"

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
	case hasLimits(n, u), n.Expected != "":
		return true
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
	n.Held = from.Held
	n.StoreACL = from.StoreACL
	putACL(n, dfs.ACLXattr, dfs.ACLIn(from.Xattr, dfs.ACLXattr))
}

// markExplicit records that someone has set the permissions of n, which ends a hold.
func markExplicit(n *inodestore.Inode) {
	n.Explicit = true
	n.Held = ""
	n.Prunable = false
}

// markIfDistinct marks the new directory n at p as Explicit if it is private, or if an object store
// would give it back with other permissions.
func (t *txn) markIfDistinct(parent, n *inodestore.Inode, p dfs.Path) {
	mount, _ := t.e.m.Mounts().Resolve(p)
	if mount == nil || mount.POSIX || n.Prunable {
		return
	}
	n.Explicit = n.Mode&0o055 != 0o055 || !samePermissions(n, Discovered(mount, parent, ufs.Entry{Dir: true}))
}

// restrictLike clears those of the given mode bits of n that old, whose place it takes, lacks.
func restrictLike(n, old *inodestore.Inode, bits uint32) {
	chmod(n, n.Mode&^(bits&^StoreMode(old, old.Mode)))
}

// outlivesStore reports whether the empty directory n at p stays although its under store no longer
// has it. In a file system, someone has removed it on purpose, together with its permissions.
func (t *txn) outlivesStore(n *inodestore.Inode, p dfs.Path) (bool, error) {
	u, err := t.e.usage(n.ID)
	if err != nil {
		return false, err
	}

	if mount, _ := t.e.m.Mounts().Resolve(p); mount != nil && mount.POSIX {
		return hasLimits(n, &u.Usage), nil
	}
	return n.Emptied || n.Explicit || hasLimits(n, &u.Usage) || stillExpects(n, t.e.now()), nil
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

// latest returns n as the transaction has last written it.
func (t *txn) latest(n *inodestore.Inode) *inodestore.Inode {
	for i := len(t.effects) - 1; i >= 0; i-- {
		if e := &t.effects[i]; e.kind == effectPutInode && e.inode.ID == n.ID {
			return e.inode
		}
	}
	return n
}

func (t *txn) setEmptied(dir *inodestore.Inode, emptied bool) {
	if dir.Emptied != emptied && t.latest(dir) == dir {
		after := *dir
		after.Emptied = emptied
		t.putInode(&after)
	}
}

// checkPrune returns NotEmpty unless n is a directory that exists only for its entries' sake. The
// caller holds e.mu.
func (e *Evaluator) checkPrune(n *inodestore.Inode, p dfs.Path) error {
	if !n.Prunable && !n.Emptied {
		return ErrNotPrunable(p)
	}

	u, err := e.usage(n.ID)
	if err != nil {
		return err
	}

	hasXattrs := len(n.Xattr) > len(PublicXattrs(n.Xattr))
	if hasXattrs || n.Explicit || hasLimits(n, &u.Usage) || stillExpects(n, e.now()) {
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

// ProtectRemains lets only the superuser enter the directory p, in which a rename has left
// duplicates of private objects. It adds the directory if the namespace does not have it.
func (e *Evaluator) ProtectRemains(ctx context.Context, lock *PathLock, p dfs.Path) error {
	return e.withEntry(ctx, lock, p, func(t *txn, f found) error {
		var n *inodestore.Inode
		switch {
		case f.missing == 1:
			n = t.addFromStore(f.deepest, p.Parent(), &ufs.Entry{Name: p.Name(), Dir: true})
		case f.missing == 0 && f.inode.IsDir(): // the empty directory that the rename was to replace
			n = new(*f.inode)
			n.Xattr = maps.Clone(n.Xattr)
			t.putInode(n)
		default:
			return nil
		}

		held := *n
		n.Held = "" // A release must not open it.
		t.reindexHeld(&held, n)

		n.Owner = "root"
		chmod(n, 0o700)
		return nil
	})
}
