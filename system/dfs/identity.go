package dfs

// Identity is the user and groups on whose behalf a request is made. It is not authenticated. The
// zero value is an anonymous user without groups.
type Identity struct {
	User   string
	Groups []string
	// Gateway is the user that runs the FUSE mount through which the request came, or empty.
	//
	// For such a request, the kernel has already checked read and search permissions as POSIX
	// requires: at open, and along the path that the caller really walked. The master skips its own
	// checks only if a mount that lied would gain nothing by it, that is, if Gateway is a superuser
	// or User owns the inode.
	Gateway string
}

// Superuser reports whether id bypasses permission checks. That is true for "root" and for owner,
// which is the user that runs the master and must not be empty.
func (id Identity) Superuser(owner string) bool { return id.User == "root" || id.User == owner }

// MemberOf reports whether id belongs to group.
func (id Identity) MemberOf(group string) bool {
	for _, g := range id.Groups {
		if g == group {
			return true
		}
	}
	return false
}
