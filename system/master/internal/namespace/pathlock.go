package namespace

import (
	"context"
	"slices"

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
	last     *batch      // the last batch with a proposal under this lock, or nil
	readOnly bool        // the holder does not change the under store
	reserved reservation // guarded by Evaluator.mu
}

// LockPaths blocks until no other lock conflicts with paths, and then locks them all at once, so
// locks cannot deadlock. Waiters are not served in order. It fails only if ctx or the leadership
// epoch ends.
func (e *Evaluator) LockPaths(ctx context.Context, paths ...dfs.Path) (*PathLock, error) {
	return e.lock(ctx, &PathLock{e: e, paths: paths})
}

// LockForSync is LockPaths for a caller that does not change the under store.
func (e *Evaluator) LockForSync(ctx context.Context, p dfs.Path) (*PathLock, error) {
	return e.lock(ctx, &PathLock{e: e, paths: []dfs.Path{p}, readOnly: true})
}

// lock acquires c.
func (e *Evaluator) lock(ctx context.Context, c *PathLock) (*PathLock, error) {
	for {
		e.mu.Lock()
		if e.failed != nil {
			defer e.mu.Unlock()
			return nil, e.failed
		}

		wait := e.pathLocks.conflict(e.h, nil, c.paths)
		if wait == nil {
			e.pathLocks.add(c)
			for _, w := range e.watches {
				w.noteLock(c)
			}
			e.mu.Unlock()
			return c, nil
		}
		e.mu.Unlock()

		if err := wait.Wait(ctx); err != nil {
			return nil, err
		}
	}
}

// Paths returns the locked paths.
func (c *PathLock) Paths() []dfs.Path { return c.paths }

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

// pathLockTable holds the path locks of a leadership epoch. Evaluator.mu guards it.
type pathLockTable struct {
	held     []*PathLock
	released host.Event // set when any lock is released; nil without waiters
}

func (t *pathLockTable) add(c *PathLock) { t.held = append(t.held, c) }

func (t *pathLockTable) remove(c *PathLock) {
	if i := slices.Index(t.held, c); i >= 0 {
		t.held = slices.Delete(t.held, i, i+1)
	}
}

// takeWaiters returns the event that wakes all current waiters, or nil if there are none. The
// caller must set it.
func (t *pathLockTable) takeWaiters() host.Event {
	released := t.released
	t.released = nil
	return released
}

// conflict returns an event to wait for if a lock other than own conflicts with paths, and nil
// otherwise. All waiters share one event, so abandoned waiters use no memory. The scan is linear,
// but the master limits the number of locks.
func (t *pathLockTable) conflict(h host.Host, own *PathLock, paths []dfs.Path) host.Event {
	for _, c := range t.held {
		if c == own {
			continue
		}

		for _, p := range c.paths {
			for _, q := range paths {
				if p.Contains(q) || q.Contains(p) {
					if t.released == nil {
						t.released = h.NewEvent()
					}
					return t.released
				}
			}
		}
	}
	return nil
}
