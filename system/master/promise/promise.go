// Package promise keeps what the leader has promised to clients that keep statuses: to tell them before anybody can see that one has
// changed. It is AFS's callback, with a lease as in Gray and Cheriton's paper, so that a client which is gone holds nobody up for longer
// than that. It owns who was promised what, the leases, and what is being recalled; it never reads the namespace, and nothing of it is
// logged. Package namespace tells it of changes, package master asks for promises and serves the watches.
//
// A promise is of places: the inode at a name of a directory. What a path leads to, and whether one may go there, changes with one of
// the places on the way and with nothing else, so that a promised status is a promise of each of them.
//
// INV-1: a client uses a promised status only under a lease, which ends there before it ends here.
// INV-2: a promise is given under the lock that changes are applied under: a change comes before the status was read, or breaks it.
// INV-3: who sees a change, or hears that it was made, does so when each watch with a lease that was promised otherwise has forgotten
// that, or has no lease any more.
// INV-4: what is broken goes to the client before the answer to a later ping. So a client without a lease need not be waited for.
package promise

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Bounds. A promise takes about 200 bytes.
const (
	maxOfWatch = 250_000        // beyond, it gets no new ones; fewer than a client keeps
	maxRefused = 4 * maxOfWatch // then the watch forgets all that it was promised, which may be of no use any more, and begins anew
	maxInAll   = 1_000_000      // beyond, no more are given
	maxBacklog = 1024           // paths that wait to be sent; beyond, the watch is told to forget everything
)

// Place is where an inode lies. That of the root is the zero value.
type Place struct {
	Parent dfs.InodeID
	Name   string
}

// Change is one place that an operation has changed.
type Change struct {
	Place
	// Count: it is a directory of which nothing has changed but the number of those in it. What lies below is as it was.
	Count bool
	// Times, with Count: only the directory's times have changed. That invalidates a status only if
	// it was promised with PromiseTimes, and reads below the directory do not wait for that.
	Times bool
	// Dir: a directory lies there now. Whoever waits for the place waits for all below it.
	Dir bool
	// Above: it has not changed, and lies on the way to one that has. Such places are told while RecallingTrees.
	Above bool
}

// Table is what one leadership has promised. Its lock is taken under that of the applied state, and nothing waits under it.
type Table struct {
	h     host.Host
	lease time.Duration
	busy  atomic.Int64 // promises that are held: without any, changes are nobody's concern
	waits atomic.Int64 // recalls under way: without any, no reply has to wait
	trees atomic.Int64 // of all those recalls
	count *Counts

	mu       sync.Mutex
	ended    bool
	opened   int64 // watches, so far
	watches  map[uint64]*Watch
	sessions map[dfs.SessionID][]*Watch // the last one is the session's; those before it go when their leases end
	held     map[Place]*promise         // the first of those who were promised this place
	promises int
	filters  map[uint64]*filter
	filtered map[dfs.InodeID][]*filter // the same, by their directories
	recalls  []*recall                 // under way, the oldest first
	recalled map[Place][]*recall       // the same, by what has changed
}

// Counts outlive a leadership: promises that were broken, replies that waited for clients to acknowledge that, and watches that did not
// within their lease.
type Counts struct{ Broken, Waits, Lapsed atomic.Int64 }

// promise is one place of one watch.
type promise struct {
	watch      *Watch
	place      Place
	path       string // by which the client knows it; that of its last question
	tree       bool   // it is a directory: all that is known of what lies below goes with it
	shown      bool   // its own status was promised, and not only the way through it
	timed      bool   // its times were promised too
	next, prev *promise
}

// recall is a message that tells a watch of changes, until it is acknowledged or the lease has ended.
type recall struct {
	number  uint64
	places  []Place
	trees   map[Place]bool // those of them at which directories lie
	all     bool           // whatever is looked at may have changed
	settled host.Event
	lost    bool // the leadership ended first; set before settled
}

// New makes the table of a new leadership. A lease is the time for which a client that says nothing can hold up a change.
func New(h host.Host, lease time.Duration, count *Counts) *Table {
	return &Table{
		h: h, lease: lease, count: count, watches: map[uint64]*Watch{}, sessions: map[dfs.SessionID][]*Watch{},
		held: map[Place]*promise{}, recalled: map[Place][]*recall{}, filters: map[uint64]*filter{}, filtered: map[dfs.InodeID][]*filter{},
	}
}

