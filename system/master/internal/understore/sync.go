package understore

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
)

// OutsideMounts reports whether no under store is mounted at or above p.
func (m *Manager) OutsideMounts(p dfs.Path) bool {
	mount, _ := m.State.Mounts().Resolve(p)
	return mount == nil
}

// Known reports whether the namespace alone can tell if p exists. It can if p is outside all
// mounts, if p is in the namespace, or if p's deepest existing ancestor has been listed completely.
// Known also returns true if the lookup fails; the caller gets that error when it evaluates its
// operation.
func (m *Manager) Known(p dfs.Path) bool {
	if m.OutsideMounts(p) {
		return true
	}
	n, deepest, _, err := m.State.Peek(p)
	return err != nil || n != nil || (deepest != nil && deepest.Loaded && !m.Unverified(p, false))
}

// Unverified reports whether p, or its children, may not have been compared with the under store
// since a restore or recovery.
func (m *Manager) Unverified(p dfs.Path, children bool) bool {
	mount, _ := m.State.Mounts().Resolve(p)
	return mount != nil && mount.Unverified &&
		m.Syncer.Validity(metasync.Query{Path: p, Children: children, Interval: dfs.SyncNever}).Due()
}

// MayHideEntry reports whether the namespace has nothing at the path although another program may
// have created something there. An under-store mount that never syncs is assumed to have no other
// writers.
func (m *Manager) MayHideEntry(p dfs.Path) bool {
	mount, _ := m.State.Mounts().Resolve(p)
	if mount == nil || mount.Interval() < 0 {
		return false
	}
	n, _, _, err := m.State.Peek(p)
	return err == nil && n == nil
}

// Discover loads p from the under store before p is created, in case another program has created it
// there. Unlike LoadIfUnknown, it does not trust even a recent listing of the parent. It reports
// whether the under store responded.
func (m *Manager) Discover(ctx context.Context, p dfs.Path) (checked bool, err error) {
	if !m.Known(p) {
		err := m.Syncer.Path(ctx, p)
		return err == nil, err
	}

	if m.MayHideEntry(p) {
		_, _, missing, _ := m.State.Peek(p)
		first := p
		for ; missing > 1; missing-- {
			first = first.Parent()
		}
		return m.SyncIfReachable(ctx, first, p), nil
	}
	return false, nil
}

// SyncIfReachable compares the under store and the namespace at the path given by the argument
// probe, which is p or an ancestor of p. If they differ, it syncs p. It gives up silently if the
// store fails or hangs, because asynchronous writes must continue during an outage. Skipping the
// sync is safe, because the later write to the store is conditional and does not replace another
// program's entry. SyncIfReachable reports whether the comparison succeeded.
func (m *Manager) SyncIfReachable(ctx context.Context, probe, p dfs.Path) bool {
	mount, _ := m.State.Mounts().Resolve(probe)
	if mount == nil {
		return false
	}

	err := m.Try(ctx, mount, OptionalSyncLimit, func(ctx context.Context) error {
		at, err := m.Locate(ctx, probe)
		if err != nil || at.Store == nil {
			return err
		}

		entry, err := at.Store.Stat(ctx, at.Rel)
		if err != nil && !IsAbsent(err) {
			return err
		}

		n, _, _, _ := m.State.Peek(probe)
		same := n != nil && err == nil && entry.Fingerprint == n.Fingerprint &&
			(n.Fingerprint == "" || entry.Size == n.Length) && !namespace.AttributesChanged(n, entry) &&
			!namespace.MayBeRewritten(n, &entry)
		if same || (n == nil && err != nil) {
			return nil
		}
		return m.Syncer.SyncNow(ctx, p, false)
	})
	return err == nil
}

// Resync syncs paths, on which the caller holds lock, after a mutation has logged what an earlier
// attempt did to the under store. Other programs may have changed the store since, and the
// mutations that wait for the lock have already synced. It gives up silently during an outage.
func (m *Manager) Resync(ctx context.Context, lock *namespace.PathLock, paths ...dfs.Path) {
	ctx, cancel := m.Host.WithTimeout(ctx, OptionalSyncLimit)
	defer cancel()
	for _, p := range paths {
		_ = m.Syncer.PathLocked(ctx, lock, p)
	}
}

