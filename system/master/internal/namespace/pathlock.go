package namespace

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// PathLock keeps other mutations and syncs away from some paths, their ancestors and their
// descendants while the under store is being changed. Metadata-only mutations wait for conflicting
// locks but take none.
//
// Complete, Abandon and CloseSession identify files by ID and ignore path locks, so a lock holder
// must leave open writes alone. Locks are not logged and end with the leadership epoch.
type PathLock struct {
	e        *Evaluator
	paths    []dfs.Path
	via      []dfs.Path  // see LockVia
	since    time.Time   // when it was acquired
	last     *batch      // the last batch with a proposal under this lock, or nil
	readOnly bool        // the holder does not change the under store
	slow     bool        // the holder commits a file
	renames  bool        // see MarkRenaming; guarded by Evaluator.mu
	listing  bool        // the holder can do without the lock
	breaks   bool        // it takes the place of the locks within its path
	broken   bool        // such a lock has taken its place; guarded by Evaluator.mu
	reserved reservation // guarded by Evaluator.mu
}

// LockPaths blocks until no other lock conflicts with paths, and then locks them all at once, so
// locks cannot deadlock. Conflicting callers are served in order, except as pathLockTable
// describes. It fails only if ctx or the leadership epoch ends.
func (e *Evaluator) LockPaths(ctx context.Context, paths ...dfs.Path) (*PathLock, error) {
	return e.lock(ctx, &PathLock{e: e, paths: paths})
}

// LockVia is like LockPaths, and also keeps other mutations from changing the entries via, which
// have led to paths, or their ancestors. Any number of locks can share those entries.
func (e *Evaluator) LockVia(ctx context.Context, via []dfs.Path, paths ...dfs.Path) (*PathLock, error) {
	return e.lock(ctx, &PathLock{e: e, paths: paths, via: via})
}

// BreakLocks is like LockPaths for the path p, but does not wait for the locks at or below p. It
// takes them from their holders, who can then no longer change the namespace.
func (e *Evaluator) BreakLocks(ctx context.Context, p dfs.Path) (*PathLock, error) {
	return e.lock(ctx, &PathLock{e: e, paths: []dfs.Path{p}, breaks: true})
}

// LockForSync is LockPaths for a caller that does not change the under store.
func (e *Evaluator) LockForSync(ctx context.Context, p dfs.Path) (*PathLock, error) {
	return e.lock(ctx, &PathLock{e: e, paths: []dfs.Path{p}, readOnly: true})
}

// LockForCommit is LockPaths for a caller that commits the content of the file p.
func (e *Evaluator) LockForCommit(ctx context.Context, p dfs.Path) (*PathLock, error) {
	return e.lock(ctx, &PathLock{e: e, paths: []dfs.Path{p}, slow: true})
}

// LockForListing is like LockForSync, but returns nil instead of waiting for a commit below dir,
// or for long for any lock there. The caller must then rely on a Watch.
func (e *Evaluator) LockForListing(ctx context.Context, dir dfs.Path) (*PathLock, error) {
	return e.lock(ctx, &PathLock{e: e, paths: []dfs.Path{dir}, readOnly: true, listing: true})
}

// lock acquires c.
func (e *Evaluator) lock(ctx context.Context, c *PathLock) (*PathLock, error) {
	var w *lockWaiter
	defer func() { e.stopWaiting(w) }()

	for {
		e.mu.Lock()
		if e.failed != nil {
			defer e.mu.Unlock()
			return nil, e.failed
		}

		if c.breaks {
			e.pathLocks.breakWithin(c.paths[0])
		}

		now := e.h.Now()
		held := e.pathLocks.isHeld(nil, c.paths) || e.pathLocks.conflictsVia(c)
		if !held && (c.breaks || !e.pathLocks.mustYield(w, slices.Concat(c.paths, c.via), now)) {
			c.since = now
			e.pathLocks.add(c)
			for _, w := range e.watches {
				w.noteLock(c)
			}
			e.mu.Unlock()
			return c, nil
		}

		if c.listing && e.pathLocks.slowBelow(c.paths[0], now) {
			e.mu.Unlock()
			return nil, nil
		}

		if w == nil {
			w = e.pathLocks.enqueue(c.paths, now)
		}
		wait := e.pathLocks.nextChange(e.h)
		e.mu.Unlock()

		if err := e.awaitLocks(ctx, wait, held && !c.listing); err != nil {
			return nil, err
		}
	}
}

// awaitLocks waits for a change of the lock table. Unless only that can help the caller, it wakes
// up regularly to see whether a holder or another waiter has become stuck.
func (e *Evaluator) awaitLocks(ctx context.Context, change host.Event, needsChange bool) error {
	if needsChange {
		return change.Wait(ctx)
	}

	limited, cancel := e.h.WithTimeout(ctx, minStuck/4)
	defer cancel()

	_ = change.Wait(limited)
	return ctx.Err()
}

