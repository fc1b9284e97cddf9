// Package metacache caches file statuses on a client without weakening linearizability.
//
// The leader grants a cache lease on a directory, which covers whatever the client learns about its
// entries: their statuses, and which names do not exist (directory.go). The client fills a
// directory from its lookups and listings (request.go), and by pages once it has missed several
// times (demand.go). The leader sends an invalidation over the client's callback stream before it
// completes a conflicting mutation (invalidate.go). The cache is usable only while pings on that
// stream keep the client's lease alive (stream.go). With the sync interval "auto", opens use
// it only during bulk work (bulk.go).
package metacache

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
)

const maxIdentities = 16 // for one directory

var probeAbsentHit = host.NewProbe("a cache hit for an absent name")

// Cache is the metadata cache of one client. It keeps separate statuses for each identity, and
// maintains these invariants:
//
//   - Entries are used only under a lease, which expires at the client before it does at the
//     leader.
//   - A response is cached only as far as no invalidation has arrived since its request was sent.
//   - An invalidation is acknowledged only after the affected entries are gone.
//
// mu is never held during an RPC or a wait.
type Cache struct {
	c       *session.Conn
	onLocks atomic.Pointer[func([]uint64)]

	mu           sync.Mutex
	started      bool
	streamID     uint64 // the ID of the callback stream, or 0 if there is none
	pingInterval time.Duration
	lease        lease
	round        int
	until        int        // pings pause once round, which counts ping intervals, exceeds this
	lastLookup   time.Time  // time of the last lookup
	silences     int        // consecutive streams closed because the leader was silent
	wanted       host.Event // set by the next lookup; non-nil only while pings are paused

	directories map[dfs.Path][]*directory     // one for each identity
	list        []*directory                  // the same directories, for random eviction
	bytes       int64                         // their estimated memory
	bulk        flow.RecentMap[uint64, *Span] // how long each bulk work goes on, by ID
	requests    []*request
	listeners   []*func(dfs.Path, Scope) // see OnInvalidate
}

// New returns an empty cache and installs it in c. Statuses are cached only with
// Config.MetadataCache, but every client needs a Cache, because lock callbacks arrive on its
// callback stream.
func New(c *session.Conn) *Cache {
	s := &Cache{c: c, pingInterval: firstRound, directories: map[dfs.Path][]*directory{}}
	s.bulk.Limit = maxBulkWork
	c.Cache = s
	return s
}

// OnLockCallback sets the function that receives the inodes named in the leader's lock callbacks.
func (s *Cache) OnLockCallback(f func(inodes []uint64)) { s.onLocks.Store(&f) }

// Stat implements session.Cache.
func (s *Cache) Stat(ctx context.Context, c *session.View, path dfs.Path, need session.Need) (*dfs.FileStatus, error) {
	cached, known := s.find(c, path, need)
	if !known && s.awaitPage(ctx, c, path) {
		cached, known = s.find(c, path, need)
	}

	switch {
	case !known:
		s.c.Counters.MetadataCacheMisses.Add(1)
		return s.ask(ctx, c, path, need == session.WithinInterval)
	case !cached.HasStatus():
		probeAbsentHit.Reached(s.c.Host)
		return nil, dfs.Errorf(dfs.NotFound, "stat", string(path), "no such file or directory")
	}
	return cached.StatusAt(path), nil
}

// Cached implements session.Cache.
func (s *Cache) Cached(c *session.View, path dfs.Path) *dfs.FileStatus {
	cached, _ := s.find(c, path, session.WithinInterval)
	return cached.StatusAt(path)
}

// find returns the cached status of path, which is zero if that does not exist, and whether the
// cache knows either.
func (s *Cache) find(c *session.View, path dfs.Path, need session.Need) (_ dfs.CompactStatus, known bool) {
	now := s.c.Host.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	s.noteLookupLocked(now)
	h := s.lookUpLocked(c.ReadCaller, path, now)
	strict := need == session.Current || (need == session.CurrentAbsence && h.entry == nil)
	if h.remaining <= 0 || need == session.AtLeader || (strict && !h.isCurrent(now)) {
		return dfs.CompactStatus{}, false
	}

	s.c.Counters.MetadataCacheHits.Add(1)
	if h.entry == nil {
		return dfs.CompactStatus{}, true
	}

	if d := h.parent; d != nil {
		const nearlyFull = 0.9
		d.noteHit(h.entry, float64(s.bytes) > nearlyFull*float64(s.c.Config.MetadataCacheBytes))
		s.renewIfDueLocked(c, d, d.age(now))
	}
	return h.entry.status, true
}

