package dfs

import "slices"

// Identity is the user and groups on whose behalf a request is made. The masters accept it only
// if it matches the caller's credential, or if the caller's role may impersonate users. The zero
// value stands for the owner of the credential.
type Identity struct {
	User   string
	Groups []string
	// Gateway is the user that runs the FUSE mount through which the request came, or empty.
	//
	// For such a request, the kernel has already checked permissions as POSIX requires: read
	// permission when the file was opened, and search permission along the path that the caller
	// used. The master skips its own checks only if Gateway is a superuser or User owns the inode.
	// In both cases, a client that falsely claimed to have made the checks would gain no access by
	// doing so.
	Gateway string
	// Scope is the restriction of the credential with which the request was made.
	Scope Scope `json:",omitzero"`
}

// Superuser reports whether id bypasses permission checks. That is true for "root" and for owner,
// which is the user that runs the master and must not be empty.
func (id Identity) Superuser(owner string) bool { return id.User == "root" || id.User == owner }

// MemberOf reports whether id belongs to group.
func (id Identity) MemberOf(group string) bool {
	return slices.Contains(id.Groups, group)
}

// Scope restricts an access key or token to a part of what its user may do. It binds the superuser
// too. The zero value restricts nothing.
type Scope struct {
	Path     Path `json:"path,omitempty"` // a file or directory tree; empty means everything
	ReadOnly bool `json:"readOnly,omitempty"`
}

// Restricted reports whether s is not the zero value.
func (s Scope) Restricted() bool { return s != Scope{} }

// Contains reports whether s permits reading p.
func (s Scope) Contains(p Path) bool { return s.Path == "" || s.Path.Contains(p) }

// Reaches reports whether p is in s, or is on the way to it.
//
// Unstable: for Forebay's own packages.
func (s Scope) Reaches(p Path) bool { return s.Contains(p) || p.Contains(s.Path) }

// Writable reports whether s permits changing p.
func (s Scope) Writable(p Path) bool { return !s.ReadOnly && s.Contains(p) }

// String describes s, as in "read-only and limited to /data".
func (s Scope) String() string {
	switch {
	case !s.Restricted():
		return "unrestricted"
	case s.Path == "":
		return "read-only"
	case s.ReadOnly:
		return "read-only and limited to " + string(s.Path)
	}
	return "limited to " + string(s.Path)
}

// Refusal returns the PermissionDenied error for an operation that s does not permit.
//
// Unstable: for Forebay's own packages.
func (s Scope) Refusal(op, path string) error {
	return Errorf(PermissionDenied, op, path, "the credential is %v, which excludes this: use another one", s)
}
