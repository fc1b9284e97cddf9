package understore

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// FindStaged returns the under-store path of a temporary (staged) object with the given name, which
// a worker wrote for one of the target paths. If the object is not found, it returns name, and the
// caller's next request to the store reports the error.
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

// RenameStaged moves a temporary (staged) object to the under-store path of the file n. o.Replaces
// is the fingerprint of the object that is expected at that path, or empty. If n has never been
// written to that path, RenameStaged returns AlreadyExists instead of replacing an object.
func (m *Manager) RenameStaged(
	ctx context.Context, lock *namespace.PathLock, at Location, staged string, n *inodestore.Inode,
	o ufs.RenameOptions,
) error {
	if err := m.PersistAncestors(ctx, lock, at, at.Path()); err != nil {
		return err
	}

	// Record before the rename that the store may have this file, because the rename can take
	// effect even if its reply is lost.
	m.Evaluator.Publishing(n.ID)
	if n.Unpublished || n.Replaces != "" {
		if err := m.Evaluator.SetUnpublished(ctx, lock, at.Path(), n.ID, false); err != nil {
			return err
		}
	}

	o.NoReplace = n.Unpublished
	err := at.Store.Rename(ctx, staged, at.Rel, o)
	if n.Unpublished && dfs.IsKind(err, dfs.AlreadyExists) {
		return cmp.Or(m.Evaluator.SetUnpublished(ctx, lock, at.Path(), n.ID, true), err)
	}
	return err
}
