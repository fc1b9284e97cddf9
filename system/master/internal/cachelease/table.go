// Package cachelease tracks which clients cache which metadata, and invalidates their caches before
// a change becomes visible. The design combines AFS callbacks with leases (Gray and Cheriton,
// 1989), so a dead client delays a change by at most one lease. The package never reads the
// namespace and logs nothing. Package namespace reports changes to it, and package coherence serves
// the callback streams.
//
// A lease on a status covers every dentry in its path, because only those determine what the path
// resolves to and who may access it.
//
// # Invariants
//
//   - A client uses its cache only while its stream's lease is valid, and that lease expires on the
//     client before it does here.
//   - Leases are granted under the state machine's lock, so a change either precedes the read or
//     invalidates it.
//   - No reply reveals a change until every client that cached the old state has acknowledged the
//     invalidation or lost its stream's lease.
//   - Invalidations are sent before the pong that renews a lease, so a client whose lease has
//     expired need not be waited for.
package cachelease

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
)

// Limits on the table. A grant takes about 200 bytes.
const (
	maxPerStream = 250_000 // per stream; fewer than a client's cache holds
	// After a stream has been refused this many leases for lack of space, the client's whole cache
	// is invalidated to make space.
	maxRefused = 4 * maxPerStream
	maxGrants  = 1_000_000 // for all streams together
	maxBacklog = 1024      // unsent invalidations; beyond this, the client's whole cache is invalidated
)

// Dentry identifies a directory entry. The zero value is the root.
type Dentry struct {
	Parent dfs.InodeID
	Name   string
}

// Change is a dentry that an operation has changed.
type Change struct {
	Dentry
	// Count is set if only a directory's link count has changed. Such a change does not affect the
	// directory's descendants.
	Count bool
	// Times, together with Count, means that only the directory's timestamps have changed. Such a
	// change invalidates only the leases that GrantTimes has extended to cover timestamps, and
	// reads below the directory do not wait for the invalidation.
	Times bool
	// Dir means that the dentry is now a directory, so changes below it must wait for this
	// invalidation too.
	Dir bool
	// Ancestor marks an unchanged ancestor of a changed dentry. Callers need to pass ancestors only
	// while Table.InvalidatingTrees returns true.
	Ancestor bool
}

// Table holds the cache leases of one leadership epoch. Its lock may be acquired while the state
// machine's lock is held, and nothing blocks while holding the table's lock.
type Table struct {
	h     host.Host
	lease time.Duration
	busy  atomic.Int64 // the number of grants and filters
	waits atomic.Int64 // the number of pending invalidations
	trees atomic.Int64 // the number of directories in pending invalidations
	count *Counters

	mu      sync.Mutex
	ended   bool
	opened  int64 // the number of streams opened so far
	streams map[uint64]*Stream
	// sessions lists each session's streams. The current stream is last; older ones stay until
	// their leases expire.
	sessions map[dfs.SessionID][]*Stream
	held     map[Dentry]*grant // the head of each dentry's list of grants
	grants   int
	filters  map[uint64]*filter
	filtered map[dfs.InodeID][]*filter  // filters by directory
	pending  []*invalidation            // oldest first
	blocked  map[Dentry][]*invalidation // pending invalidations by dentry

	grantsByUser, filtersByUser overload.Counts
}

// Counters counts invalidated leases, replies that waited for an acknowledgment, and streams that
// failed to acknowledge within their lease. It outlives leadership epochs.
type Counters struct{ Invalidations, Waits, Expired atomic.Int64 }

// grant is one stream's lease on one dentry.
type grant struct {
	stream     *Stream
	dentry     Dentry
	path       string // the path in the client's last request
	tree       bool   // the dentry is a directory, so invalidating the grant also invalidates its descendants
	shown      bool   // the client caches the status of this dentry itself, not only those of its descendants
	timed      bool   // the lease covers the directory's times
	next, prev *grant
}

// invalidation tracks a CallbackResponse that invalidates cached entries. It is pending until the
// client acknowledges the response or the stream's lease expires.
type invalidation struct {
	number   uint64
	dentries []Dentry
	trees    map[Dentry]bool // the dentries that are directories
	all      bool            // the response invalidates the client's whole cache
	settled  host.Event
	lost     bool // the epoch ended before the acknowledgment; written before settled is set
}

// New returns an empty table. lease is the duration of a stream's lease.
func New(h host.Host, lease time.Duration, count *Counters) *Table {
	return &Table{
		h: h, lease: lease, count: count, streams: map[uint64]*Stream{}, sessions: map[dfs.SessionID][]*Stream{},
		held: map[Dentry]*grant{}, blocked: map[Dentry][]*invalidation{}, filters: map[uint64]*filter{},
		filtered: map[dfs.InodeID][]*filter{}, grantsByUser: overload.Counts{}, filtersByUser: overload.Counts{},
	}
}

