// Package cachelease tracks which clients cache which directories, and invalidates their caches
// before a change becomes visible. The design combines AFS callbacks with leases (Gray and
// Cheriton, 1989), so a dead client delays a change by at most one lease. The package never reads
// the namespace and logs nothing. Package namespace reports changes to it, and package coherence
// serves the callback streams.
//
// A client holds one cache lease per directory, however many of its entries it caches. The lease
// also covers the directory's path, which determines what that resolves to and who may access it.
// A change invalidates only its own entry, unless the directory is busy (busy.go).
//
// # Invariants
//
//   - A client uses its cache only while its stream's lease is valid, and that lease expires on the
//     client before it does here.
//   - Leases are granted under the state machine's lock, so a change either precedes the read or
//     invalidates it.
//   - No reply reveals a change until every client that cached the old state has acknowledged the
//     invalidation or lost its stream's lease (pending.go).
//   - Invalidations are sent before the pong that renews a lease, so a client whose lease has
//     expired need not be waited for.
package cachelease

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/overload"
)

// Limits on the table. A lease takes about 40 bytes, and a directory about 250.
const (
	// After a stream has been refused refusalFactor times maxPerStream leases for lack of space,
	// the client's whole cache is invalidated to make space.
	refusalFactor = 4
	maxLeases     = 8_000_000 // for all streams together
)

// maxDirectories limits the directories with leases.
var maxDirectories = host.NewLimit("cachelease.maxDirectories", 1_000_000, 2)

// maxBacklog limits a stream's unsent invalidations. Beyond it, the client's whole cache is
// invalidated.
var maxBacklog = host.NewLimit("cachelease.maxBacklog", 1024, 1)

// maxPerStream limits the leases of one stream.
var maxPerStream = host.NewLimit("cachelease.maxPerStream", 250_000, 2)

// Table holds the cache leases of one leadership epoch. Its lock may be acquired while the state
// machine's lock is held, and nothing blocks while holding the table's lock.
type Table struct {
	h      host.Host
	lease  time.Duration
	leases atomic.Int64 // the number of cache leases
	waits  atomic.Int64 // the number of pending invalidations
	trees  atomic.Int64 // the number of directories in pending invalidations
	count  *Counters

	mu      sync.Mutex
	ended   bool
	opened  int64 // the number of streams opened so far
	streams map[uint64]*Stream
	// sessions lists each session's streams. The current stream is last; older ones stay until
	// their leases expire.
	sessions map[dfs.SessionID][]*Stream
	// directories has the leased directories and their ancestors. The ID 0 is the root's parent.
	directories  map[dfs.InodeID]*directory
	activities   flow.RecentMap[dfs.InodeID, *activity]
	leasesByUser overload.Counts

	pending []*invalidation            // oldest first
	blocked map[Dentry][]*invalidation // pending invalidations by dentry
}

// Counters counts the invalidations sent to clients, the recalls of busy directories, replies that
// waited for an acknowledgment, and streams that failed to acknowledge within their lease. It
// outlives leadership epochs.
type Counters struct{ Invalidations, Recalls, Waits, Expired atomic.Int64 }

// directory is a leased directory, or an ancestor of one. It leaves the table when any dentry in
// its path changes, so its path is always current.
type directory struct {
	id       dfs.InodeID
	path     dfs.Path
	parent   *directory
	children map[string]*directory
	holders  []holder // in the order in which their streams were opened
}

// holder is one stream's lease on a directory.
type holder struct {
	stream *Stream
	covers coverage
}

// coverage says what a client may have cached under a lease.
type coverage uint8

const (
	coversStatus  coverage = 1 << iota // the directory's own status, except for its times
	coversTimes                        // those times too
	coversEntries                      // the statuses of its entries, except for subdirectories
	coversAbsence                      // that it has no entry with some name
)

// New returns an empty table. lease is the duration of a stream's lease.
func New(h host.Host, lease time.Duration, count *Counters) *Table {
	return &Table{
		h: h, lease: lease, count: count, streams: map[uint64]*Stream{}, sessions: map[dfs.SessionID][]*Stream{},
		directories:  map[dfs.InodeID]*directory{0: {}},
		activities:   flow.RecentMap[dfs.InodeID, *activity]{Limit: maxActivities},
		leasesByUser: overload.Counts{}, blocked: map[Dentry][]*invalidation{},
	}
}

// Busy reports whether Invalidate has anything to do. It takes no lock.
func (t *Table) Busy() bool { return t.leases.Load() != 0 || t.waits.Load() != 0 }

// Len returns the number of cache leases and streams.
func (t *Table) Len() (leases, streamCount int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return int(t.leases.Load()), len(t.streams)
}

// Request asks for a cache lease on a directory. The caller must have held the state machine's lock
// since it read what the lease is to cover.
type Request struct {
	StreamID uint64
	Path     dfs.Path
	IDs      []dfs.InodeID // of the directories from the root to Path
}

func (r Request) id() dfs.InodeID { return r.IDs[len(r.IDs)-1] }

