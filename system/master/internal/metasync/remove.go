package metasync

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// removeDescendants removes the persisted descendants of directory n at p, depth first and in
// batches, if the under store no longer has a directory there. The argument now is the under
// store's current entry at p, or the zero value. Unpersisted files, other mounts and the ancestors
// of both are kept.
//
// lock must cover p. Memory use is one page of entries per level of the tree. After a failure, a
// new call continues where this one stopped.
func (s *Syncer) removeDescendants(
	ctx context.Context, lock *namespace.PathLock, p dfs.Path, n *inodestore.Inode, now ufs.Entry,
) error {
	if n == nil || !n.IsDir() || now.Dir || n.MountID != 0 || n.Persist != dfs.Persisted {
		return nil
	}

	for after, more := "", true; more; {
		var gone []namespace.SyncEntry
		page, err := s.page(n.ID, after)
		if err != nil {
			return err
		}

		for _, child := range page {
			after = child.Name
			if err := s.removeDescendants(ctx, lock, p.Join(child.Name), child, ufs.Entry{}); err != nil {
				return err
			}
			gone = append(gone, namespace.SyncEntry{Entry: ufs.Entry{Name: child.Name}, Gone: true})
		}

		more = len(page) == batchEntries.On(s.h)
		if len(gone) == 0 {
			return nil
		}
		if _, err := s.e.SyncChildren(ctx, lock, p, gone, false, s.onRemoved); err != nil {
			return err
		}
	}
	return nil
}

// page returns up to batchEntries children of a directory in the namespace. A shorter page is the
// last.
func (s *Syncer) page(dir dfs.InodeID, after string) (page []*inodestore.Inode, err error) {
	err = s.m.View(func(r inodestore.Reader) error {
		return r.List(dir, after, func(child *inodestore.Inode) bool {
			page = append(page, child)
			return len(page) < batchEntries.On(s.h)
		})
	})
	return page, err
}
