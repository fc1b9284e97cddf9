// Package metacache caches file statuses on a client without weakening linearizability.
//
// The leader grants a cache lease with each status, and sends an invalidation over the client's
// callback stream before it completes a conflicting mutation. Entries are usable only while pings
// on that stream keep the client's lease alive (stream.go). The package also caches which names do
// not exist (negative.go), and prefetches the statuses of a directory (statahead.go).
package metacache

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Limits of the cache. Eviction is random, because LRU performs worst for repeated scans.
const (
	maxEntries    = 1 << 18
	maxIdentities = 4 // identities per path
)

// Cache is the metadata cache of one client. It keeps a separate status for each identity, and
// maintains these invariants:
//
//   - Entries are used only under a lease, which expires at the client before it does at the
//     leader.
//   - A response is cached only if no invalidation has arrived since its request was sent.
//     Responses and invalidations use different streams, so an invalidation can overtake the
//     response.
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
	entries      map[dfs.Path]*entry
	directories  map[dfs.Path]*directory // the parents of the entries
	list         []*entry                // the same entries, for random eviction
	requests     []*request
	stataheads   []*statahead
	negativeDirs []*negativeDir          // most recently used last
	listeners    []*func(dfs.Path, bool) // see OnInvalidate
}

// entry holds the cached statuses of one path.
type entry struct {
	path     dfs.Path
	index    int // index in Cache.list
	parent   *directory
	statuses []cachedStatus
}

// directory is what the cached entries of one directory have in common.
type directory struct {
	entries int
	// fresh is the time for which the leader's last listing of the under store confirms the
	// entries. The leader has invalidated those that the listing did not confirm.
	fresh Span
}

// cachedStatus is a status as seen by one identity.
type cachedStatus struct {
	who    *rpc.Caller
	status *dfs.FileStatus
	lease  Span
	fresh  Span // the first part of the lease, during which the status needs no sync with an under store
}

// remaining returns how much longer v may be used. parent is the directory of its entry.
func (v *cachedStatus) remaining(parent *directory, now time.Time) time.Duration {
	return min(v.lease.remaining(now), max(v.fresh.remaining(now), parent.fresh.remaining(now)))
}

// remaining returns the time from now until the end of s, or 0 if s does not hold.
func (s Span) remaining(now time.Time) time.Duration {
	if !s.Holds(now) {
		return 0
	}
	return s.Length - now.Sub(s.From)
}

// request is a GetStatus in flight.
type request struct {
	who         *rpc.Caller
	path        dfs.Path
	streamID    uint64
	sent        time.Time
	leased      bool // the client had a valid lease when the request was sent
	invalidated bool // invalidated while in flight
	// The path had an expired or otherwise unusable entry, so this miss does not trigger statahead.
	wasCached bool

	negativeDir *negativeDir // set if the request also asks for the directory's name filter
	filter      *filter
}

// New returns an empty cache and installs it in c. Statuses are cached only with
// Config.MetadataCache, but every client needs a Cache, because lock callbacks arrive on its
// callback stream.
func New(c *session.Conn) *Cache {
	s := &Cache{c: c, pingInterval: firstRound, entries: map[dfs.Path]*entry{}, directories: map[dfs.Path]*directory{}}
	c.Cache = s
	return s
}

// OnLockCallback sets the function that receives the inodes named in the leader's lock callbacks.
func (s *Cache) OnLockCallback(f func(inodes []uint64)) { s.onLocks.Store(&f) }

