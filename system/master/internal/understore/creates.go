package understore

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/bulk"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
)

// Before a path is created, the leader looks for it in the under store, in case another program has
// created it there. In an object store that costs two requests and a round trip, so bulk work
// relies on a listing of the directory instead. An object that has appeared since is still never
// overwritten by accident, because the write of a new file is conditional.

// CreatesInBulk counts the creation of p, and returns the bulk work that it belongs to, if any.
func (m *Manager) CreatesInBulk(p dfs.Path) (work bulk.Work) {
	_ = m.State.View(func(r inodestore.Reader) error { // The function cannot fail.
		work = m.BulkWork(r, bulk.NewNames, p, nil)
		return nil
	})
	return work
}

// NeedsNoLookup reports whether r may create p, which the namespace lacks, without looking for it
// in an object store. It does not block.
func (m *Manager) NeedsNoLookup(r *namespace.Request, p dfs.Path) bool {
	mount := m.syncingBucket(p)
	if mount == nil {
		return false
	}

	// The kernel looks every name up before it creates it.
	if r.Identity.Gateway != "" && mount.SyncInterval == dfs.SyncAuto {
		return true
	}

	work := m.CreatesInBulk(p)
	return work.ID != 0 && m.IsListed(p.Parent(), work.Since)
}

// syncingBucket returns the mount of p if that is an object store with a positive sync interval.
func (m *Manager) syncingBucket(p dfs.Path) *mounttable.Mount {
	mount, _ := m.State.Mounts().Resolve(p)
	if mount == nil || mount.POSIX || mount.Interval() <= 0 || p == mount.Path {
		return nil
	}
	return mount
}

// IsListed reports whether dir is in an object store, and has a listing within the sync interval
// that did not begin before since. It does not block.
func (m *Manager) IsListed(dir dfs.Path, since time.Time) bool {
	mount, _ := m.State.Mounts().Resolve(dir)
	if mount == nil || mount.POSIX || mount.Interval() <= 0 {
		return false
	}

	q := metasync.Query{Path: dir, Children: true, Interval: mount.SyncInterval, Since: since}
	if m.Syncer.Validity(q).Due() {
		return false
	}
	n, _, _, _ := m.State.Peek(dir)
	return n != nil && n.Loaded
}

// DiscoverNew is like Discover, but does nothing if NeedsNoLookup. checked reports that the
// namespace now shows what the under store has at p, or had at a sync on which r may rely.
func (m *Manager) DiscoverNew(ctx context.Context, r *namespace.Request, p dfs.Path) (checked bool, err error) {
	if m.NeedsNoLookup(r, p) {
		return true, nil
	}
	defer m.Bulk.Continue(bulk.NewNames, p)

	mount := m.syncingBucket(p)
	if mount == nil || m.hung(mount.ID) {
		return m.Discover(ctx, p)
	}

	dir, _, _, _ := m.State.Peek(p.Parent())
	if dir != nil && dir.IsDir() && dir.Persist != dfs.Persisted {
		// The store hardly has anything there, so a listing costs no more than a lookup.
		list := func(ctx context.Context) error { return m.Syncer.SyncNow(ctx, p.Parent(), true) }
		if m.Try(ctx, mount, OptionalSyncLimit, list) == nil {
			return true, nil
		}
	} else if work := m.CreatesInBulk(p); work.ID != 0 { // The listing serves the next creates.
		m.listingFor(ctx, metasync.Query{Path: p, Interval: mount.SyncInterval, Since: work.Since}, mount)
	}
	return m.Discover(ctx, p)
}
