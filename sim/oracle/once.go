package oracle

import "github.com/forebay/forebay/system/dfs"

// ExactlyOnce checks that a retried mutation is applied only once. It covers mutations whose second
// execution would fail, such as an exclusive create, a rename or a removal, on paths that only one
// client uses.
type Once struct{ Book *Book }

// Check reports a violation if err indicates a second execution. It ignores other errors, which
// leave the outcome unknown.
func (o Once) Changed(who int, what string, p dfs.Path, err error) {
	switch {
	case err == nil:
	case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.AlreadyExists), dfs.IsKind(err, dfs.Stale), dfs.IsKind(err, dfs.NotEmpty),
		dfs.IsKind(err, dfs.NotDirectory), dfs.IsKind(err, dfs.IsDirectory):
		o.Book.Violation("once", "client %d: %s of %s was applied twice or undone: %v", who, what, p, err)
	}
}