// stopWaiting removes w, which may be nil, from the queue, and wakes those that yielded to it.
func (e *Evaluator) stopWaiting(w *lockWaiter) {
	if w == nil {
		return
	}

	e.mu.Lock()
	e.pathLocks.dequeue(w)
	waiting := e.pathLocks.takeWaiters()
	e.mu.Unlock()

	if waiting != nil {
		waiting.Set()
	}
}

// Paths returns the locked paths.
func (c *PathLock) Paths() []dfs.Path { return c.paths }

// Via returns the entries that were passed to LockVia.
func (c *PathLock) Via() []dfs.Path { return c.via }

// Wanted reports whether another operation waits for one of the locked paths itself.
func (c *PathLock) Wanted() bool {
	c.e.mu.Lock()
	defer c.e.mu.Unlock()
	return slices.ContainsFunc(c.e.pathLocks.queue, func(w *lockWaiter) bool {
		return slices.ContainsFunc(w.paths, func(p dfs.Path) bool { return slices.Contains(c.paths, p) })
	})
}

// MarkRenaming records that the holder renames one of the paths to the other in an object store. The
// store then has parts of both, and the namespace is right about them until the lock is released.
func (c *PathLock) MarkRenaming() {
	c.e.mu.Lock()
	defer c.e.mu.Unlock()
	c.renames = true
}

// IsRenaming reports whether p is at or above a path of a lock that has had MarkRenaming.
func (e *Evaluator) IsRenaming(p dfs.Path) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.ContainsFunc(e.pathLocks.held, func(c *PathLock) bool {
		return c.renames && slices.ContainsFunc(c.paths, p.Contains)
	})
}

// Err returns an error if BreakLocks has taken the lock from its holder.
func (c *PathLock) Err() error {
	c.e.mu.Lock()
	defer c.e.mu.Unlock()
	return c.checkUnbroken()
}

// checkUnbroken returns an error if c, which may be nil, was broken. The caller holds e.mu.
func (c *PathLock) checkUnbroken() error {
	if c == nil || !c.broken {
		return nil
	}
	return dfs.Errorf(dfs.UnderStore, "finish the operation on", string(c.paths[0]),
		"its under store was unmounted by force: check in the store whether the operation took effect")
}

// track records a proposal made under c, which may be nil. The caller holds e.mu.
func (c *PathLock) track(t *Proposal) {
	if c != nil && t != nil && t.batch != nil {
		c.last = t.batch
	}
}

// Unlock releases the lock as soon as everything proposed under it is applied. It does not block.
// Releasing earlier would let the next holder see a namespace that lags behind the under store.
func (c *PathLock) Unlock() {
	c.e.mu.Lock()
	last := c.last
	c.e.mu.Unlock()

	if last == nil || last.done.IsSet() {
		c.release()
		return
	}

	c.e.h.Go("release-path-lock", func() {
		_ = last.wait(context.Background()) // It returns when the epoch ends, at the latest.
		c.release()
	})
}

// release removes the lock and wakes all waiters. It is idempotent.
func (c *PathLock) release() {
	c.e.mu.Lock()
	c.e.pathLocks.remove(c)
	waiting := c.e.pathLocks.takeWaiters()
	c.e.mu.Unlock()
	if waiting != nil {
		waiting.Set()
	}
}

// minStuck is the least time for which a lock must have been held before its waiters count as
// stuck.
const minStuck = time.Second

// pathLockTable holds the path locks of a leadership epoch. Evaluator.mu guards it. Its scans are
// linear, but the master limits the number of locks and waiters.
//
// A new lock yields to earlier waiters with conflicting paths. Otherwise overlapping lookups in a
// directory would starve every operation on the directory itself. It does not yield to a waiter
// that is stuck behind a slow operation, because one hung rename and one waiting listing of the
// root would then stop the whole namespace.
type pathLockTable struct {
	held    []*PathLock
	queue   []*lockWaiter // oldest first
	changed host.Event    // set when a lock is released or a waiter leaves; nil without waiters
}

// lockWaiter is a lock or a metadata-only mutation that waits for path locks.
type lockWaiter struct {
	paths []dfs.Path
	since time.Time
}

func (t *pathLockTable) enqueue(paths []dfs.Path, now time.Time) *lockWaiter {
	w := &lockWaiter{paths: paths, since: now}
	t.queue = append(t.queue, w)
	return w
}

func (t *pathLockTable) dequeue(w *lockWaiter) {
	t.queue = slices.DeleteFunc(t.queue, func(other *lockWaiter) bool { return other == w })
}

func (t *pathLockTable) add(c *PathLock) { t.held = append(t.held, c) }