// Busy tells whether Changed has anything to do. Thousands of changes are applied at a time, and mostly nobody has been promised any.
func (t *Table) Busy() bool { return t.busy.Load() != 0 || t.waits.Load() != 0 }

// Recalling tells whether replies may have to wait. It is asked for each.
func (t *Table) Recalling() bool { return t.waits.Load() != 0 }

// RecallingTrees tells whether Changed has to hear of the directories above what changes.
func (t *Table) RecallingTrees() bool { return t.trees.Load() != 0 }

// Crowded tells whether the room that is left is for statuses that somebody wants.
func (t *Table) Crowded() bool { return t.busy.Load() > maxInAll/2 }

// Len is how many promises and watches there are.
func (t *Table) Len() (promises, watches int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.promises, len(t.watches)
}

// Promise promises a watch the places on the way to p, the root's first, and tells whether it did. dir: p is a directory. It is called while
// nothing can be applied, with what the status was read from (INV-2).
func (t *Table) Promise(watch uint64, p dfs.Path, way []Place, dir bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.watches[watch]
	if w == nil || w.closed || w.flush != 0 {
		return false
	}
	// To begin anew at once would leave nothing to who reads a few more files than fit, again and again.
	full := len(w.held)+len(way) > maxOfWatch || t.promises+len(way) > maxInAll
	if full && slices.ContainsFunc(way, func(at Place) bool { return w.held[at] == nil }) {
		if w.refused++; w.refused >= maxRefused {
			w.flushLocked()
		}
		return false
	}
	end := 1 // of the place's path in p
	for i, place := range way {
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
			known = &promise{watch: w, place: place}
			t.addLocked(known)
		}
		known.path, known.tree = string(p[:end]), dir || i < len(way)-1
		known.shown = known.shown || i == len(way)-1
	}
	return true
}

// PromiseTimes extends the promise that a watch has just been given for a directory to its times.
func (t *Table) PromiseTimes(watch uint64, at Place) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.watches[watch]; w != nil && w.held[at] != nil {
		w.held[at].timed = true
	}
}

// addLocked notes a promise at its place and with its watch. Several clients may be promised one place.
func (t *Table) addLocked(p *promise) {
	if p.next = t.held[p.place]; p.next != nil {
		p.next.prev = p
	}
	t.held[p.place] = p
	p.watch.held[p.place] = p
	t.promises++
	t.busy.Add(1)
}

// dropLocked takes a promise from the list of its place and from its watch's. The place goes with its last one, so that what nobody was promised takes no memory.
func (t *Table) dropLocked(p *promise) {
	switch {
	case p.prev != nil:
		p.prev.next = p.next
	case p.next == nil:
		delete(t.held, p.place)
	default:
		t.held[p.place] = p.next
	}
	if p.next != nil {
		p.next.prev = p.prev
	}
	delete(p.watch.held, p.place)
	t.promises--
	t.busy.Add(-1)
}

// Changed breaks the promises of what one operation has changed, and has the recalls begin. It is called as the changes are applied, before anybody can read them.
// Who sees any of its places sees all of it, so that each of them stands for every recall: also for those of an earlier change that this one carries
// elsewhere, as when a file is renamed that somebody has just written.
func (t *Table) Changed(changes []Change) {
	if len(changes) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return
	}
	for _, c := range changes {
		if c.Above { // who does not know of a directory yet must not be overtaken below it
			for _, r := range t.recalled[c.Place] {
				if r.trees[c.Place] {
					t.standLocked(r, changes)
				}
			}
			continue
		}
		for p := t.held[c.Place]; p != nil; {
			next := p.next
			if !c.Times || p.timed {
				if r := t.breakPlaceLocked(p, c.Count); r != nil {
					t.standLocked(r, changes)
				}
			}
			p = next
		}
		if c.Times {
			continue
		}
		t.namedLocked(c.Place)
		if len(t.recalls) == 0 {
			continue
		}
		for _, at := range [...]Place{c.Place, below(c.Parent)} {
			for _, r := range t.recalled[at] {
				t.standLocked(r, changes)
			}
		}
	}
}

