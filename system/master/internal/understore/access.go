package understore

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
)

// maxAccessChecks limits the directories that CheckAccess checks at a time.
const maxAccessChecks = 16

// CheckAccess calls metasync.Syncer.CheckAccess for each known directory at or below p. It stops at
// the first error. It may miss directories that are renamed meanwhile.
func (m *Manager) CheckAccess(ctx context.Context, p dfs.Path) error {
	walking, stop := m.Host.WithCancel(ctx)
	defer stop()

	group := host.NewGroup(m.Host, maxAccessChecks)
	err := m.Walk(walking, p, func(dir dfs.Path, n *inodestore.Inode) error {
		if !n.IsDir() {
			return nil
		}

		return group.Go(walking, "check-access", func() error {
			ctx, cancel := m.Host.WithTimeout(ctx, OperationTimeout)
			defer cancel()

			err := m.Syncer.CheckAccess(ctx, dir)
			if err != nil {
				stop()
			}
			return err
		})
	})
	return cmp.Or(group.Wait(context.WithoutCancel(ctx)), err) // The checks observe ctx themselves.
}
