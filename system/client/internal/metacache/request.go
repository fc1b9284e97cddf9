package metacache

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// request is a GetStatus or ListStatus in flight. Responses and invalidations use different
// streams, so an invalidation can overtake the response. Cache.mu guards the fields that change.
type request struct {
	who      *rpc.Caller
	path     dfs.Path
	list     bool
	streamID uint64
	sent     time.Time
	leased   bool // the client had a valid lease when the request was sent

	invalidated       bool
	statusInvalidated bool     // only the status or absence of path itself
	invalidatedNames  []string // of a listing's entries
}

// directory returns the directory whose entries q asks about.
func (q *request) directory() dfs.Path {
	if q.list {
		return q.path
	}
	return q.path.Parent()
}

func (q *request) invalidateEntry(path dfs.Path) {
	switch {
	case path == q.path:
		q.statusInvalidated = true
	case !q.list || path.Parent() != q.path:
	case len(q.invalidatedNames) < pageEntries.Default:
		q.invalidatedNames = append(q.invalidatedNames, path.Name())
	default:
		q.invalidated = true
	}
}

// beginLocked registers a request. The caller must call endLocked.
func (s *Cache) beginLocked(who *rpc.Caller, path dfs.Path, now time.Time) *request {
	q := &request{who: who, path: path, streamID: s.streamID, sent: now, leased: s.leasedLocked(now)}
	s.requests = append(s.requests, q)
	return q
}

// endLocked ends a request, and reports whether anything may be cached under its lease, which may
// be nil.
func (s *Cache) endLocked(q *request, lease *pb.CacheLease) bool {
	i := slices.Index(s.requests, q)
	last := len(s.requests) - 1
	s.requests[i], s.requests[last] = s.requests[last], nil
	s.requests = s.requests[:last]
	return lease != nil && !q.invalidated && q.streamID == s.streamID
}

// ask asks the leader for the status of path, and caches the result.
func (s *Cache) ask(ctx context.Context, c *session.View, path dfs.Path, bulk bool) (*dfs.FileStatus, error) {
	now := s.c.Host.Now()
	s.mu.Lock()
	q := s.beginLocked(c.ReadCaller, path, now)
	s.mu.Unlock()

	get := &pb.GetStatus{Path: string(q.path), StreamId: q.streamID, Leased: q.leased, TrustListing: true, Bulk: bulk}
	result, err := c.Read(ctx, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: get}}, session.Batched)
	var status *dfs.FileStatus
	if err == nil {
		status, err = session.StatusOf(result, "stat", q.path)
	}

	lease := result.GetCacheLease()
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		lease = nil
	}
	if s.completeStat(q, status, lease) {
		s.missed(ctx, c, q.path)
	}
	return status, dfs.Wrap(err, "stat", string(q.path))
}

// completeStat ends q, and caches status, or the absence of the path if that is nil. It reports
// whether a page would have saved the request.
func (s *Cache) completeStat(q *request, status *dfs.FileStatus, lease *pb.CacheLease) (missed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.evictLocked()

	switch {
	case !s.endLocked(q, lease) || q.statusInvalidated || (lease.StatusNs <= 0 && !lease.InPages):
		return false
	case status != nil && status.IsDir():
		s.addDirectoryLocked(q, q.path).setStatus(q, status, lease)
		return false
	}

	s.changeLocked(s.addDirectoryLocked(q, q.path.Parent()), func(d *directory) {
		old, absent := d.find(q.path.Name())
		expired := absent || (old != nil && old.status.HasStatus())
		missed = lease.InPages && !expired

		switch {
		case lease.StatusNs <= 0:
			return
		case status == nil:
			d.remove(q.path.Name())
		default:
			d.put(newEntry(dfs.Compact(status), d.endOf(q.sent, lease.StatusNs)))
		}
		d.extendListing(q.sent, lease)
		s.joinBulkWorkLocked(d, q, lease)
	})
	return missed
}

func (d *directory) setStatus(q *request, status *dfs.FileStatus, lease *pb.CacheLease) {
	if lease.StatusNs > 0 && !q.statusInvalidated {
		d.self = newEntry(dfs.Compact(status), d.endOf(q.sent, lease.StatusNs))
	}
}

// List implements session.Cache.
func (s *Cache) List(
	ctx context.Context, c *session.View, list *pb.ListStatus,
) (*pb.Result, []*dfs.FileStatus, error) {
	return s.listWith(c, list, func(op *pb.Operation) (*pb.Result, error) { return c.Read(ctx, op, session.Unary) })
}

// listWith executes list with send, and caches the page if the leader leases it.
func (s *Cache) listWith(
	c *session.View, list *pb.ListStatus, send func(*pb.Operation) (*pb.Result, error),
) (*pb.Result, []*dfs.FileStatus, error) {
	now := s.c.Host.Now()
	s.mu.Lock()
	s.noteLookupLocked(now)
	q := s.beginLocked(c.ReadCaller, dfs.Path(list.Path), now)
	q.list = true
	s.mu.Unlock()

	list.StreamId = q.streamID
	result, err := send(&pb.Operation{Kind: &pb.Operation_ListStatus{ListStatus: list}})
	if err != nil {
		s.completeList(q, nil, part{})
		return nil, nil, err
	}

	statuses := session.EntriesOf(result, q.path)
	page := part{after: list.StartAfter, fill: listed}
	if result.CacheLease != nil {
		page.entries = entriesOf(statuses)
	}

	s.completeList(q, result, page)
	return result, statuses, nil
}

func entriesOf(statuses []*dfs.FileStatus) []entry {
	entries := make([]entry, len(statuses))
	for i, status := range statuses {
		if status.IsDir() { // Its status changes with its entries, so it has its own lease.
			entries[i].status = dfs.NameOnly(status.Name)
		} else {
			entries[i].status = dfs.Compact(status)
		}
	}
	return entries
}

// completeList ends q, and caches the page of result, which may be nil.
func (s *Cache) completeList(q *request, result *pb.Result, page part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.evictLocked()

	lease := result.GetCacheLease()
	if !s.endLocked(q, lease) || result.Status == nil || (result.NextToken != "" && result.NextToken <= page.after) {
		return
	}
	if lease.Absence {
		page.fill = complete
	}

	s.changeLocked(s.addDirectoryLocked(q, q.path), func(d *directory) {
		d.setStatus(q, rpc.StatusFromProto(result.Status), lease)
		d.putPage(page, result.NextToken)
		for _, name := range slices.Concat(lease.Except, q.invalidatedNames) {
			d.invalidate(name)
		}
		d.extendListing(q.sent, lease)
	})
}
