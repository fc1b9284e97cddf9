package metacache

import (
	"context"
	"time"
	"unicode/utf8"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// A client cannot know whether a lookup is the only one in its directory or the first of millions.
// So, as in the ski rental problem, it fetches a page once its misses have cost about as much. The
// first page comes sooner, because most directories have no other. A page that has answered a
// lookup pays for the next. A client that reads a thousand of a million files thus fetches 5% of
// the entries, and one that reads all of them asks the leader about 0.3%.
const (
	pageCost    = 32 // in lookups
	firstCredit = pageCost - 4
	maxCredit   = 4 * pageCost
	// pageTimeout limits how long a page can delay the lookups that wait for it.
	pageTimeout = time.Second

	// A client asks the leader to list a directory in the under store again if it has used this
	// many entries for each page of that since the last listing.
	usesPerPage = 4
)

// pageEntries is the number of entries in a page.
var pageEntries = host.NewLimit("metacache.pageEntries", 1000, 1)

// demand is how much a client uses a directory.
type demand struct {
	credit  int        // in lookups
	useless bool       // no page has answered a lookup since the last one was fetched
	fetched host.Event // not nil while a page is being fetched

	round       uint8         // counts the listings of the under store; see entry.round
	used        int           // entries, in this round
	nextRenewal time.Duration // the earliest age at which to renew the listing
}

// noteHit counts the use of an entry. full says that the cache has no space for further pages.
func (d *directory) noteHit(e *entry, full bool) {
	if e.unused && !full {
		d.credit = min(d.credit+pageCost, maxCredit)
	}
	if e.unused {
		e.unused, d.useless = false, false
	}

	if e.round != d.round {
		e.round = d.round
		d.used++
	}
}

// isInDemand reports whether a listing of the under store costs less than a lookup of each entry in
// use.
func (d *directory) isInDemand() bool { return d.used >= usesPerPage*len(d.parts) }

// confirmedUntil returns the age until which the listing confirms the entries. Unless the directory
// is in demand, that ends early, so that a lookup makes the leader refresh just that entry.
func (d *directory) confirmedUntil(age time.Duration) time.Duration {
	if age >= d.refreshTime && d.isInDemand() {
		return d.listingEnd
	}
	return d.refreshTime
}

// extendListing applies the times of a lease.
func (d *directory) extendListing(sent time.Time, lease *pb.CacheLease) {
	d.onlyInBulk = lease.OnlyInBulk
	refreshTime := d.endOf(sent, lease.RefreshNs)
	if lease.RefreshNs > 0 && refreshTime > d.refreshTime {
		if sent.Sub(d.created) >= d.refreshTime {
			d.round++
			d.used = 0
		}
		d.refreshTime = refreshTime
	}
	d.listingEnd = max(d.listingEnd, d.endOf(sent, lease.ListingNs))
}

// renewIfDueLocked lists d in the background, if the leader wants to hear about it. The first
// request makes the leader list the under store, and a later one brings the new lease.
func (s *Cache) renewIfDueLocked(c *session.View, d *directory, age time.Duration) {
	if age < max(d.refreshTime, d.nextRenewal) || age >= d.listingEnd || !d.isInDemand() {
		return
	}

	d.nextRenewal = age + max((d.listingEnd-age)/3, s.pingInterval)
	s.c.Host.Go("renew-directory", func() {
		s.fetchPage(s.c.Context, c, &pb.ListStatus{Path: string(d.path), Limit: 1})
	})
}

// missed counts a lookup that a page would have answered, and fetches one if it is paid for.
func (s *Cache) missed(ctx context.Context, c *session.View, path dfs.Path) {
	s.mu.Lock()
	d := s.directoryLocked(c.ReadCaller, path.Parent())
	list := d.nextPage(path.Name(), pageEntries.On(s.c.Host))
	if list == nil {
		s.mu.Unlock()
		return
	}

	fetched := s.c.Host.NewEvent()
	d.fetched = fetched
	s.mu.Unlock()

	s.fetchPage(ctx, c, list)
	s.mu.Lock()
	d.fetched = nil
	s.mu.Unlock()
	fetched.Set()
}

// awaitPage waits for a page that is being fetched from the directory of path, and reports whether
// there was one. Concurrent readers would otherwise miss many times meanwhile.
func (s *Cache) awaitPage(ctx context.Context, c *session.View, path dfs.Path) bool {
	var fetched host.Event
	s.mu.Lock()
	if d := s.directoryLocked(c.ReadCaller, path.Parent()); d != nil {
		fetched = d.fetched
	}
	s.mu.Unlock()
	return fetched != nil && fetched.Wait(ctx) == nil
}

// nextPage counts a miss of name in d, which may be nil. It returns the page to fetch, or nil.
func (d *directory) nextPage(name string, entries int) *pb.ListStatus {
	if d == nil {
		return nil
	}

	d.credit = min(d.credit+1, maxCredit)
	if d.credit < pageCost || d.fetched != nil {
		return nil
	}

	// Pages that follow each other leave no small gaps, and the leader has encoded them for other
	// clients. But a client may be reading only a range in the middle.
	after := d.parts[d.partIndex(name)].after
	if _, last := utf8.DecodeLastRuneInString(name); d.useless {
		after = max(after, name[:len(name)-last])
	}

	d.credit -= pageCost
	d.useless = true
	return &pb.ListStatus{Path: string(d.path), StartAfter: after, Limit: int32(entries)}
}

// fetchPage makes one attempt to cache a page.
func (s *Cache) fetchPage(ctx context.Context, c *session.View, list *pb.ListStatus) {
	ctx, cancel := s.c.Host.WithTimeout(ctx, pageTimeout)
	defer cancel()

	list.Bulk = true // No program sees this listing.
	_, _, _ = s.listWith(c, list, func(op *pb.Operation) (*pb.Result, error) {
		return s.c.Attempt(ctx, c.ReadCaller, op, session.Unary)
	})
}