// Busy reports whether Invalidate has anything to do. It takes no lock.
func (t *Table) Busy() bool { return t.busy.Load() != 0 || t.waits.Load() != 0 }

// Invalidating reports whether replies may have to wait for invalidations. It takes no lock.
func (t *Table) Invalidating() bool { return t.waits.Load() != 0 }

// InvalidatingTrees reports whether Invalidate needs the ancestors of the changed dentries.
func (t *Table) InvalidatingTrees() bool { return t.trees.Load() != 0 }

// Crowded reports whether the table is too full for prefetched statuses.
func (t *Table) Crowded() bool { return t.busy.Load() > maxGrants/2 }

// Len returns the number of grants and streams.
func (t *Table) Len() (grants, streamCount int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.grants, len(t.streams)
}

// Grant grants a stream cache leases on all dentries from the root to p, which the caller passes in
// way, and reports whether it did. dir is true if p is a directory. The caller must have held the
// state machine's lock since it read the status of p.
func (t *Table) Grant(streamID uint64, p dfs.Path, dentries []Dentry, dir bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	w := t.streams[streamID]
	if w == nil || w.closed || w.flush != 0 {
		return false
	}

	// When the table is full, refuse new grants for a while before invalidating the client's whole
	// cache. Otherwise a working set just above the limit would be flushed constantly.
	full := len(w.held)+len(dentries) > maxPerStream ||
		!w.mayAddLocked(len(dentries), t.grantsByUser, t.grants, maxGrants)
	if full && slices.ContainsFunc(dentries, func(at Dentry) bool { return w.held[at] == nil }) {
		w.refused++
		if w.refused >= maxRefused {
			w.flushLocked()
		}
		return false
	}

	end := 1 // p[:end] is the path of the current dentry
	for i, place := range dentries {
		if i > 0 {
			if i > 1 {
				end++
			}
			for end < len(p) && p[end] != '/' {
				end++
			}
		}

		known := w.held[place]
		if known == nil {
			known = &grant{stream: w, dentry: place}
			t.addLocked(known)
		}

		known.path, known.tree = string(p[:end]), dir || i < len(dentries)-1
		known.shown = known.shown || i == len(dentries)-1
	}
	return true
}

// GrantTimes extends a lease that was just granted on a directory to cover its times.
func (t *Table) GrantTimes(streamID uint64, at Dentry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.streams[streamID]; w != nil && w.held[at] != nil {
		w.held[at].timed = true
	}
}

// addLocked links p into the table.
func (t *Table) addLocked(p *grant) {
	p.next = t.held[p.dentry]
	if p.next != nil {
		p.next.prev = p
	}
	t.held[p.dentry] = p
	p.stream.held[p.dentry] = p
	t.grants++
	t.grantsByUser.Add(p.stream.user, 1)
	t.busy.Add(1)
}

// dropLocked unlinks p from the table.
func (t *Table) dropLocked(p *grant) {
	switch {
	case p.prev != nil:
		p.prev.next = p.next
	case p.next == nil:
		delete(t.held, p.dentry)
	default:
		t.held[p.dentry] = p.next
	}

	if p.next != nil {
		p.next.prev = p.prev
	}

	delete(p.stream.held, p.dentry)
	t.grants--
	t.grantsByUser.Add(p.stream.user, -1)
	t.busy.Add(-1)
}

