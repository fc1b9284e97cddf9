package oracle

import (
	"github.com/forebay/forebay/system/dfs"
)

// ExactlyOnce checks that a retried mutation is applied only once. It covers mutations whose second
// execution would fail, such as an exclusive create, a rename or a removal, on paths that only one
// client uses.
type ExactlyOnce struct{ Log *Log }

// Check reports a violation if err indicates a second execution. It ignores other errors, which
// leave the outcome unknown.
func (o ExactlyOnce) Check(client int, what string, p dfs.Path, err error) {
	switch {
	case err == nil:
	case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.AlreadyExists), dfs.IsKind(err, dfs.Stale),
		dfs.IsKind(err, dfs.NotEmpty),
		dfs.IsKind(err, dfs.NotDirectory), dfs.IsKind(err, dfs.IsDirectory):
		o.Log.Report("exactly-once", "client %d: %s of %s was applied twice or undone: %v", client, what, p, err)
	}
}

// Permissions checks that a request that the file modes forbid never succeeds.
type Permissions struct{ Log *Log }

// CheckDenied checks the result of a request that must fail.
func (o Permissions) CheckDenied(owner int, what string, p dfs.Path, err error) {
	if err == nil {
		o.Log.Report("permissions", "client %d: %s was %s without permission", owner, p, what)
	}
}
