package namespace

import (
	"fmt"
	"maps"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// The rwx permission bits of one class (owner, group or others), and the special mode bits.
const (
	permRead    = 4
	permWrite   = 2
	permExecute = 1
	modeSticky  = 0o1000
	modeSetGID  = 0o2000
	modeSetUID  = 0o4000
)

// allowed reports whether r has all of the given permissions on n. As in POSIX, only the first
// class that matches the user (owner, group or others) counts.
func allowed(r *Request, n *inodestore.Inode, want uint32) bool {
	if r.super() {
		return true
	}

	if r.opened(n) {
		want &^= permRead | permExecute
		if want == 0 {
			return true
		}
	}

	if a := dfs.ACLIn(n.Xattr, dfs.ACLXattr); a != nil && n.Mode&0o070 != 0 {
		// Linux also ignores an ACL with an empty mask.
		return a.Allows(r.Identity, n.Owner, n.Group, want)
	}

	shift := 0
	switch {
	case r.Identity.User == n.Owner:
		shift = 6
	case r.Identity.MemberOf(n.Group):
		shift = 3
	}
	return n.Mode>>shift&want == want
}

// opened reports whether the master may rely on the permission checks that the kernel made when a
// process opened n through a FUSE mount. It may if the mount runs as the superuser, or if the
// requesting user owns n. Neither gains anything by skipping the master's checks: the superuser has
// all permissions, and an owner could chmod n.
func (r *Request) opened(n *inodestore.Inode) bool {
	gateway := dfs.Identity{User: r.Identity.Gateway}
	return gateway.User != "" && (gateway.Superuser(r.Superuser) || r.Identity.User == n.Owner)
}

// checkAccess returns PermissionDenied unless r has all permissions in want on n.
func checkAccess(r *Request, n *inodestore.Inode, want uint32, op string, p dfs.Path) error {
	if allowed(r, n, want) {
		return nil
	}
	descriptions := map[uint32]string{
		permRead: "read", permWrite: "write to", permWrite | permExecute: "change entries of", permExecute: "search",
		permRead | permExecute: "list", permRead | permWrite: "read and write",
		permRead | permWrite | permExecute: "list and change",
	}
	return dfs.Errorf(dfs.PermissionDenied, op, string(p), "user %q may not %s %q %s",
		r.Identity.User, descriptions[want], nameOf(n), explainDenial(n))
}

// explainDenial describes the permissions of n, with a remedy if Forebay itself has closed n.
func explainDenial(n *inodestore.Inode) string {
	text := fmt.Sprintf("(mode %04o, owner %s:%s)", n.Mode, n.Owner, n.Group)
	switch {
	case n.Private:
		text += ": its store was mounted with credentials, and is private until it is given modes: ask its owner " +
			"to run 'forebay fs chmod' on it"
	case n.Held != "":
		text += ": it is held since the cluster was restored or recovered: ask an operator to review it with " +
			"'forebay admin held ls'"
	}
	return text
}

// Permissions for CheckAccess. They can be combined.
const (
	PermRead   = permRead
	PermWrite  = permWrite
	PermSearch = permExecute
)

// CheckAccess returns PermissionDenied unless r has all permissions in perm on n.
func CheckAccess(r *Request, n *inodestore.Inode, perm uint32, op string, p dfs.Path) error {
	return checkAccess(r, n, perm, op, p)
}

// MayRead reports whether r may read the content of n. Only then does r get a block token.
func MayRead(r *Request, n *inodestore.Inode) bool { return allowed(r, n, permRead) }

// checkOwner returns PermissionDenied unless r is n's owner or the superuser.
func checkOwner(r *Request, n *inodestore.Inode, op string, p dfs.Path) error {
	if r.super() || r.Identity.User == n.Owner {
		return nil
	}
	return dfs.Errorf(dfs.PermissionDenied, op, string(p), "user %q is not its owner %q", r.Identity.User, n.Owner)
}

// checkUnlink checks that r may remove or rename the entry n of the directory parent, taking the
// sticky bit into account.
func checkUnlink(r *Request, parent, n *inodestore.Inode, op string, p dfs.Path) error {
	if err := checkAccess(r, parent, permWrite|permExecute, op, p); err != nil {
		return err
	}
	if parent.Mode&modeSticky == 0 || r.super() || r.Identity.User == n.Owner || r.Identity.User == parent.Owner {
		return nil
	}
	return dfs.Errorf(dfs.PermissionDenied, op, string(p),
		"its directory has the sticky bit: only the owner may remove or rename it")
}

// POSIX ACLs are stored as extended attributes, and are enforced here for every interface. A file's
// ACL always agrees with its mode, and an ACL that is equivalent to the mode is not stored.

// setACL sets or removes an access or default ACL. As on Linux, removing a missing one succeeds.
func setACL(r *Request, n *inodestore.Inode, op *proto.SetXattr, p dfs.Path) error {
	const what = "set ACL"
	if err := checkOwner(r, n, what, p); err != nil {
		return err
	}

	before := *n
	if err := changeACL(r, n, op, p); err != nil {
		return err
	}
	if n.StoreACL && !sameACLs(n, &before) {
		return dfs.Errorf(dfs.UnsupportedFeature, what, string(p),
			"it has an ACL in the under store, which Forebay follows: change it there")
	}

	markExplicit(n)
	return nil
}

// changeACL validates op and applies it to n.
func changeACL(r *Request, n *inodestore.Inode, op *proto.SetXattr, p dfs.Path) error {
	const what = "set ACL"
	if op.Remove {
		putACL(n, op.Name, nil)
		return nil
	}
	if len(op.Value) > maxXattrBytes {
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "%d bytes, the limit is %d",
			len(op.Value), maxXattrBytes)
	}

	a, err := dfs.ParseACL(string(op.Value))
	switch {
	case err != nil:
		return dfs.Wrap(err, what, string(p))
	case op.Name == dfs.ACLXattr:
		mode := n.Mode&^0o777 | a.Mode()
		n.Mode = ModeAfter(r, n, &proto.SetAttribute{Mode: &mode})
		n.Private = false
	case !n.IsDir():
		return dfs.Errorf(dfs.NotDirectory, what, string(p), "only a directory can have a default ACL")
	}

	putACL(n, op.Name, a)
	return nil
}