// Stat returns the status of path from the cache, or else from the master.
func (s *Cache) Stat(ctx context.Context, c *session.View, path dfs.Path) (*dfs.FileStatus, error) {
	cached, a := s.find(c.ReadCaller, path)
	if a == nil {
		s.c.Counters.MetadataCacheHits.Add(1)
		if cached == nil {
			return nil, dfs.Errorf(dfs.NotFound, "stat", string(path), "no such file or directory")
		}
		return cached, nil
	}

	s.c.Counters.MetadataCacheMisses.Add(1)
	result, err := c.Read(ctx, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: a.message()}}, session.Batched)
	var status *dfs.FileStatus
	if err == nil {
		status, err = session.StatusOf(result, "stat", path)
	}

	s.complete(a, status, result)
	s.updateNegative(a, !dfs.IsKind(err, dfs.NotFound), result)
	if status != nil && result.LeaseNs > 0 && !a.wasCached {
		s.missed(c, path, a.sent)
	}
	return status, dfs.Wrap(err, "stat", string(path))
}

// find returns a copy of the cached status, or else a request that the caller must send and then
// pass to complete. Both results are nil if path is known not to exist.
func (s *Cache) find(who *rpc.Caller, path dfs.Path) (*dfs.FileStatus, *request) {
	now := s.c.Host.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	// Renewing the lease with a ping costs the leader about as much as serving a lookup. So renew
	// it only if the client makes more than one lookup per lease period.
	rounds := 0
	if len(s.listeners) > 0 {
		// Always renew for a FUSE mount. Its lookups are rare only because the kernel caches
		// entries under this lease.
		rounds = idleRounds
	} else if now.Sub(s.lastLookup) < roundsInLease*s.pingInterval {
		rounds = roundsInLease
	}

	s.lastLookup = now
	s.useLocked(rounds)
	if v := s.lookupLocked(who, path, now); v != nil {
		return cloneStatus(v.status), nil
	}
	if s.absentLocked(who, path, now) {
		return nil, nil
	}

	a := s.beginLocked(who, path, now)
	s.wantFilterLocked(a)
	return nil, a
}

// beginLocked registers a request. The caller must call complete.
func (s *Cache) beginLocked(who *rpc.Caller, path dfs.Path, now time.Time) *request {
	a := &request{
		who: who, path: path, streamID: s.streamID, sent: now, leased: s.leasedLocked(now),
		wasCached: s.entries[path] != nil,
	}
	s.requests = append(s.requests, a)
	return a
}

func (a *request) message() *pb.GetStatus {
	get := &pb.GetStatus{Path: string(a.path), StreamId: a.streamID, Leased: a.leased, TrustListing: true}
	if a.filter != nil {
		get.Filter = a.filter.id
	}
	return get
}

// leasedLocked reports whether the client's lease is valid. While it is, no new leader serves
// requests.
func (s *Cache) leasedLocked(now time.Time) bool {
	return s.round-s.lease.round < roundsInLease && s.lease.Holds(now)
}

// lookupLocked returns the usable cached status, or nil.
func (s *Cache) lookupLocked(who *rpc.Caller, path dfs.Path, now time.Time) *cachedStatus {
	if k := s.entries[path]; k != nil && s.leasedLocked(now) {
		for i := range k.statuses {
			if v := &k.statuses[i]; v.who == who && v.remaining(k.parent, now) > 0 {
				return v
			}
		}
	}
	return nil
}

// LeaseRemaining implements fuseclient.Client.LeaseRemaining. The result never exceeds the time for
// which the client will keep pinging the leader. Once the pings stop, the client cannot detect the
// loss of the leader, and so cannot invalidate what the kernel has cached.
func (s *Cache) LeaseRemaining(c *session.View, path dfs.Path, status *dfs.FileStatus) time.Duration {
	now := s.c.Host.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.lookupLocked(c.ReadCaller, path, now)
	if v == nil || !sameAttributes(v.status, status) {
		return 0
	}
	s.useLocked(idleRounds)
	return min(v.remaining(s.entries[path].parent, now), (idleRounds-1)*s.pingInterval)
}

func sameAttributes(a, b *dfs.FileStatus) bool {
	return a.File() == b.File() && a.Length == b.Length && a.ModTime.Equal(b.ModTime) &&
		a.ChangeTime.Equal(b.ChangeTime) &&
		a.SamePermissions(b) && a.Links == b.Links
}