// SyncChildren compares the entries of the directory p with the under store. A path that exists
// nowhere is not an error.
func (m *Manager) SyncChildren(ctx context.Context, p dfs.Path) error {
	n, _, _, err := m.State.Peek(p)
	if err != nil {
		return err
	}

	if n == nil {
		if err := m.Syncer.Path(ctx, p); err != nil {
			return err
		}
		n, _, _, err = m.State.Peek(p)
		if err != nil || n == nil {
			return err
		}
	}
	return m.Syncer.Children(ctx, p) // This also handles a file, which may have become a directory.
}

// LoadIfUnknown syncs p unless Known(p). A path that does not exist is not an error.
func (m *Manager) LoadIfUnknown(ctx context.Context, p dfs.Path) error {
	if m.Known(p) {
		return nil
	}
	return m.Syncer.Path(ctx, p)
}

// RefreshBeforeUnlink compares the entry at p with the under store before r removes, moves or
// replaces it, so that conditions and permission checks apply to what the store has now. In an
// object store the comparison costs an extra request, so there it is made only for conditional
// requests and for overwrites that are not persisted yet.
func (m *Manager) RefreshBeforeUnlink(ctx context.Context, r *namespace.Request, p dfs.Path) error {
	n, _, _, _ := m.State.Peek(p)
	mount, _ := m.State.Mounts().Resolve(p)
	if r.Lock != nil || r.HasIntent || mount == nil || mount.ReadOnly {
		return nil
	}

	m.RefreshAncestors(ctx, r, p)
	switch {
	case n != nil && n.Replaces != "",
		n != nil && !n.IsDir() && n.Persist != dfs.Persisted && !n.Unpublished && m.State.FromBackup(n):
		return m.disownSuperseded(ctx, p)
	case n == nil || (n.Persist != dfs.Persisted && (!n.IsDir() || r.Identity.Superuser(m.Superuser))):
		return nil
	case m.Unverified(p, false),
		r.OnlyIf != nil || (mount.POSIX && (mount.Interval() >= 0 || !r.Identity.Superuser(m.Superuser))):
		return m.Syncer.SyncNow(ctx, p, false)
	}
	return nil
}

// RefreshAncestors updates the owners and modes of the directories above p from a POSIX store, for
// the permission checks of r. It does nothing for the superuser. During an outage it gives up, and
// the owners and modes in the namespace apply.
func (m *Manager) RefreshAncestors(ctx context.Context, r *namespace.Request, p dfs.Path) {
	mount, _ := m.State.Mounts().Resolve(p)
	if mount != nil && mount.POSIX && mount.Interval() >= 0 && !r.Identity.Superuser(m.Superuser) {
		_ = m.Try(ctx, mount, OptionalSyncLimit, func(ctx context.Context) error {
			return m.Syncer.Ancestors(ctx, p, false, 0)
		})
	}
}

// disownSuperseded handles a file at p that was overwritten in the cache and is not persisted yet.
// If another program has since written the under-store object at p, it records that the object no
// longer belongs to the file. Removing or renaming the file then leaves that object alone.
func (m *Manager) disownSuperseded(ctx context.Context, p dfs.Path) error {
	lock, err := m.Evaluator.LockPaths(ctx, p)
	if err != nil {
		return err
	}
	defer lock.Unlock()

	at, err := m.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return err
	}

	entry, err := at.Store.Stat(ctx, at.Rel)
	if IsAbsent(err) {
		return nil
	} else if err != nil {
		return dfs.Wrap(err, "look up in the under store", string(p))
	}

	if n, _, _, _ := m.State.Peek(p); n != nil && m.State.Outdated(n, p, entry) {
		return m.Evaluator.Disown(ctx, lock, p, n, entry)
	}
	return nil
}
