package namespace

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// maxStubs limits the stubs that checkStubs follows for a file that was archived repeatedly.
const maxStubs = 8

// ReachesStubs reports whether n passes checkStubs in the applied state.
func ReachesStubs(reader inodestore.Reader, r *Request, n *inodestore.Inode) bool {
	return checkStubs(reader, r, n, "") == nil
}

// checkStubs returns PermissionDenied if a policy has archived n to p, and r cannot reach the link
// that it has left behind. Closing a directory thus also protects what was archived from it.
func checkStubs(t tree, r *Request, n *inodestore.Inode, p dfs.Path) error {
	if n.Xattr[dfs.ArchivedXattr] == nil || r.super() {
		return nil
	}

	direct := Request{Identity: r.Identity, Superuser: r.Superuser}
	direct.Identity.Gateway = "" // The kernel has not checked the stub's path.

	for range maxStubs {
		_, id := (&dfs.FileStatus{Xattr: n.Xattr}).ArchivedFor()
		stub, err := inodeByID(t, t.Record, id)
		if stub == nil {
			return err
		}

		for dir := stub; dir.Parent != dfs.RootID; {
			dir, err = inodeByID(t, t.Record, dir.Parent)
			if dir == nil {
				return err
			}
			if !allowed(&direct, dir, permExecute) {
				return dfs.Errorf(dfs.PermissionDenied, "look up", string(p),
					"it was archived from a directory that user %q may not search", r.Identity.User)
			}
		}
		n = stub
	}
	return nil
}