// breakPlaceLocked breaks a promise, or with count what it says of the directory itself. It returns the recall to wait for, if there is one.
func (t *Table) breakPlaceLocked(p *promise, count bool) *recall {
	switch {
	case !count:
		t.dropLocked(p)
	case !p.shown:
		return nil
	}
	p.shown, p.timed = false, false
	t.count.Broken.Add(1)
	return p.watch.tellLocked(p.path, p.tree && !count)
}

// standLocked has each of the places wait for r.
func (t *Table) standLocked(r *recall, changes []Change) {
	for _, c := range changes {
		if !c.Above && !c.Times && !t.standsLocked(r, c.Place) {
			t.recalled[c.Place] = append(t.recalled[c.Place], r)
			r.places = append(r.places, c.Place)
		}
		if c.Dir && !r.trees[c.Place] {
			if r.trees == nil {
				r.trees = map[Place]bool{}
			}
			r.trees[c.Place] = true
			t.trees.Add(1)
		}
	}
}

// standsLocked tells whether a place waits for r. Each of them lists the other; one list is long when a directory that all clients know changes, the
// other when a tree is removed.
func (t *Table) standsLocked(r *recall, at Place) bool {
	if len(r.places) < len(t.recalled[at]) {
		return slices.Contains(r.places, at)
	}
	return slices.Contains(t.recalled[at], r)
}

// ChangedAll breaks every promise: what all statuses rest on has changed, as the mount table.
func (t *Table) ChangedAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return
	}
	for _, w := range t.inOrderLocked() {
		w.flushLocked()
		if w.leases > 0 {
			w.recallLocked().all = true
		}
	}
}

// inOrderLocked lists the watches, so that a simulation tells them in the same order each time.
func (t *Table) inOrderLocked() []*Watch {
	all := make([]*Watch, 0, len(t.watches))
	for _, w := range t.watches {
		all = append(all, w)
	}
	slices.SortFunc(all, func(a, b *Watch) int { return cmp.Compare(a.opened, b.opened) })
	return all
}

// settleLocked ends a recall.
func (t *Table) settleLocked(r *recall) {
	for _, at := range r.places {
		left := slices.DeleteFunc(t.recalled[at], func(o *recall) bool { return o == r })
		if t.recalled[at] = left; len(left) == 0 {
			delete(t.recalled, at)
		}
	}
	t.recalls = slices.DeleteFunc(t.recalls, func(o *recall) bool { return o == r })
	t.waits.Add(-1)
	t.trees.Add(-int64(len(r.trees)))
	r.settled.Set()
}

// Recalls are those that a reply has to wait for.
type Recalls struct {
	under []*recall
	ended bool
}

// Wait returns once all have ended, which takes a lease at most; or ctx's error. NotLeader: the leadership is over, and what was promised is the next
// leader's to wait for.
func (r Recalls) Wait(ctx context.Context) error {
	for _, one := range r.under {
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

var errEnded = dfs.Errorf(dfs.NotLeader, "watch", "", "this master no longer leads: ask the leader")

// At gives the recalls under way of these places, and of all names in the directory below; 0: of none.
func (t *Table) At(places []Place, below dfs.InodeID) Recalls {
	return t.find(func(r *recall) bool {
		return r.all || slices.ContainsFunc(places, func(at Place) bool { return t.standsLocked(r, at) }) ||
			below != 0 && slices.ContainsFunc(r.places, func(at Place) bool { return at.Parent == below })
	})
}

// All gives every recall under way.
func (t *Table) All() Recalls { return t.find(func(*recall) bool { return true }) }

// find gives the recalls under way that are wanted. Who waits for none is not counted as waiting.
func (t *Table) find(wanted func(*recall) bool) (found Recalls) {
	t.mu.Lock()
	defer t.mu.Unlock()
	found.ended = t.ended
	for _, r := range t.recalls {
		if wanted(r) {
			found.under = append(found.under, r)
		}
	}
	if len(found.under) > 0 {
		t.count.Waits.Add(1)
	}
	return found
}

// End ends all watches: the leadership is over. What waits for a recall is refused, since the next leader has to wait anew.
func (t *Table) End() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return
	}
	t.ended = true
	t.waits.Add(1) // for good: whoever is still answering has to look, and is refused
	for _, r := range t.recalls {
		r.lost = true
		r.settled.Set()
	}
	t.recalls, t.recalled = nil, map[Place][]*recall{}
	for _, w := range t.inOrderLocked() {
		w.recalls = nil
		w.closed = true
		w.wakeLocked()
	}
}
