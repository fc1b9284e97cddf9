package namespace

import (
	"maps"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// POSIX ACLs are stored as extended attributes, and are enforced here for every interface. A file's
// ACL always agrees with its mode, and an ACL that is equivalent to the mode is not stored.

// setACL sets or removes an access or default ACL. As on Linux, removing a missing one succeeds.
func (e *Evaluator) setACL(r *Request, n *inodestore.Inode, op *proto.SetXattr, p dfs.Path) error {
	const what = "set ACL"
	if err := checkOwner(r, n, what, p); err != nil {
		return err
	}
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
	case !n.IsDir():
		return dfs.Errorf(dfs.NotDirectory, what, string(p), "only a directory can have a default ACL")
	}
	putACL(n, op.Name, a)
	return nil
}

// putACL stores an ACL in a copy of n.Xattr, because readers share the original map.
func putACL(n *inodestore.Inode, name string, a dfs.ACL) {
	all := map[string][]byte{}
	maps.Copy(all, n.Xattr)
	if delete(all, name); a.Extended() || a != nil && name == dfs.DefaultACLXattr {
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
