package ufs

import (
	"io"

	"github.com/forebay/forebay/system/dfs"
)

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

// ContentChecker is implemented by stores whose fingerprints are hashes of the content, written as
// 40 or 64 hexadecimal digits. Find it with As.
type ContentChecker interface {
	// CheckContent returns a check for a file of the given length.
	CheckContent(fingerprint string, length int64) ContentCheck
}

// ContentCheck hashes what is written to it, which never fails.
type ContentCheck interface {
	io.Writer
	// Matches reports whether what has been written is the file.
	Matches() bool
}

// MayBeHash reports whether a fingerprint has the length of a ContentChecker's.
func MayBeHash(fingerprint string) bool { return len(fingerprint) == 40 || len(fingerprint) == 64 }