// hit is what the cache knows about a path. It is valid while Cache.mu is held.
type hit struct {
	remaining time.Duration // not positive for a miss
	entry     *entry        // nil if the path does not exist
	parent    *directory    // nil for the status of a directory
}

func (s *Cache) lookUpLocked(who *rpc.Caller, path dfs.Path, now time.Time) hit {
	if !s.leasedLocked(now) {
		return hit{}
	}
	if d := s.directoryLocked(who, path); d != nil && d.self.status.HasStatus() {
		return hit{remaining: d.self.end() - d.age(now), entry: &d.self}
	}

	d := s.directoryLocked(who, path.Parent())
	if d == nil {
		return hit{}
	}

	age := d.age(now)
	switch e, absent := d.find(path.Name()); {
	case e != nil && e.status.HasStatus() && isChild(d.path, path):
		return hit{max(e.end(), d.confirmedUntil(age)) - age, e, d}
	case absent && isChild(d.path, path) && isListedName(path):
		return hit{d.confirmedUntil(age) - age, nil, d}
	}
	return hit{}
}

// isChild reports whether path, whose Parent is dir, is absolute and has no doubled slash.
func isChild(dir, path dfs.Path) bool {
	return !dir.IsRoot() || (len(path) == 1+len(path.Name()) && path[0] == '/')
}

// isListedName reports whether path is valid, and its directory's listing would have it if it
// existed.
func isListedName(path dfs.Path) bool {
	clean, err := dfs.ParsePath(string(path))
	return err == nil && clean == path && !path.IsRoot() && path.Name() != snapshot.DirName
}

// Lease implements fuseclient.Client.Lease. The client keeps pinging the leader for the returned
// time. Otherwise it could not detect the loss of the leader, and so could not invalidate what the
// kernel has cached.
func (s *Cache) Lease(
	c *session.View, status *dfs.FileStatus, limit time.Duration,
) (dfs.CompactStatus, time.Duration) {
	now := s.c.Host.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	h := s.lookUpLocked(c.ReadCaller, status.Path, now)
	if h.remaining <= 0 || h.entry == nil || !h.entry.status.Matches(status) {
		return dfs.CompactStatus{}, 0
	}

	remaining := min(h.remaining, limit)
	s.pingUntilLocked(s.round + int(remaining/s.pingInterval) + 2)
	return h.entry.status, remaining
}

// directoryLocked returns what an identity knows about a directory, or nil.
func (s *Cache) directoryLocked(who *rpc.Caller, path dfs.Path) *directory {
	for _, d := range s.directories[path] {
		if d.who == who {
			return d
		}
	}
	return nil
}

// addDirectoryLocked returns the directory in which to cache the response to q, and adds it if
// necessary.
func (s *Cache) addDirectoryLocked(q *request, path dfs.Path) *directory {
	d := s.directoryLocked(q.who, path)
	if d != nil && d.age(s.c.Host.Now()) < maxAge {
		return d
	}

	if d != nil {
		s.dropLocked(d)
	} else if others := s.directories[path]; len(others) >= maxIdentities {
		s.dropLocked(others[0])
	}

	d = &directory{path: path, who: q.who, index: len(s.list), created: q.sent}
	d.forgetEntries()
	s.directories[path] = append(s.directories[path], d)
	s.list = append(s.list, d)
	s.bytes += int64(directoryBytes + d.bytes)
	return d
}

// changeLocked calls change, which may add or remove entries of d.
func (s *Cache) changeLocked(d *directory, change func(*directory)) {
	before := d.bytes
	change(d)
	s.bytes += int64(d.bytes - before)
}

// dropLocked removes a directory.
func (s *Cache) dropLocked(d *directory) {
	last := s.list[len(s.list)-1]
	s.list[d.index], last.index = last, d.index
	s.list[len(s.list)-1] = nil
	s.list = s.list[:len(s.list)-1]
	s.bytes -= int64(directoryBytes + d.bytes)

	left := slices.DeleteFunc(s.directories[d.path], func(other *directory) bool { return other == d })
	s.directories[d.path] = left
	if len(left) == 0 {
		delete(s.directories, d.path)
	}
}

// evictLocked shrinks the cache to its limit. Eviction is random, because LRU performs worst for
// repeated scans.
func (s *Cache) evictLocked() {
	for random := s.c.Host.Rand(); s.bytes > s.c.Config.MetadataCacheBytes; {
		d := s.list[random.IntN(len(s.list))]
		if len(d.parts) == 1 {
			s.dropLocked(d)
		} else {
			s.changeLocked(d, func(d *directory) { d.evictPart(random.IntN(len(d.parts))) })
		}
	}
}
