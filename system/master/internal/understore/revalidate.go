package understore

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// Revalidation is a sync that a read needs.
type Revalidation struct {
	metasync.Query
	// RecheckAbsence means that the namespace lacks the path, and that earlier syncs do not count:
	// the store must be asked again.
	RecheckAbsence bool
	// FollowsSymlinks means that the reader would follow a symbolic link above the path.
	FollowsSymlinks bool
	// Part, if not nil, lets a listing sync only that part of the directory.
	Part *metasync.Part
}

// linkLifetime is how long a missing ancestor is not taken for a new symbolic link, unless the sync
// interval is shorter.
const linkLifetime = 10 * time.Second

// Revalidate syncs the metadata of r. When many reads in one directory or tree need that, it lists
// the directory or tree instead; see demand. For until, see metasync.Syncer.SyncPart.
func (m *Manager) Revalidate(ctx context.Context, r Revalidation) (until string, err error) {
	mount, _ := m.State.Mounts().Resolve(r.Path)
	if mount == nil {
		return "", nil
	}

	if r.Snapshots {
		return "", m.revalidateSnapshots(ctx, r.Query)
	}

	m.Syncer.RecallTimes(r.Path)
	m.syncAncestors(ctx, r.Query, mount)
	narrow := r.Part != nil && *r.Part != metasync.Part{}
	if r.Interval == 0 && !r.Children && mount.SyncInterval == dfs.SyncAuto {
		m.demand.Count(metasync.Query{Path: r.Path, Interval: dfs.SyncAuto}, mount, !mount.POSIX)
	}

	if r.Interval != 0 && !narrow && !m.isAnswered(r.Query) {
		if l := m.listingFor(ctx, r.Query, mount); l != nil && !l.began.Before(r.Since) {
			l.Wait(ctx, m.Host)
		}
	}

	if n, _, _, _ := m.State.Peek(r.Path); n != nil && r.Part != nil && (r.Interval == 0 || !m.isAnswered(r.Query)) {
		return m.Syncer.SyncPart(ctx, r.Path, *r.Part)
	}

	err = m.syncUnanswered(ctx, r)
	if err == nil && r.FollowsSymlinks && mount.Symlinks && !mount.POSIX {
		return "", m.findSymlinkAbove(ctx, r.Path, min(mount.IntervalFor(r.Interval), linkLifetime))
	}
	return "", err
}

// findSymlinkAbove loads the unknown ancestors of p, which an object store lacks, because one of
// them may be a symbolic link. It starts at the top, and stops at the first that is missing. It
// trusts the syncs within the given interval, so that repeated misses do not repeat these lookups.
func (m *Manager) findSymlinkAbove(ctx context.Context, p dfs.Path, interval time.Duration) error {
	for previous := dfs.Path(""); ; {
		n, _, missing, err := m.State.Peek(p)
		if err != nil || n != nil || missing <= 1 {
			return nil // The caller's own lookup reports an error.
		}

		first := p
		for range missing - 1 {
			first = first.Parent()
		}
		if len(first) <= len(previous) || m.isAnswered(metasync.Query{Path: first, Interval: interval}) {
			return nil
		}

		confirm := m.Syncer.Confirm
		if interval == 0 {
			confirm = m.Syncer.ConfirmNow
		}
		if err := confirm(ctx, first); err != nil {
			return err
		}
		previous = first
	}
}

// syncUnanswered syncs the metadata of r, unless the namespace has an answer that r accepts.
func (m *Manager) syncUnanswered(ctx context.Context, r Revalidation) error {
	n, _, _, _ := m.State.Peek(r.Path)
	switch {
	case n == nil && (r.RecheckAbsence || r.Interval == 0):
		if err := m.Syncer.ConfirmNow(ctx, r.Path); err != nil || !r.Children {
			return err
		}
		if n, _, _, _ := m.State.Peek(r.Path); n == nil {
			return nil
		}
		return m.Syncer.SyncNow(ctx, r.Path, true)
	case r.Interval == 0 && r.Children:
		return m.Syncer.SyncNow(ctx, r.Path, true)
	case r.Interval == 0:
		return m.Syncer.ConfirmNow(ctx, r.Path)
	case m.isAnswered(r.Query):
		return nil
	}
	return m.syncOne(ctx, r.Query)
}

// syncAncestors syncs the directories above the path of q in a POSIX store. It uses the mount's
// interval, not the request's, or a job that walks a tree would sync them once per entry. It
// ignores errors: as during an outage, the owners and modes in the namespace then apply.
func (m *Manager) syncAncestors(ctx context.Context, q metasync.Query, mount *mounttable.Mount) {
	_ = m.Syncer.Ancestors(ctx, q.Path, q.Children, mount.SyncInterval)
}

