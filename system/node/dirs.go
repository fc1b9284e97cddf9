package node

import (
	"errors"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/trust"
)

// dirError explains why the directory that a flag or configuration key names cannot be used.
func dirError(err error, op, dir, setting string) error {
	if errors.Is(err, trust.ErrUntrusted) {
		return dfs.Errorf(dfs.PermissionDenied, op, dir, "%v with %s", err, setting)
	}
	return dfs.Errorf(dfs.Unavailable, op, dir, "%v: set %s to a writable directory", err, setting)
}
