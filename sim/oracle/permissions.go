package oracle

import "github.com/forebay/forebay/system/dfs"

// Permissions checks that a request that the file modes forbid never succeeds.
type Permissions struct{ Book *Book }

// CheckDenied checks the result of a request that must fail.
func (o Permissions) Tried(owner int, what string, p dfs.Path, err error) {
	if err == nil {
		o.Book.Violation("permissions", "client %d: %s was %s without permission", owner, p, what)
	}
}
