package ufs

import "github.com/forebay/forebay/system/dfs"

// SetACL records the access ACL that a driver has read for e, whose Mode must be set. The entries
// may be in any order. If they are no valid dfs.ACL, as when a is nil, only the owner keeps access.
func (e *Entry) SetACL(a dfs.ACL) {
	a, err := dfs.ParseACL(a.String())
	if err != nil {
		e.Mode &^= 0o077
		return
	}

	e.Mode = a.Limit(e.Mode) // The two differ if a chmod came between their reads.
	if a.Extended() {
		e.ACL = a.WithMode(e.Mode).String()
	}
}

// SetDefaultACL is like SetACL for the default ACL of a directory.
func (e *Entry) SetDefaultACL(a dfs.ACL) {
	e.DefaultACL = "user::rwx,group::---,other::---"
	if a, err := dfs.ParseACL(a.String()); err == nil {
		e.DefaultACL = a.String()
	}
}
