package understore

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// FindStaged returns the path at which a worker created the staged object name for one of targets.
// It returns name if the object is not found, which the caller's next request then reports.
func (at Location) FindStaged(ctx context.Context, name string, targets ...string) string {
	if at.Mount == nil || !at.Mount.POSIX {
		return name
	}
	for _, target := range targets {
		for _, path := range ufs.StagingPaths(name, target) {
			if _, err := at.Store.Stat(ctx, path); !IsAbsent(err) {
				return path
			}
		}
	}
	return name
}

// RenameStaged moves a staged object to the path of n, where the store had an object with the
// fingerprint replaces, or nothing. If n is unpublished, it returns AlreadyExists instead of
// replacing anything.
func (m *Manager) RenameStaged(
	ctx context.Context, lock *namespace.PathLock, at Location, staged string, n *inodestore.Inode, replaces string,
) error {
	if err := m.PersistAncestors(ctx, lock, at, at.Path()); err != nil {
		return err
	}
	// From here on an object at the path may be this file's, even if the rename's reply is lost.
	m.Evaluator.Publishing(n.ID)
	if n.Unpublished || n.Replaces != "" {
		if err := m.Evaluator.SetUnpublished(ctx, lock, at.Path(), n.ID, false); err != nil {
			return err
		}
	}
	err := at.Store.Rename(ctx, staged, at.Rel, ufs.RenameOptions{NoReplace: n.Unpublished, Replaces: replaces})
	if n.Unpublished && dfs.IsKind(err, dfs.AlreadyExists) {
		return cmp.Or(m.Evaluator.SetUnpublished(ctx, lock, at.Path(), n.ID, true), err)
	}
	return err
}
