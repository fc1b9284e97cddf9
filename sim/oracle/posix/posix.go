// Package posix is a small model of POSIX permissions, after path_resolution(7), unlink(2) and
// acl(5). It is the simulator's permission oracle, and shares no code with the masters.
//
// The model is an upper bound: a cluster may refuse more than it does. To keep it small, an owner
// has all rights on an entry, as after a chmod, and an ACL has at most one named user.
package posix

import (
	"maps"
	"slices"
	"strings"
)

// The permission bits of one class, and the sticky bit.
const (
	Read   = 4
	Write  = 2
	Search = 1
	Sticky = 0o1000
)

// User is a user with one group.
type User struct{ Name, Group string }

// Root is the superuser.
var Root = User{"root", "root"}

// Permissions says who may do what with an entry.
type Permissions struct {
	Owner, Group string
	Mode         uint32 // with an ACL, the group's bits are the mask, and the group has all of them
	Named        string // the user in the ACL, if there is one
	NamedBits    uint32
	Unspecified  bool // the cluster is free to choose, so the model allows everything
}

// OwnedBy reports whether u has the rights of the owner.
func (p Permissions) OwnedBy(u User) bool { return u == Root || u.Name == p.Owner || p.Unspecified }

// Allows reports whether u has all the bits in want.
func (p Permissions) Allows(u User, want uint32) bool {
	mask := p.Mode >> 3 & 7
	switch {
	case p.OwnedBy(u):
		return true
	case u.Name == p.Named:
		return p.NamedBits&mask&want == want
	case u.Group == p.Group:
		return mask&want == want
	}
	return p.Mode&want == want
}

// Entry is a file or a directory.
type Entry struct {
	Permissions
	Content string // unique among all files; empty for a directory
}

// IsDir reports whether e is a directory. e may be nil.
func (e *Entry) IsDir() bool { return e != nil && e.Content == "" }

// Tree maps paths such as "/a/b" to their entries. The path of the root is "".
type Tree map[string]*Entry

// Parent returns the directory of a path other than the root.
func Parent(path string) string { return path[:strings.LastIndex(path, "/")] }

// Within returns path, if it exists, and its descendants, parents first.
func (t Tree) Within(path string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(p string) bool {
		return !strings.HasPrefix(p+"/", path+"/")
	})
}

// Remove removes path and its descendants.
func (t Tree) Remove(path string) {
	for _, p := range t.Within(path) {
		delete(t, p)
	}
}

// Move renames a path and its descendants.
func (t Tree) Move(from, to string) {
	for _, p := range t.Within(from) {
		t[to+p[len(from):]] = t[p]
		delete(t, p)
	}
}

// May reports whether u can reach path, and has the bits in want on it.
func (t Tree) May(u User, path string, want uint32) bool {
	return t[path] != nil && t[path].Allows(u, want) && (path == "" || t.May(u, Parent(path), Search))
}

// MayChmod reports whether u may change the permissions of path.
func (t Tree) MayChmod(u User, path string) bool { return t.May(u, path, 0) && t[path].OwnedBy(u) }

// MayCreate reports whether u may add the name path.
func (t Tree) MayCreate(u User, path string) bool { return t.May(u, Parent(path), Write|Search) }

// MayUnlink reports whether u may remove, rename or replace the name path, which need not exist.
func (t Tree) MayUnlink(u User, path string) bool {
	dir, e := t[Parent(path)], t[path]
	return t.MayCreate(u, path) && (e == nil || dir.Mode&Sticky == 0 || dir.OwnedBy(u) || e.OwnedBy(u))
}

// MayRemoveAll reports whether u may remove path and all its descendants.
func (t Tree) MayRemoveAll(u User, path string) bool {
	return !slices.ContainsFunc(t.Within(path), func(p string) bool { return !t.MayUnlink(u, p) })
}

// MayExpose reports whether u could make the file at path readable for another user: by copying it,
// or by opening or moving something on its path.
func (t Tree) MayExpose(u User, path string) bool {
	for p := path; p != ""; p = Parent(p) {
		if t.MayChmod(u, p) || t.MayUnlink(u, p) {
			return true
		}
	}
	return t.May(u, path, Read)
}
