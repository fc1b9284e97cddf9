package mounter

import (
	"context"
	"fmt"
	"os"
	"syscall"

	"github.com/forebay/forebay/system/dfs"
)

// UnclaimedMode is the default mode of a new volume. A volume that has it, and belongs to the user
// and group root, gets the fsGroup of the first pod that has one and may write to it. New files
// inherit that group. Any other volume has permissions that someone has chosen, and keeps them.
const UnclaimedMode = 0o2770

// claimForGroup gives the volume that r has bound to the group in r, if it is unclaimed.
func (m *Mounter) claimForGroup(ctx context.Context, r request) error {
	if r.Group == 0 || r.Target.ReadOnly || isReadOnly(r.Volume.Options) {
		return nil
	}

	point, err := m.resolve(r.Volume.Point)
	if err != nil {
		return err
	}

	claim := func() (any, error) { return nil, chownUnclaimed(point, r.Group) }
	select {
	case result := <-m.claims.DoChan(r.Volume.ID, claim):
		return dfs.Wrap(result.Err, fmt.Sprint("apply fsGroup ", r.Group, " to volume"), r.Volume.ID)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func chownUnclaimed(dir string, group int) error {
	var st syscall.Stat_t
	if err := syscall.Stat(dir, &st); err != nil {
		return err
	}

	if st.Uid != 0 || st.Gid != 0 || st.Mode&0o7777 != UnclaimedMode {
		return nil
	}
	return os.Chown(dir, -1, group)
}