// GrantStatus grants a lease on the directory's own status, and reports whether it did. The lease
// covers the directory's times only if times is set.
func (t *Table) GrantStatus(r Request, times bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	h := t.holderLocked(r)
	if h == nil {
		return false
	}

	h.covers |= coversStatus
	if times {
		h.covers |= coversTimes
	}
	return true
}

// GrantEntry grants a lease on the status of the entry name, or on its absence, and reports whether
// the reply is covered. It may record the lease even if not. inPages reports whether GrantPage
// would now cover the name.
func (t *Table) GrantEntry(r Request, name string, exists bool) (granted, inPages bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	a := t.activityLocked(r.id())
	if a.updates.busy || (!exists && a.creates.busy) {
		return false, false
	}

	h := t.holderLocked(r)
	if h == nil {
		return false, false
	}

	h.covers |= coversEntries
	recent := a.recent.addReader(name, h.stream)

	// Only a page starts a lease on absence. Most missing names are about to be created, by the
	// client that would have to be invalidated.
	return exists || h.covers&coversAbsence != 0, !recent
}

// PageLease is a lease on a page of a listing.
type PageLease struct {
	Absence bool     // the lease also covers that the page's range has no other names
	Except  []string // names in the range that the lease does not cover, whether they exist or not
}

// GrantPage grants a lease on the entries whose names follow after, up to last. An empty last means
// the end of the directory.
func (t *Table) GrantPage(r Request, after, last string) (_ PageLease, granted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	a := t.activityLocked(r.id())
	if a.updates.busy {
		return PageLease{}, false
	}

	h := t.holderLocked(r)
	if h == nil {
		return PageLease{}, false
	}

	lease := PageLease{Absence: !a.creates.busy, Except: a.recent.between(after, last)}
	h.covers |= coversEntries
	if lease.Absence {
		h.covers |= coversAbsence
	}
	return lease, true
}

// holderLocked returns the stream's lease on the directory, which it adds if necessary. It returns
// nil if the stream can have none. The result is valid until the holders change.
func (t *Table) holderLocked(r Request) *holder {
	w := t.streams[r.StreamID]
	if w == nil || w.closed || w.flush != 0 {
		return nil
	}

	d := t.directories[r.id()]
	if _, held := w.held[d]; held {
		return &d.holders[d.indexOf(w)]
	}

	// When the table is full, refuse new leases for a while before invalidating the client's whole
	// cache. Otherwise a working set just above the limit would be flushed constantly.
	if len(w.held) >= maxPerStream.On(t.h) || !w.mayAddLocked(int(t.leases.Load()), maxLeases) ||
		(d == nil && !w.mayAddLocked(len(t.directories), maxDirectories.On(t.h))) {
		w.refused++
		if w.refused >= refusalFactor*maxPerStream.On(t.h) {
			w.flushLocked()
		}
		return nil
	}

	d = t.addDirectoryLocked(r.Path, r.IDs)
	i := d.indexOf(w)
	d.holders = slices.Insert(d.holders, i, holder{stream: w})
	w.held[d] = struct{}{}
	t.leases.Add(1)
	t.leasesByUser.Add(w.user, 1)
	return &d.holders[i]
}

// indexOf returns the position that w has or would have in d.holders.
func (d *directory) indexOf(w *Stream) int {
	i, _ := slices.BinarySearchFunc(d.holders, w.opened, func(h holder, opened int64) int {
		return cmp.Compare(h.stream.opened, opened)
	})
	return i
}

// addDirectoryLocked returns the directory at p, and adds it and its ancestors if necessary.
func (t *Table) addDirectoryLocked(p dfs.Path, ids []dfs.InodeID) *directory {
	if len(ids) == 0 {
		return t.directories[0]
	}

	id := ids[len(ids)-1]
	if d := t.directories[id]; d != nil {
		return d
	}

	d := &directory{id: id, path: p, parent: t.addDirectoryLocked(p.Parent(), ids[:len(ids)-1])}
	if d.parent.children == nil {
		d.parent.children = map[string]*directory{}
	}
	d.parent.children[d.name()] = d
	t.directories[id] = d
	return d
}

// name returns the name in the directory's dentry.
func (d *directory) name() string {
	if d.path.IsRoot() {
		return ""
	}
	return d.path.Name()
}

// dropLocked removes the lease of w on d, without notifying the client.
func (t *Table) dropLocked(d *directory, w *Stream) {
	i := d.indexOf(w)
	d.holders = slices.Delete(d.holders, i, i+1)
	delete(w.held, d)
	t.leases.Add(-1)
	t.leasesByUser.Add(w.user, -1)

	for ; d.id != 0 && len(d.holders) == 0 && len(d.children) == 0; d = d.parent {
		delete(d.parent.children, d.name())
		delete(t.directories, d.id)
	}
}

// inOrderLocked returns the streams in the order in which they were opened, to keep simulations
// deterministic.
func (t *Table) inOrderLocked() []*Stream {
	all := make([]*Stream, 0, len(t.streams))
	for _, w := range t.streams {
		all = append(all, w)
	}
	slices.SortFunc(all, byOpening)
	return all
}

func byOpening(a, b *Stream) int { return cmp.Compare(a.opened, b.opened) }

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
