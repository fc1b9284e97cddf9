//go:build !linux

package connection

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
)

// locate does nothing, because this system has no FUSE mounts.
func (d *Dialer) locate(context.Context, []operand) error { return nil }

func (d *Dialer) useMountAt(_ context.Context, dir string) error {
	return dfs.Errorf(dfs.InvalidArgument, "use the FUSE mount at", dir, "FUSE mounts need Linux: give -m addresses")
}

// AwaitUploads does nothing, because there are no FUSE mounts.
func AwaitUploads(context.Context, string) error { return nil }