// syncOne makes the smallest sync that answers q.
func (m *Manager) syncOne(ctx context.Context, q metasync.Query) (err error) {
	if q.Children {
		defer m.demand.Announce(q.Target())()
		err = m.SyncChildren(ctx, q.Path)
	} else {
		err = m.Syncer.Confirm(ctx, q.Path)
	}

	// Those calls may have joined a sync that began too early.
	q.Interval = OperationTimeout
	switch {
	case err != nil || q.Since.IsZero() || !m.Syncer.Validity(q).Due():
		return err
	case q.Children:
		return m.Syncer.SyncNow(ctx, q.Path, true)
	}
	return m.Syncer.ConfirmNow(ctx, q.Path)
}

// isAnswered reports whether the namespace has the answer to q, and that answer is fresh.
func (m *Manager) isAnswered(q metasync.Query) bool {
	if m.Syncer.Validity(q).Due() {
		return false
	}

	n, deepest, _, err := m.State.Peek(q.Path)
	switch {
	case err != nil:
		return dfs.IsKind(err, dfs.NotDirectory)
	case n == nil:
		return deepest.Loaded
	}
	return !q.Children || !n.IsDir() || n.Loaded
}

// RefreshAhead syncs the metadata of q in the background, because it is in use and about to expire.
// Only reads cause such syncs, so an idle mount costs nothing. It does not block.
func (m *Manager) RefreshAhead(q metasync.Query) {
	mount, _ := m.State.Mounts().Resolve(q.Path)
	if mount == nil || m.hung(mount.ID) {
		return
	}

	m.inBackground(mount, q.Target(), func(ctx context.Context) {
		if q.Snapshots {
			_ = m.revalidateSnapshots(ctx, q) // The next read tries again.
			return
		}

		m.syncAncestors(ctx, q, mount)
		if !m.Syncer.Validity(q).Expiring() || m.listingFor(ctx, q, mount) != nil {
			return
		}

		// After a failure, a read repeats the sync when it is due, and handles the error.
		if n, _, _, _ := m.State.Peek(q.Path); n != nil && n.IsDir() && q.Children {
			_, _, _ = m.Syncer.List(ctx, q.Target(), metasync.ListOptions{})
		} else if n != nil {
			_ = m.Syncer.Confirm(ctx, q.Path)
		}
	})
}

// inBackground starts work, which syncs target, unless that is being done or the mount has too much
// such work.
func (m *Manager) inBackground(mount *mounttable.Mount, target metasync.Target, work func(context.Context)) {
	activity := m.activity.of(mount.ID)
	if !activity.startRefresh(target) {
		return
	}

	m.Go("sync-ahead", func() {
		defer activity.endRefresh(target)
		ctx, cancel := m.Host.WithTimeout(m.Ctx, OperationTimeout)
		defer cancel()
		work(ctx)
	})
}

// listingFor counts a sync of q. It returns a running listing that will answer q, which it starts
// if the demand justifies one, or else nil.
func (m *Manager) listingFor(ctx context.Context, q metasync.Query, mount *mounttable.Mount) *listing {
	store, err := m.handles.Get(ctx, mount)
	if err != nil {
		return nil // The caller's own sync reports the error.
	}

	l, started := m.demand.Add(q, mount, ufs.Supports[ufs.KeyLister](store))
	if !started {
		return l
	}

	activity := m.activity.of(mount.ID)
	if !activity.startListing() {
		m.demand.Finish(l, 0, false, 0)
		return nil
	}

	m.Go("bulk-sync", func() {
		defer activity.endListing()
		m.runListing(l, activity)
	})
	return l
}

// runListing runs a listing that demand has started.
func (m *Manager) runListing(l *listing, activity *mountActivity) {
	ctx, cancel := m.Host.WithTimeout(m.Ctx, OperationTimeout)
	defer cancel()

	if activity.slots.Acquire(ctx, 1) != nil {
		m.demand.Finish(l, 0, false, 0)
		return
	}
	defer activity.slots.Release(1)

	probeBulkSync.Reached(m.Host)
	began := m.Host.Now()
	entries, complete, err := m.Syncer.List(ctx, l.Target,
		metasync.ListOptions{MaxEntries: l.maxEntries(), OnlyUnknown: l.onlyUnknown})
	if err != nil {
		m.Log.Debug("a listing failed, so its entries are synced one by one", "path", l.Path, "error", err)
	}
	m.demand.Finish(l, entries, complete && err == nil, m.Host.Now().Sub(began))
}