// StoreModeAfterACL returns the mode that n should have in an under store once r has set the ACL
// in op, or the error of setting it.
func StoreModeAfterACL(r *Request, n *inodestore.Inode, op *proto.SetXattr, p dfs.Path) (uint32, error) {
	after := *n
	err := setACL(r, &after, op, p)
	return StoreMode(&after, after.Mode), err
}

// putACL stores an ACL in a copy of n.Xattr, because readers share the original map.
func putACL(n *inodestore.Inode, name string, a dfs.ACL) {
	all := map[string][]byte{}
	maps.Copy(all, n.Xattr)
	delete(all, name)
	if a.Extended() || (a != nil && name == dfs.DefaultACLXattr) {
		all[name] = []byte(a.String())
	}
	n.Xattr = all
}

// chmod sets n's mode and updates its ACL to match.
func chmod(n *inodestore.Inode, mode uint32) {
	n.Mode = mode
	if a := dfs.ACLIn(n.Xattr, dfs.ACLXattr); a != nil {
		putACL(n, dfs.ACLXattr, a.WithMode(mode))
	}
}

// inherit gives the new inode n its parent's default ACL, limited by n's mode.
func inherit(n, parent *inodestore.Inode) {
	a := dfs.ACLIn(parent.Xattr, dfs.DefaultACLXattr)
	if a == nil || n.Type == dfs.TypeSymlink {
		return
	}
	n.Mode = a.Limit(n.Mode)
	n.StoreACL = parent.StoreACL && (a.Extended() || n.IsDir()) // The store does the same.
	putACL(n, dfs.ACLXattr, a.WithMode(n.Mode))
	if n.IsDir() {
		putACL(n, dfs.DefaultACLXattr, a)
	}
}

// PublicXattrs returns the attributes that a user without read permission may see, which are the
// ACLs.
func PublicXattrs(all map[string][]byte) map[string][]byte {
	public := maps.Clone(all)
	maps.DeleteFunc(public, func(name string, _ []byte) bool {
		return name != dfs.ACLXattr && name != dfs.DefaultACLXattr
	})
	return public
}
