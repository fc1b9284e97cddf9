package namespace

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

const (
	maxXattrBytes = 64 << 10 // per value, as on Linux
	maxXattrTotal = 256 << 10
)

// SetXattr sets or removes an extended attribute, which needs write permission. The file's version
// and modification time do not change.
//
// It returns NotFound or AlreadyExists as setxattr(2) does, InvalidArgument for an oversized name
// or value, and NoSpace if the file's attributes would be too large in total.
func (e *Evaluator) SetXattr(ctx context.Context, r Request, p dfs.Path, op *proto.SetXattr) (Outcome, error) {
	const what = "set xattr"
	return e.change(ctx, r, p, what, func(t *txn, n *inodestore.Inode) error {
		t.attributesChanged(n, false)
		if op.Name == dfs.ACLXattr || op.Name == dfs.DefaultACLXattr {
			return e.setACL(&r, n, op, p)
		}
		if err := checkAccess(&r, n, permWrite, what, p); err != nil {
			return err
		}
		_, exists := n.Xattr[op.Name]
		switch {
		case op.Name == "" || len(op.Name) > dfs.MaxNameBytes:
			return dfs.Errorf(dfs.InvalidArgument, what, string(p), "attribute name of %d bytes: want 1 to %d",
				len(op.Name), dfs.MaxNameBytes)
		case op.Name == linkXattr || op.Name == linkCountXattr:
			return dfs.Errorf(dfs.InvalidArgument, what, string(p), "the attribute %q is reserved", op.Name)
		case !mayMark(&r, n, op):
			return dfs.Errorf(dfs.PermissionDenied, what, string(p),
				"only the superuser may set %q, because tiering policies rely on it", op.Name)
		case len(op.Value) > maxXattrBytes:
			return dfs.Errorf(dfs.InvalidArgument, what, string(p), "value of %d bytes, the limit is %d",
				len(op.Value), maxXattrBytes)
		case (op.Remove || op.Replace) && !exists:
			return dfs.Errorf(dfs.NotFound, what, string(p), "no attribute %q", op.Name)
		case op.Create && exists:
			return dfs.Errorf(dfs.AlreadyExists, what, string(p), "attribute %q exists", op.Name)
		}
		return changeXattr(n, op, p)
	}, nil)
}

// mayMark reports whether r may change the attributes that mark archived files and their stubs.
// Only the superuser may, except that an owner can remove the mark from an archived file.
func mayMark(r *Request, n *inodestore.Inode, op *proto.SetXattr) bool {
	if op.Name != dfs.MovedXattr && op.Name != dfs.ArchivedXattr || r.super() {
		return true
	}
	return op.Name == dfs.ArchivedXattr && op.Remove && r.Identity.User == n.Owner
}

// changeXattr applies op to a copy of n.Xattr, because readers share the original map.
func changeXattr(n *inodestore.Inode, op *proto.SetXattr, p dfs.Path) error {
	total := len(op.Name) + len(op.Value)
	all := make(map[string][]byte, len(n.Xattr)+1)
	for k, v := range n.Xattr {
		if k == op.Name {
			continue
		}
		all[k] = v
		total += len(k) + len(v)
	}
	if !op.Remove {
		if total > maxXattrTotal {
			return dfs.Errorf(dfs.NoSpace, "set xattr", string(p), "%d bytes of attributes, the limit is %d",
				total, maxXattrTotal)
		}
		all[op.Name] = append([]byte{}, op.Value...)
	}
	n.Xattr = all
	return nil
}