// OnInvalidate implements fuseclient.Client.OnInvalidate.
func (s *Cache) OnInvalidate(listener func(path dfs.Path, below bool)) (stop func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listeners = append(s.listeners, &listener)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.listeners = slices.DeleteFunc(s.listeners, func(h *func(dfs.Path, bool)) bool { return h == &listener })
	}
}

// notifyLocked calls the listeners, even for paths that are not cached here.
func (s *Cache) notifyLocked(path dfs.Path, below bool) {
	for _, listener := range s.listeners {
		(*listener)(path, below)
	}
}

// cloneStatus copies s and its Xattr map, but not the attribute values.
func cloneStatus(s *dfs.FileStatus) *dfs.FileStatus {
	own := *s
	own.Xattr = maps.Clone(s.Xattr)
	return &own
}

// useLocked keeps the lease renewed for the given number of further ping intervals, and starts the
// callback stream on first use.
func (s *Cache) useLocked(rounds int) {
	s.until = min(max(s.until, s.round)+rounds, s.round+idleRounds)
	if s.wanted != nil && rounds > 0 {
		s.wanted.Set()
		s.wanted = nil
	}
	if !s.started {
		s.started = true
		s.c.Host.Go("callback-stream", s.run)
	}
}

// EnsureStream starts the callback stream, for a client that needs lock callbacks.
func (s *Cache) EnsureStream() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.useLocked(idleRounds)
}

// complete ends a request. It caches status if the leader granted a lease on it and the path was
// not invalidated while the request was in flight. The lease is counted from when the request was
// sent.
func (s *Cache) complete(a *request, status *dfs.FileStatus, result *pb.Result) {
	s.mu.Lock()
	defer s.mu.Unlock()

	i := slices.Index(s.requests, a)
	last := len(s.requests) - 1
	s.requests[i], s.requests[last] = s.requests[last], nil
	s.requests = s.requests[:last]
	if status == nil || result.LeaseNs <= 0 || a.invalidated || a.streamID != s.streamID {
		return
	}

	v := cachedStatus{
		who: a.who, status: cloneStatus(status),
		lease: Span{a.sent, time.Duration(result.LeaseNs)},
		fresh: Span{a.sent, time.Duration(cmp.Or(result.FreshNs, result.LeaseNs))},
	}

	k := s.entries[a.path]
	if k == nil {
		k = s.addLocked(a.path)
	}

	if siblings := time.Duration(result.SiblingsFreshNs); siblings > k.parent.fresh.remaining(a.sent) {
		k.parent.fresh = Span{a.sent, siblings}
	}

	k.statuses = slices.DeleteFunc(k.statuses, func(o cachedStatus) bool { return o.who == a.who })
	if len(k.statuses) >= maxIdentities {
		k.statuses = k.statuses[1:]
	}
	k.statuses = append(k.statuses, v)
}