// Invalidate starts the invalidations for the changes of one operation. Call it while applying the
// changes, before they can be read.
//
// Reading any one of the changed dentries reveals that the whole operation happened, so a read of
// any of them waits for all of the operation's invalidations. Such a read also waits for the
// pending invalidations of earlier changes to those dentries, as when a file is written and then
// renamed.
func (t *Table) Invalidate(changes []Change) {
	if len(changes) == 0 {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if t.ended {
		return
	}

	for _, c := range changes {
		if c.Ancestor { // Changes below a directory wait for the directory's own invalidation.
			for _, r := range t.blocked[c.Dentry] {
				if r.trees[c.Dentry] {
					t.blockLocked(r, changes)
				}
			}
			continue
		}

		for p := t.held[c.Dentry]; p != nil; {
			next := p.next
			if !c.Times || p.timed {
				if r := t.revokeLocked(p, c.Count); r != nil {
					t.blockLocked(r, changes)
				}
			}
			p = next
		}

		if c.Times {
			continue
		}

		t.invalidateFiltersLocked(c.Dentry)
		if len(t.pending) == 0 {
			continue
		}

		for _, at := range [...]Dentry{c.Dentry, filterDentry(c.Parent)} {
			for _, r := range t.blocked[at] {
				t.blockLocked(r, changes)
			}
		}
	}
}

// revokeLocked invalidates a grant. If count is true, only a directory's link count or times have
// changed, so the client keeps the entries below the directory. It returns the invalidation to wait
// for, or nil.
func (t *Table) revokeLocked(p *grant, count bool) *invalidation {
	switch {
	case !count:
		t.dropLocked(p)
	case !p.shown:
		return nil
	}
	p.shown, p.timed = false, false
	t.count.Invalidations.Add(1)
	return p.stream.invalidateLocked(p.path, p.tree && !count)
}

// blockLocked makes replies that reveal any of the changed dentries wait for the invalidation r.
func (t *Table) blockLocked(r *invalidation, changes []Change) {
	for _, c := range changes {
		if !c.Ancestor && !c.Times && !t.blocksLocked(r, c.Dentry) {
			t.blocked[c.Dentry] = append(t.blocked[c.Dentry], r)
			r.dentries = append(r.dentries, c.Dentry)
		}

		if c.Dir && !r.trees[c.Dentry] {
			if r.trees == nil {
				r.trees = map[Dentry]bool{}
			}
			r.trees[c.Dentry] = true
			t.trees.Add(1)
		}
	}
}

// blocksLocked reports whether replies that reveal a dentry must wait for the invalidation r. Both
// r.dentries and t.blocked record this, so it searches the shorter list.
func (t *Table) blocksLocked(r *invalidation, at Dentry) bool {
	if len(r.dentries) < len(t.blocked[at]) {
		return slices.Contains(r.dentries, at)
	}
	return slices.Contains(t.blocked[at], r)
}

// InvalidateAll invalidates every client's whole cache.
func (t *Table) InvalidateAll() {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.ended {
		return
	}

	for _, w := range t.inOrderLocked() {
		w.flushLocked()
		if w.leases > 0 {
			w.invalidationLocked().all = true
		}
	}
}

// inOrderLocked returns the streams in the order in which they were opened, to keep simulations
// deterministic.
func (t *Table) inOrderLocked() []*Stream {
	all := make([]*Stream, 0, len(t.streams))
	for _, w := range t.streams {
		all = append(all, w)
	}
	slices.SortFunc(all, func(a, b *Stream) int { return cmp.Compare(a.opened, b.opened) })
	return all
}

// completeLocked completes an invalidation and wakes its waiters.
func (t *Table) completeLocked(r *invalidation) {
	for _, at := range r.dentries {
		left := slices.DeleteFunc(t.blocked[at], func(o *invalidation) bool { return o == r })
		t.blocked[at] = left
		if len(left) == 0 {
			delete(t.blocked, at)
		}
	}

	t.pending = slices.DeleteFunc(t.pending, func(o *invalidation) bool { return o == r })
	t.waits.Add(-1)
	t.trees.Add(-int64(len(r.trees)))
	r.settled.Set()
}

// Invalidations is a set of pending invalidations that a reply must wait for.
type Invalidations struct {
	pending []*invalidation
	ended   bool
}

// Wait blocks until all invalidations are complete, which takes at most one lease, or until ctx
// ends. It returns NotLeader if the epoch has ended.
func (r Invalidations) Wait(ctx context.Context) error {
	for _, one := range r.pending {
		if err := one.settled.Wait(ctx); err != nil {
			return err
		}
		r.ended = r.ended || one.lost
	}
	if r.ended {
		return errEnded
	}
	return nil
}

var errEnded = dfs.Errorf(dfs.NotLeader, "callback", "", "this master is no longer the leader: retry at the leader")

// At returns the pending invalidations of the given dentries. If the argument below is not 0, it is
// the ID of a directory, and At also returns the pending invalidations of all entries in that
// directory.
func (t *Table) At(dentries []Dentry, below dfs.InodeID) Invalidations {
	return t.find(func(r *invalidation) bool {
		return r.all || slices.ContainsFunc(dentries, func(at Dentry) bool { return t.blocksLocked(r, at) }) ||
			(below != 0 && slices.ContainsFunc(r.dentries, func(at Dentry) bool { return at.Parent == below }))
	})
}

// All returns all pending invalidations.
func (t *Table) All() Invalidations { return t.find(func(*invalidation) bool { return true }) }

// find returns the pending invalidations that wanted selects.
func (t *Table) find(wanted func(*invalidation) bool) (found Invalidations) {
	t.mu.Lock()
	defer t.mu.Unlock()

	found.ended = t.ended
	for _, r := range t.pending {
		if wanted(r) {
			found.pending = append(found.pending, r)
		}
	}

	if len(found.pending) > 0 {
		t.count.Waits.Add(1)
	}
	return found
}

// End closes all streams at the end of the epoch. Replies that wait for invalidations fail with
// NotLeader.
func (t *Table) End() {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.ended {
		return
	}

	t.ended = true
	t.waits.Add(1) // This is never decremented, so that later replies check the table and fail too.

	for _, r := range t.pending {
		r.lost = true
		r.settled.Set()
	}

	t.pending, t.blocked = nil, map[Dentry][]*invalidation{}
	for _, w := range t.inOrderLocked() {
		w.pending = nil
		w.closed = true
		w.wakeLocked()
	}
}
