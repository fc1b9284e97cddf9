package coherence

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// A directory whose entries changed within recentChange is likely to change again. A cache lease on
// such a directory does not cover its timestamps; otherwise every create in the directory would
// wait for an invalidation at every client that uses it. Instead, clients cache the directory's
// status for only uncoveredTimesTTL, which bounds how stale the timestamps can be.
const (
	recentChange      = time.Second
	uncoveredTimesTTL = 250 * time.Millisecond
)

// Grantor grants the cache leases of one read. It is valid only inside the View that serves it.
type Grantor struct {
	*Service
	Reader   inodestore.Reader
	Request  *namespace.Request
	StreamID uint64
}

// Status returns the lease on n, the inode at the clean path p, or on its absence if n is nil. It
// returns nil if the lease is refused.
//
// The lease outlasts the next sync, so that one reply after a listing of the directory renews all
// of the client's statuses in it. The listing has invalidated those that changed.
func (g Grantor) Status(p dfs.Path, n *inodestore.Inode) *proto.CacheLease {
	// No invalidation announces that a dataset snapshot has taken one of these names.
	if p.Name() == snapshot.DirName || p.Parent().Name() == snapshot.DirName {
		return nil
	}

	fresh := freshFor(g.statusValidity(p, n))
	if n != nil && n.IsDir() {
		return g.directoryStatus(p, n, fresh)
	}

	dir, request, ok := g.listable(p.Parent())
	if !ok {
		return nil
	}

	listing := g.listingValidity(p.Parent(), dir)
	if n == nil {
		fresh = listing.Left
	}
	if fresh <= 0 {
		return nil
	}

	granted, inPages := g.Table.GrantEntry(request, p.Name(), n != nil)
	lease := &proto.CacheLease{InPages: inPages && !listing.Expiring(), OnlyInBulk: g.syncsAutomatically(p)}
	if granted {
		lease.StatusNs = int64(fresh)
		lease.ListingNs, lease.RefreshNs = int64(listing.Left), int64(listing.UntilRefresh)
	}
	return lease
}

// directoryStatus returns the lease on the status of dir, for at most the time fresh.
func (g Grantor) directoryStatus(p dfs.Path, dir *inodestore.Inode, fresh time.Duration) *proto.CacheLease {
	request, ok := g.request(p, dir)
	coversTimes := g.Host.Now().Sub(namespace.EntriesChanged(g.Reader, dir)).Abs() >= recentChange
	if fresh <= 0 || !ok || !g.Table.GrantStatus(request, coversTimes) {
		return nil
	}

	if !coversTimes {
		fresh = min(fresh, uncoveredTimesTTL)
	}
	return &proto.CacheLease{StatusNs: int64(fresh)}
}

// Page returns the lease on the status of the directory p, and on its entries that follow after, up
// to last. An empty last means the end of the directory. It returns nil if the lease is refused.
func (g Grantor) Page(p dfs.Path, after, last string) *proto.CacheLease {
	dir, request, ok := g.listable(p)
	if !ok {
		return nil
	}

	listing := g.listingValidity(p, dir)
	if listing.Due() {
		return nil
	}

	page, granted := g.Table.GrantPage(request, after, last)
	if !granted {
		return nil
	}

	return &proto.CacheLease{
		StatusNs:  g.directoryStatus(p, dir, g.statusValidity(p, dir).Left).GetStatusNs(),
		ListingNs: int64(listing.Left), RefreshNs: int64(listing.UntilRefresh),
		Absence: page.Absence, Except: page.Except, OnlyInBulk: g.syncsAutomatically(p),
	}
}

// syncsAutomatically reports whether the mount of p has the sync interval dfs.SyncAuto.
func (g Grantor) syncsAutomatically(p dfs.Path) bool {
	mount, _ := g.State.Mounts().Resolve(p)
	return mount != nil && mount.SyncInterval == dfs.SyncAuto
}

// listable returns the directory at p, if its entries may be leased to the caller. That needs the
// permission to list it, because invalidations reveal names.
func (g Grantor) listable(p dfs.Path) (*inodestore.Inode, cachelease.Request, bool) {
	dir, err := namespace.Directory(g.Reader, g.Request, p, namespace.PermRead|namespace.PermSearch, "lease")
	if err != nil || !g.Request.Identity.Scope.Contains(p) || p.Name() == snapshot.DirName {
		return nil, cachelease.Request{}, false
	}

	request, ok := g.request(p, dir)
	return dir, request, ok
}

// request returns the request for a lease on dir, the directory at p.
func (g Grantor) request(p dfs.Path, dir *inodestore.Inode) (cachelease.Request, bool) {
	dentries, err := namespace.Dentries(g.Reader, p)
	if err != nil {
		return cachelease.Request{}, false
	}

	ids := make([]dfs.InodeID, 0, len(dentries))
	for _, at := range dentries[1:] {
		ids = append(ids, at.Parent)
	}
	return cachelease.Request{StreamID: g.StreamID, Path: p, IDs: append(ids, dir.ID)}, true
}

// statusValidity returns the validity of n, the inode at p, under the sync interval of its mount.
func (g Grantor) statusValidity(p dfs.Path, n *inodestore.Inode) metasync.Validity {
	mount, rel := g.State.Mounts().Resolve(p)
	if mount == nil || (!mount.POSIX && (rel == "" || g.State.DatasetSnapshots().Keeps(p))) {
		return metasync.Forever
	}

	v := g.syncer.Validity(metasync.Query{Path: p, Interval: mount.SyncInterval})
	if n != nil && n.Persist != dfs.Persisted && v.UntilRefresh < mount.Interval() {
		// Such an entry is not synced, so it would never get a lease.
		return metasync.Validity{Left: mount.Interval(), UntilRefresh: mount.Interval()}
	}
	return v
}

// listingValidity returns the validity of the entries of dir, the directory at p.
func (g Grantor) listingValidity(p dfs.Path, dir *inodestore.Inode) metasync.Validity {
	switch mount, _ := g.State.Mounts().Resolve(p); {
	case mount == nil:
		return metasync.Forever
	case !dir.Loaded:
		return metasync.Validity{}
	default:
		return g.syncer.Validity(metasync.Query{Path: p, Children: true, Interval: mount.SyncInterval})
	}
}

// freshFor returns how long a client may cache a status. The time ends early, so that the client's
// next request tells the leader to refresh the metadata before it expires.
func freshFor(v metasync.Validity) time.Duration {
	if v.Expiring() {
		return v.Left
	}
	return v.UntilRefresh
}
