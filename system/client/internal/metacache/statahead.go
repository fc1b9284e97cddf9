package metacache

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// This file implements statahead, as in Lustre: when a program stats many files of one directory,
// the statuses of the following names are fetched in batches.
//
// To bound the wasted work, each cache miss earns the directory a credit of stataheadCredit
// prefetched statuses. A pass over the directory starts at the last requested name and wraps around
// at the end, so it also helps programs that stat in random order. Statahead never accesses the
// under store.
const (
	stataheadCredit  = 16
	stataheadBatch   = 256                 // statuses per call
	stataheadIdle    = time.Second         // idle time after which credit expires
	stataheadPenalty = 16 * stataheadBatch // the debt, in statuses, after a call that cached nothing
	maxStataheads    = 64                  // directories tracked
	// firstName sorts before every name. A listing that starts after it, unlike one that starts
	// after "", does not sync with the under store.
	firstName = "\x01"
)

// dirKey identifies a directory as seen by one identity.
type dirKey struct {
	who *rpc.Caller
	dir dfs.Path
}

// statahead is the state of one directory. Cache.mu guards it.
type statahead struct {
	dirKey
	credit  int // the number of statuses that may still be prefetched
	wanted  time.Time
	last    dfs.Path // the last path that missed; another miss on it earns no credit
	running bool
	// The fields below belong to the running goroutine. began is the name at which the current pass
	// over the directory started, or "" if there is no pass. after is the last name fetched.
	began, after string
	wrapped      bool
}

// missed records a cache miss for which the leader granted a lease. It starts statahead once the
// directory has had enough misses to justify a batch.
func (s *Cache) missed(c *session.View, path dfs.Path, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	a := s.stataheadLocked(dirKey{c.ReadCaller, path.Parent()}, now)
	if a == nil || path == dfs.Root || path == a.last {
		return
	}

	a.credit = a.credit + stataheadCredit
	a.wanted = now
	a.last = path
	if a.credit < stataheadBatch || a.running {
		return
	}

	a.running = true
	if a.began == "" {
		a.began = path.Name()
		a.after = path.Name()
		a.wrapped = false
	}

	s.c.Host.Go("statahead", func() {
		for gained, more := true, true; s.pay(a, gained, more); {
			gained, more = s.fetchAhead(c, a)
		}
	})
}

// stataheadLocked returns the statahead state of a directory. If too many directories are tracked,
// it replaces the least recently used one that is not being prefetched, or returns nil if there is
// none.
func (s *Cache) stataheadLocked(of dirKey, now time.Time) *statahead {
	var oldest *statahead
	for _, a := range s.stataheads {
		if a.dirKey == of {
			if !a.running && now.Sub(a.wanted) > stataheadIdle {
				a.credit, a.began = 0, ""
			}
			return a
		}
		if !a.running && (oldest == nil || a.wanted.Before(oldest.wanted)) {
			oldest = a
		}
	}

	if len(s.stataheads) < maxStataheads {
		oldest = &statahead{}
		s.stataheads = append(s.stataheads, oldest)
	}
	if oldest != nil {
		*oldest = statahead{dirKey: of}
	}
	return oldest
}

// pay updates a directory's prefetch credit with the results of the last fetchAhead call. It
// reports whether enough credit remains for another batch, and if so deducts it.
func (s *Cache) pay(a *statahead, gained, more bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !more {
		a.credit, a.began = 0, ""
	}
	if !gained {
		a.credit = -stataheadPenalty
	}

	a.running = a.credit >= stataheadBatch
	if a.running {
		a.credit -= stataheadBatch
	}
	return a.running
}

// fetchAhead fetches the statuses of the directory's next page of entries. gained reports whether
// the leader granted a lease on any of them, and more whether entries remain to be fetched. Errors
// are ignored.
func (s *Cache) fetchAhead(c *session.View, a *statahead) (gained, more bool) {
	ctx, cancel := s.c.WithDefaultTimeout(s.c.Context)
	defer cancel()

	list := &pb.ListStatus{Path: string(a.dir), StartAfter: a.after, Limit: stataheadBatch}
	page, err := s.c.Attempt(ctx, c.ReadCaller,
		&pb.Operation{Kind: &pb.Operation_ListStatus{ListStatus: list}}, session.Unary)
	if err != nil {
		return false, false
	}

	gained = s.sendBatch(ctx, c, s.requestUncached(c.ReadCaller, a.dir, page.Entries))
	a.after = page.NextToken
	if a.after == "" && !a.wrapped {
		a.after, a.wrapped = firstName, true
		// An empty page means only that prefetching began at the directory's last name. Count it as
		// a gain, so that it does not reduce the directory's credit.
		gained = gained || len(page.Entries) == 0
	}
	return gained, a.after != "" && (!a.wrapped || a.after < a.began)
}

// requestUncached starts a request for each entry that is not cached.
func (s *Cache) requestUncached(who *rpc.Caller, dir dfs.Path, entries []*pb.FileStatus) (requests []*request) {
	now := s.c.Host.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		if path := session.ListedPath(dir, e); s.streamID != 0 && s.lookupLocked(who, path, now) == nil {
			requests = append(requests, s.beginLocked(who, path, now))
		}
	}
	return requests
}

// sendBatch sends the GetStatus requests in one call and completes all of them. It reports whether
// the leader granted a lease on any status.
func (s *Cache) sendBatch(ctx context.Context, c *session.View, requests []*request) (leased bool) {
	batch := &pb.OperationBatch{Identity: c.ReadCaller.Identity, TimeoutNs: int64(s.c.Config.Timeout)}
	for _, q := range requests {
		get := q.message()
		get.Statahead = true
		batch.Operations = append(batch.Operations, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: get}})
	}

	var answer *pb.ResultBatch
	m, err := s.c.Leader()
	if err == nil && len(requests) > 0 {
		answer, _ = m.Stream.Call(ctx, batch)
	}

	for i, q := range requests {
		if results := answer.GetResults(); len(results) == len(requests) && results[i].Error == nil &&
			results[i].Status != nil {
			s.complete(q, rpc.StatusFromProto(results[i].Status), results[i])
			leased = leased || results[i].LeaseNs > 0
		} else {
			s.complete(q, nil, nil)
		}
	}
	return leased
}
