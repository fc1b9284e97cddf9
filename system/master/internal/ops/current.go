package ops

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/bulk"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
)

// needsCurrent reports whether the request must reflect what the store had when its call began,
// unless the leader finds that it is bulk work.
func (f freshness) needsCurrent(mount *mounttable.Mount) bool {
	return f.requested(mount) == dfs.SyncAuto && !f.bulk
}

// currentQuery returns q with the syncs on which a request that needsCurrent may rely. Its interval
// is 0 if there are none. n is the entry at the path of q, or nil.
func (v *view) currentQuery(q metasync.Query, n *inodestore.Inode, kind bulk.Kind, f freshness) metasync.Query {
	if v.leader == nil { // The leader decides in AnswerQueries.
		return q
	}

	stores, now := v.leader.Stores, v.host.Now()
	switch {
	case !f.children && n != nil && n.IsDir() && stores.Bulk.IsNextToFill(q.Path):
		return q // The writer only passes through it, as through a directory that a client has cached.
	case n != nil && v.leader.written.has(n, now) && stores.Bulk.IsAmongNewNames(q.Path):
		return q // The writer is finishing the file.
	case f.children && f.walk > 0:
		q.Since = now.Add(-f.walk)
	case f.children:
		q.Since = stores.Walkers.Begin(f.walker, q.Path, now, stores.Bulk.IsChanging)
	case f.rangeID != 0:
		q.Since = stores.Ranges.Add(v.req.Identity.User, q.Path, f.rangeID, now)
	}

	if !f.children && (kind != bulk.NewNames || !stores.Bulk.IsAwaited(q.Path)) {
		v.work = stores.BulkWork(v.reader, kind, q.Path, n)
	}

	inBulk := !f.children && v.work.ID != 0
	switch {
	case inBulk && (q.Since.IsZero() || v.work.Since.Before(q.Since)):
		q.Since = v.work.Since
	case q.Since.IsZero():
		q.Interval = 0
	}

	if oldest := now.Add(-f.maxAge); f.maxAge > 0 && oldest.After(q.Since) {
		q.Since = oldest
	}
	return q
}

// leaseBulkWork lets the holder of a lease on the file at p open the files beside it from its
// cache, if p is being read in bulk. The lease may be nil.
func (v *view) leaseBulkWork(lease *proto.CacheLease, p dfs.Path) {
	mount, _ := v.state.Mounts().Resolve(p)
	if lease == nil || mount == nil || v.work.Lease <= 0 {
		return
	}

	// The client's other statuses are as recent as the work needs only if a listing has checked
	// them.
	listing := metasync.Query{Path: p.Parent(), Children: true, Interval: dfs.SyncAuto, Since: v.work.Since}
	if !v.work.Since.IsZero() && v.leader.Stores.Syncer.Validity(listing).Due() {
		return
	}

	lease.BulkId, lease.BulkNs = v.work.ID, int64(v.work.Lease)
	v.leader.Stores.Bulk.Leased(p, mount.Path)
}