func (t *pathLockTable) remove(c *PathLock) {
	if i := slices.Index(t.held, c); i >= 0 {
		t.held = slices.Delete(t.held, i, i+1)
	}
}

// breakWithin removes the locks whose paths are all at or below dir.
func (t *pathLockTable) breakWithin(dir dfs.Path) {
	t.held = slices.DeleteFunc(t.held, func(c *PathLock) bool {
		c.broken = !slices.ContainsFunc(c.paths, func(p dfs.Path) bool { return !dir.Contains(p) })
		return c.broken
	})
}

// takeWaiters returns the event that wakes all current waiters, or nil if there are none. The
// caller must set it.
func (t *pathLockTable) takeWaiters() host.Event {
	changed := t.changed
	t.changed = nil
	return changed
}

// nextChange returns the event that all waiters share, so that abandoned waiters use no memory.
func (t *pathLockTable) nextChange(h host.Host) host.Event {
	if t.changed == nil {
		t.changed = h.NewEvent()
	}
	return t.changed
}

// isHeld reports whether a lock other than own conflicts with paths.
func (t *pathLockTable) isHeld(own *PathLock, paths []dfs.Path) bool {
	return slices.ContainsFunc(t.held, func(c *PathLock) bool { return c != own && overlap(c.paths, paths) })
}

// blocks reports whether a mutation of paths must wait. own is its lock, or nil.
func (t *pathLockTable) blocks(own *PathLock, paths []dfs.Path) bool {
	if t.isHeld(own, paths) {
		return true
	}
	return own == nil && slices.ContainsFunc(t.held, func(c *PathLock) bool { return c.leadsThrough(paths) })
}

// conflictsVia reports whether the holder of c could change the links that have led another holder
// to its paths, or the reverse. Syncs are exempt, so that they never delay the readers of a link.
func (t *pathLockTable) conflictsVia(c *PathLock) bool {
	return !c.readOnly && !c.breaks && slices.ContainsFunc(t.held, func(other *PathLock) bool {
		return !other.readOnly && (other.leadsThrough(c.paths) || c.leadsThrough(other.paths))
	})
}

// leadsThrough reports whether one of paths is at or above an entry that was passed to LockVia.
func (c *PathLock) leadsThrough(paths []dfs.Path) bool {
	return len(c.via) > 0 &&
		slices.ContainsFunc(paths, func(p dfs.Path) bool { return slices.ContainsFunc(c.via, p.Contains) })
}

// slowBelow reports whether a slow or stuck holder has locked a path below dir, but not dir itself.
func (t *pathLockTable) slowBelow(dir dfs.Path, now time.Time) bool {
	return slices.ContainsFunc(t.held, func(c *PathLock) bool {
		slow := c.slow || now.Sub(c.since).Abs() >= minStuck
		return slow && !slices.Contains(c.paths, dir) && slices.ContainsFunc(c.paths, dir.Contains)
	})
}

// mustYield reports whether a lock on paths must wait for a waiter ahead of own, which is nil if
// the caller is not in the queue yet.
func (t *pathLockTable) mustYield(own *lockWaiter, paths []dfs.Path, now time.Time) bool {
	for _, w := range t.queue {
		if w == own {
			break
		}
		if overlap(w.paths, paths) && !t.isStuck(w, now) {
			return true
		}
	}
	return false
}

// isStuck reports whether w waits for a lock that has been held for long. The limit grows with w's
// waiting time, so that w also gets its turn in a store where every request is slow.
func (t *pathLockTable) isStuck(w *lockWaiter, now time.Time) bool {
	limit := max(minStuck, now.Sub(w.since)/2)
	return slices.ContainsFunc(t.held, func(c *PathLock) bool {
		return now.Sub(c.since).Abs() >= limit && (overlap(c.paths, w.paths) || c.leadsThrough(w.paths))
	})
}

// overlap reports whether one of the paths a is at, above or below one of the paths b.
func overlap(a, b []dfs.Path) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	if len(a) >= manyPaths && slices.IsSorted(b) { // Two batches must not compare all their pairs.
		return slices.ContainsFunc(a, func(p dfs.Path) bool { return overlapsSorted(p, b) })
	}

	for _, p := range a {
		for _, q := range b {
			if p.Contains(q) || q.Contains(p) {
				return true
			}
		}
	}
	return false
}

// manyPaths is the length from which overlap searches a list.
const manyPaths = 8

// overlapsSorted reports whether p is at, above or below one of the sorted paths.
func overlapsSorted(p dfs.Path, sorted []dfs.Path) bool {
	if i, _ := slices.BinarySearch(sorted, p+"/"); p.IsRoot() || (i < len(sorted) && p.Contains(sorted[i])) {
		return true
	}

	for ; !p.IsRoot(); p = p.Parent() {
		if _, found := slices.BinarySearch(sorted, p); found {
			return true
		}
	}
	return sorted[0].IsRoot()
}
