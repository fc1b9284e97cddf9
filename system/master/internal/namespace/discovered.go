package namespace

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// This file has the rule that unseen is not absent: an entry of an under store has the same
// permissions before Forebay loads it as afterwards. Discovered says what they are. Whatever meets
// such an entry, such as a commit or a recursive removal, checks them first.

// Discovered returns an inode with the permissions that the under-store entry e gets when it is
// loaded into the directory parent. The result is for permission checks only.
func Discovered(mount *mounttable.Mount, parent *inodestore.Inode, e ufs.Entry) *inodestore.Inode {
	n := new(fromStore(0, parent, &e, sourceOf(mount), e.ModTime))
	holdIfUnknown(mount, parent, n, &e)
	return n
}

// setDiscoveredPermissions sets the permissions of n, which is the new inode of the entry e.
//
// If the store has no owners, n gets its parent's owner, group and default ACL. Without a default
// ACL, it gets its mount's mode and its parent's ACL, less what the parent withholds. So a private
// directory has private entries, but one in which all may create files does not let all change
// them.
func setDiscoveredPermissions(n, parent *inodestore.Inode, e *ufs.Entry, modes ufs.Modes) {
	if e.Owner != "" {
		setStoredPermissions(n, e)
		return
	}

	if e.Symlink != "" {
		n.Owner, n.Group = parent.Owner, parent.Group
		n.Mode = 0o777
		n.Unattributed = true
		return
	}

	if x := findExpected(parent, e); x != nil {
		n.Owner, n.Group = x.Owner, x.Group
		n.Mode = x.Mode
		n.Explicit = true
		return
	}

	n.Owner, n.Group = parent.Owner, parent.Group
	usual, widest := modes.File, uint32(0o666)
	if e.Dir {
		usual, widest = modes.Dir, 0o777
		n.Expected = expectedBelow(parent, e.Name)
	}

	switch {
	case e.Mode != 0:
		n.Mode = e.Mode
		return
	case len(parent.Xattr[dfs.DefaultACLXattr]) > 0:
		n.Mode = widest
		inherit(n, parent)
	default:
		withheld := modes.Dir &^ parent.Mode & 0o077
		if parent.Private {
			withheld = 0
		}

		n.Mode = usual &^ withheld
		if a := dfs.ACLIn(parent.Xattr, dfs.ACLXattr); a != nil {
			putACL(n, dfs.ACLXattr, a.WithMode(n.Mode))
		}
	}

	if e.Dir {
		n.Mode |= parent.Mode & modeSetGID
	}
	if e.Dir && n.Mode&0o022 != 0 {
		n.Mode |= parent.Mode & modeSticky
	}
}

func setStoredPermissions(n *inodestore.Inode, e *ufs.Entry) {
	n.Owner, n.Group = e.Owner, e.Group
	n.Mode = e.Mode
	adoptACLs(n, e)
}

// adoptACLs applies the ACLs of the under-store entry e to n, and reports whether that changes n.
// They become n's ACLs, unless n has some that were set in Forebay. Then they limit its mode.
func adoptACLs(n *inodestore.Inode, e *ufs.Entry) (changed bool) {
	inStore := e.ACL != "" || e.DefaultACL != ""
	if !inStore && !n.StoreACL {
		return false
	}

	before := *n
	access, err := dfs.ParseACL(e.ACL)
	switch {
	case err != nil && e.ACL != "": // It is too long, for example.
		chmod(n, n.Mode&^0o077)
	case !hasACL(n) || n.StoreACL:
		inherited, _ := dfs.ParseACL(e.DefaultACL) // nil if there is none
		putACL(n, dfs.ACLXattr, access.WithMode(n.Mode))
		putACL(n, dfs.DefaultACLXattr, inherited)
		n.StoreACL = inStore
	case access != nil:
		chmod(n, access.Plain(dfs.ACLIn(n.Xattr, dfs.ACLXattr).Plain(n.Mode)))
	}
	return n.StoreACL != before.StoreACL || !samePermissions(n, &before)
}

// Contested reports whether r could gain rights by taking a name in the directory parent that the
// under store already has. A new directory would give r its entries. A new file would replace the
// old one, which r may do anyway unless parent is sticky.
func Contested(r *Request, parent *inodestore.Inode, directory bool) bool {
	return !r.super() && r.Identity.User != parent.Owner && (directory || parent.Mode&modeSticky != 0)
}