// Mutated updates the cached times of the directories whose entries this client has just changed.
// The leader sends no invalidation for the times of a busy directory, and a client must see its own
// changes at once.
func (s *Cache) Mutated(mutation *pb.Operation, result *pb.Result) {
	if !s.c.Config.MetadataCache || len(result.GetDirectoryTimes()) == 0 {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for _, path := range [...]string{
		mutation.GetCreateFile().GetPath(), mutation.GetMakeDirectory().GetPath(), mutation.GetRemove().GetPath(),
		mutation.GetRename().GetSource(), mutation.GetRename().GetTarget(),
	} {
		if !strings.HasPrefix(path, "/") {
			continue
		}

		dir := dfs.Path(path).Parent()
		for _, a := range s.requests {
			a.invalidated = a.invalidated || a.path == dir
		}

		k := s.entries[dir]
		for i := 0; k != nil && i < len(k.statuses); i++ {
			status := cloneStatus(k.statuses[i].status)
			for _, d := range result.DirectoryTimes {
				if at := time.Unix(0, d.Time).UTC(); d.Inode == uint64(status.ID) && at.After(status.ChangeTime) {
					status.ModTime, status.ChangeTime = at, at
				}
			}
			k.statuses[i].status = status
		}
	}
}

// addLocked adds an entry without statuses, and evicts another if the cache is full.
func (s *Cache) addLocked(path dfs.Path) *entry {
	if len(s.list) >= maxEntries {
		s.dropLocked(s.list[s.c.Host.Rand().IntN(len(s.list))])
	}

	parent := s.directories[path.Parent()]
	if parent == nil {
		parent = new(directory)
		s.directories[path.Parent()] = parent
	}
	parent.entries++

	k := &entry{path: path, index: len(s.list), parent: parent}
	s.entries[path] = k
	s.list = append(s.list, k)
	return k
}

// dropLocked removes an entry.
func (s *Cache) dropLocked(k *entry) {
	last := s.list[len(s.list)-1]
	s.list[k.index], last.index = last, k.index
	s.list[len(s.list)-1] = nil
	s.list = s.list[:len(s.list)-1]
	delete(s.entries, k.path)

	k.parent.entries--
	if k.parent.entries == 0 {
		delete(s.directories, k.path.Parent())
	}
}

// apply applies a message from the callback stream. It handles invalidations before the response to
// a ping, so that the renewed lease never covers a stale entry.
func (s *Cache) apply(w *callbackStream, r *pb.CallbackResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if r.StreamId != 0 {
		s.streamID = r.StreamId
		s.pingInterval = time.Duration(float64(r.LeaseNs) * LeaseFraction / roundsInLease)
	}

	for _, path := range r.Paths {
		s.notifyLocked(dfs.Path(path), false)
		if k := s.entries[dfs.Path(path)]; k != nil {
			s.dropLocked(k)
		}
		for _, a := range s.requests {
			a.invalidated = a.invalidated || a.path == dfs.Path(path)
		}
	}

	for _, tree := range r.Trees {
		s.forgetLocked(dfs.Path(tree))
	}

	if len(r.Filters) > 0 {
		s.dropFiltersLocked(func(a *negativeDir) bool { return slices.Contains(r.Filters, a.filter.id) })
	}
	if r.Pong != 0 && r.Pong == w.ping {
		w.answered, s.silences = true, 0
		s.lease = lease{Span{w.sent, s.pingInterval * roundsInLease}, w.inRound}
	}
}

// forgetLocked invalidates all entries at or below tree. It scans the whole cache, which is
// acceptable because such invalidations are rare.
func (s *Cache) forgetLocked(tree dfs.Path) {
	s.notifyLocked(tree, true)
	s.dropFiltersLocked(func(a *negativeDir) bool { return tree.Contains(a.dir) })
	for i := len(s.list) - 1; i >= 0; i-- { // Go backwards, because dropLocked moves the last entry.
		if k := s.list[i]; tree.Contains(k.path) {
			s.dropLocked(k)
		}
	}
	for _, a := range s.requests {
		a.invalidated = a.invalidated || tree.Contains(a.path)
	}
}

// forgetAll invalidates everything, including requests in flight, after the callback stream has
// ended.
func (s *Cache) forgetAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.streamID = 0
	s.lease = lease{}
	s.wanted = nil
	s.forgetLocked(dfs.Root)
}

// roundLength returns the ping interval, which depends on the leader's lease duration.
func (s *Cache) roundLength() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pingInterval
}

// Following returns the statuses of up to limit-1 files in the same directory as path that were
// added to the cache right after path. These are likely to be read next.
func (s *Cache) Following(path dfs.Path, limit int) (files []*dfs.FileStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()

	k := s.entries[path]
	if k == nil {
		return nil
	}

	for _, next := range s.list[k.index+1 : min(k.index+limit, len(s.list))] {
		if next.parent == k.parent {
			files = append(files, next.statuses[len(next.statuses)-1].status)
		}
	}
	return files
}
