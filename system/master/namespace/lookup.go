package namespace

import (
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// tree is the applied state or the overlay.
type tree interface {
	Child(parent dfs.InodeID, name string) (*inodestore.Inode, error)
}

// found is the result of a lookup.
type found struct {
	parent *inodestore.Inode // nil for the root
	inode  *inodestore.Inode // nil when it does not exist
	// deepest is the last existing directory in the path, and missing counts the components below
	// it.
	deepest *inodestore.Inode
	missing int
}

// lookup resolves p. A missing component is not an error, but a file in the middle of the path is.
// As in path_resolution(7), r needs search permission on every existing ancestor. It allocates
// nothing unless it fails.
func lookup(t tree, r *Request, p dfs.Path) (found, error) {
	root, err := t.Child(0, "")
	if err != nil {
		return found{}, err
	}
	if root == nil {
		return found{}, dfs.Errorf(dfs.Unavailable, "look up", string(p),
			"the namespace has no root yet: retry in a moment")
	}
	f := found{inode: root, deepest: root}
	rest := string(p)
	for rest != "" && rest != "/" {
		rest = rest[1:]
		name := rest
		if i := strings.IndexByte(rest, '/'); i >= 0 {
			name, rest = rest[:i], rest[i:]
		} else {
			rest = ""
		}
		if f.inode == nil {
			f.missing++
			f.parent = nil
			continue
		}
		if !f.inode.IsDir() {
			return f, dfs.Errorf(dfs.NotDirectory, "look up", string(p), "%q in the path is not a directory",
				f.inode.Name)
		}
		if r.File == 0 && !allowed(r, f.inode, permExecute) {
			// With r.File, the caller has checked the path of a secondary link instead.
			return f, dfs.Errorf(dfs.PermissionDenied, "look up", string(p),
				"user %q may not search directory %q (mode %04o, owner %s:%s)",
				r.Identity.User, nameOf(f.inode), f.inode.Mode, f.inode.Owner, f.inode.Group)
		}
		f.parent, f.deepest = f.inode, f.inode
		if f.inode, err = t.Child(f.parent.ID, name); err != nil {
			return f, dfs.Wrap(err, "look up", string(p))
		}
		if f.inode == nil {
			f.missing = 1
		}
	}
	if r.File != 0 && (f.inode == nil || f.inode.ID != r.File) {
		return f, ErrPrimaryMoved
	}
	return f, nil
}

// nameOf returns n's name for error messages.
func nameOf(n *inodestore.Inode) string {
	if n.ID == dfs.RootID {
		return "/"
	}
	return n.Name
}

// mustExist returns NotFound, naming the first missing directory, if the lookup found no inode. The
// lookup must have succeeded.
func (f *found) mustExist(op string, p dfs.Path) error {
	if f.inode != nil {
		return nil
	}
	if f.missing > 1 {
		return dfs.Errorf(dfs.NotFound, op, string(p), "directory %q does not exist", ancestor(p, f.missing-1))
	}
	return dfs.Errorf(dfs.NotFound, op, string(p), "no such file or directory")
}

// ancestor returns the path the given number of levels above p.
func ancestor(p dfs.Path, levels int) dfs.Path {
	for range levels {
		p = p.Parent()
	}
	return p
}