// mayReplaceUnseen reports whether a file that r caches at path may later replace whatever the
// under store has there. Only the superuser's may, in a mount that never syncs.
func mayReplaceUnseen(r *Request, mounts *mounttable.Table, path string) bool {
	return r.super() && !syncsAt(mounts, path)
}

// isForeignTo reports whether an under-store entry at the path of n, which may be nil, cannot be a
// version of n.
func isForeignTo(n *inodestore.Inode) bool {
	return n == nil || n.Version == 0 || (n.Unpublished && !n.OverwriteUnconfirmed)
}

// MayBeInStore reports whether what the under store has at n's path may belong to n: its content,
// an older version, or a directory created for one of these.
func MayBeInStore(n *inodestore.Inode) bool {
	return n.IsDir() || (!n.Unpublished && n.Version > 0 && (n.Persist != dfs.NotPersisted || n.LastVersion > 1))
}

// SetOverwriteUnconfirmed sets that flag of the file at p, if it has the given ID.
func (e *Evaluator) SetOverwriteUnconfirmed(ctx context.Context, lock *PathLock, p dfs.Path, id dfs.InodeID) error {
	return e.update(ctx, lock, p, func(n *inodestore.Inode) bool {
		n.OverwriteUnconfirmed = true
		return n.ID == id
	})
}

// YieldToStore gives up the content of the unpersisted file f at p for the under store's entry. The
// file keeps its permissions only if they give its owner nothing that belongs to another user. It
// returns Stale if p no longer has that version.
func (e *Evaluator) YieldToStore(
	ctx context.Context, r Request, p dfs.Path, f dfs.FileVersion, entry ufs.Entry, onRemoved Removed,
) error {
	return e.withEntry(ctx, r.Lock, p, func(t *txn, at found) error {
		n, err := e.persisting(p, f.Inode, f.Version)
		if err != nil {
			return err
		}

		return t.yieldToStore(at.parent, n, entry, p.Parent(), r.Superuser, onRemoved)
	})
}

// yieldToStore replaces the unpersisted file n in dir by the store's entry. It keeps the inode only
// if that gives its owner nothing of another user's.
func (t *txn) yieldToStore(
	parent, n *inodestore.Inode, entry ufs.Entry, dir dfs.Path, superuser string, onRemoved Removed,
) error {
	mount, _ := t.e.m.Mounts().Resolve(dir)
	privileged := dfs.Identity{User: n.Owner}.Superuser(superuser)
	if isForeignTo(n) && !privileged && n.Owner != Discovered(mount, parent, entry).Owner {
		t.drop(n)
		t.addFromStore(parent, dir, &entry)
		return t.persistParents(n)
	}

	stored := asPersisted(n, &ufs.Entry{})
	t.putInode(stored)
	t.reindex(n, stored)
	t.e.newFiles.endPublish(n.ID)
	if _, err := t.syncChild(parent, stored, SyncEntry{Entry: entry}, dir, onRemoved); err != nil {
		return err
	}
	return t.persistParents(n)
}

// isUnwritten reports whether n is an empty file that has never had content, and is not persisted.
func isUnwritten(n *inodestore.Inode) bool {
	return n.Type == dfs.TypeFile && n.Version == 1 && n.Length == 0 && n.Persist != dfs.Persisted
}

// yieldsToStore reports whether a sync replaces the unpersisted file n by what it finds at its
// path. That is so if n has nothing to lose, and is not meant to replace anything.
func yieldsToStore(n *inodestore.Inode) bool { return isUnwritten(n) && n.Unpublished }

// AdoptForeignDirectory records that another program has created the directory p, which existed
// only in the namespace. The caller's lock covers p or something below it.
func (e *Evaluator) AdoptForeignDirectory(ctx context.Context, lock *PathLock, p dfs.Path, entry ufs.Entry) error {
	return e.withEntry(ctx, lock, p, func(t *txn, f found) error {
		if f.inode != nil && f.inode.IsDir() {
			t.refresh(f.inode, entry, p.Parent())
		}
		return nil
	})
}
