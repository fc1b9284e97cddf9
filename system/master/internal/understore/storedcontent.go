package understore

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
)

// LoadStoredContent replaces the content of the unpersisted file n with whatever the under
// store has at its location. The caller holds lock on the file's path.
func (m *Manager) LoadStoredContent(
	ctx context.Context, lock *namespace.PathLock, at Location, n *inodestore.Inode,
) error {
	entry, err := at.Store.Stat(ctx, at.Rel)
	if err != nil {
		return err
	}

	r := m.SystemRequest()
	r.Lock = lock
	version := dfs.FileVersion{Inode: n.ID, Version: n.Version}
	return m.Evaluator.YieldToStore(ctx, r, at.Path(), version, entry, m.onRemoved)
}
