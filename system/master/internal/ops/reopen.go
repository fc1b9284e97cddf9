package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/snapshot"
)

// checkNothingOpened returns Conflict if an entry of the store at p would be open to more users
// after an unmount and a mount.
func checkNothingOpened(ctx context.Context, c *call, p dfs.Path) error {
	if err := c.Evaluator.AwaitApplied(ctx); err != nil {
		return err
	}

	at, n, err := c.FindRestricted(ctx, p)
	if err != nil || n == nil {
		return err
	}
	return dfs.Errorf(dfs.Conflict, "unmount", string(p), "the under store does not keep the permissions of %q "+
		"(mode %04o, owner %s:%s), so the next mount could open it to more users: change the mount with "+
		"'forebay fs mount update' instead, or add --discard-settings", at, n.Mode, n.Owner, n.Group)
}

// FindRestricted returns the first entry at or below p for which namespace.WouldOpen holds, or nil.
// A dataset snapshot that is closed to anyone counts too, because its store has only the
// permissions with which it was created.
func (x *Executor) FindRestricted(ctx context.Context, p dfs.Path) (found dfs.Path, _ *inodestore.Inode, _ error) {
	for _, s := range x.State.DatasetSnapshots().List(p, true, "") {
		if s.Mode != 0o444 && !s.Removing {
			return snapshot.Root(s), &inodestore.Inode{Mode: s.Mode, Owner: s.Owner, Group: s.Group}, nil
		}
	}

	var restricted *inodestore.Inode
	mounts := x.State.Mounts()
	err := x.WalkWithParents(ctx, p, func(at dfs.Path, parent, n *inodestore.Inode) error {
		if mount, _ := mounts.Resolve(at); mount == nil || !namespace.WouldOpen(mount, parent, n) {
			return nil
		}
		found, restricted = at, n
		return errEnough
	})
	if restricted != nil {
		return found, restricted, nil
	}
	return "", nil, err
}
