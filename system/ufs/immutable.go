package ufs

import "github.com/forebay/forebay/system/dfs"

// Immutable is implemented by stores that show one commit of a repository. They are read-only, and
// their content never changes. Find it with As.
type Immutable interface {
	// Commit returns the commit's hash. A store that is opened with it as OptionCommit has the same
	// content, even if the URI names a branch that has moved.
	Commit() string
	// Repository identifies the server and the repository. In all of its commits, files with the
	// same fingerprint have the same content.
	Repository() string
}

// OptionCommit holds the result of Immutable.Commit. The master adds it to an under-store mount, so
// that all servers read the same commit.
const OptionCommit = "commit"

// ErrImmutable returns the error for an attempt to change an Immutable store, or to make its
// under-store mount writable.
func ErrImmutable(op, path string) error {
	return dfs.Errorf(dfs.ReadOnly, op, path,
		"the store is a commit of a repository, and is always read-only: write to another store")
}
