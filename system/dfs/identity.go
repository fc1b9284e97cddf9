package dfs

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
