package metasync

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// Ancestors compares the directories above p with a POSIX under store, so that permission checks
// use the store's current owners and modes. If self is true, it compares p too. It skips
// directories that are not in the namespace or were compared within interval. It does nothing for
// other under stores.
//
// A path lock on a directory waits for all operations below it, so Ancestors locks a directory only
// after it has seen a difference.
func (s *Syncer) Ancestors(ctx context.Context, p dfs.Path, self bool, interval time.Duration) error {
	mount, _ := s.m.Mounts().Resolve(p)
	if mount == nil || !mount.POSIX {
		return nil
	}

	names := p.Components()
	for dir := mount.Path; dir != p || self; dir = dir.Join(names[dir.Depth()]) {
		n, _, _, err := s.m.Peek(dir)
		if err != nil || n == nil || !n.IsDir() {
			return nil // The sync of p itself loads the missing ancestors.
		}

		persisted := n.Persist == dfs.Persisted // If it is not, another program may have taken its name.
		if (persisted || interval == 0) && s.Validity(Query{Path: dir, Interval: interval}).Expiring() {
			store, err := s.open(ctx, mount)
			if err != nil {
				return err
			}

			began := s.h.Now()
			entry, err := statVisible(ctx, store, mount.Path.Relative(dir))
			switch {
			case !persisted && isAbsent(err):
				return nil
			case err == nil && entry.Dir && !namespace.AttributesChanged(n, entry):
				s.MarkSynced(Target{dir, Entry}, began)
			case err != nil && !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NotDirectory):
				return dfs.Wrap(err, "look up in the under store", string(dir))
			default:
				if err := s.SyncNow(ctx, dir, false); err != nil {
					return err
				}
			}
		}

		if dir == p {
			break
		}
	}
	return nil
}

// syncMountPoint compares the owner and mode of the mount point p with the root of its store.
func (s *Syncer) syncMountPoint(ctx context.Context, store ufs.Store, p dfs.Path) error {
	const op = "look up in the under store"
	entry, err := store.Stat(ctx, "")
	if dfs.IsKind(err, dfs.NotFound) {
		return dfs.Errorf(dfs.UnderStore, op, string(p),
			"the root of the mount is missing in its store: is its disk mounted?")
	} else if err != nil {
		return dfs.Wrap(err, op, string(p))
	}

	if n, _, _, err := s.m.Peek(p); err != nil || n == nil || !namespace.AttributesChanged(n, entry) {
		return err
	}

	lock, err := s.e.LockForSync(ctx, p)
	if err != nil {
		return err
	}
	defer lock.Unlock()

	entry, err = store.Stat(ctx, "")
	if err != nil {
		// Stat again, because a chmod may have finished while this call waited for the lock.
		return dfs.Wrap(err, op, string(p))
	}
	return s.e.SyncAttributes(ctx, lock, p, entry)
}
