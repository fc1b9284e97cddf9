package namespace

import (
	"maps"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// Access control lists are attributes, so that files without one pay nothing, and whatever carries attributes carries them. They are
// checked here for every door. A file's list always has the rights of its mode, and one that says no more than that is not kept.

// setACL is SetXattr for either list. To remove one that is not there is no error, as on Linux.
func (e *Evaluator) setACL(r *Request, n *inodestore.Inode, op *proto.SetXattr, p dfs.Path) error {
	const what = "set access control list"
	if err := demandOwner(r, n, what, p); err != nil {
		return err
	}
	if op.Remove {
		putACL(n, op.Name, nil)
		return nil
	}
	if len(op.Value) > maxXattrBytes {
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "%d bytes, the limit is %d", len(op.Value), maxXattrBytes)
	}
	a, err := dfs.ParseACL(string(op.Value))
	switch {
	case err != nil:
		return dfs.Wrap(err, what, string(p))
	case op.Name == dfs.ACLXattr:
		mode := n.Mode&^0o777 | a.Mode()
		n.Mode = ModeAfter(r, n, &proto.SetAttribute{Mode: &mode})
	case !n.IsDir():
		return dfs.Errorf(dfs.NotDirectory, what, string(p), "only a directory has a default list")
	}
	putACL(n, op.Name, a)
	return nil
}

// putACL makes a new map, since the stored inode shares its own with readers.
func putACL(n *inodestore.Inode, name string, a dfs.ACL) {
	all := map[string][]byte{}
	maps.Copy(all, n.Xattr)
	if delete(all, name); a.Extended() || a != nil && name == dfs.DefaultACLXattr {
		all[name] = []byte(a.String())
	}
	n.Xattr = all
}

// chmod keeps n's list in step with its mode.
func chmod(n *inodestore.Inode, mode uint32) {
	n.Mode = mode
	if a := dfs.ACLIn(n.Xattr, dfs.ACLXattr); a != nil {
		putACL(n, dfs.ACLXattr, a.WithMode(mode))
	}
}

// inherit gives what is being made its directory's default list, less what its own mode denies. Symbolic links have no rights.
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

// PublicXattrs are the attributes that go with a status for who may not read the file: what it is, and who may.
func PublicXattrs(all map[string][]byte) map[string][]byte {
	public := maps.Clone(all)
	maps.DeleteFunc(public, func(name string, _ []byte) bool {
		return name != dfs.ACLXattr && name != dfs.DefaultACLXattr
	})
	return public
}
