package worker

import (
	"context"
	"log/slog"
	"sync"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/transfer"
)

// closeGrace is how long the under store of a removed mount stays open for reads in progress.
const closeGrace = time.Minute

const maxSchedulers = 1 << 14

// mountCache opens under stores on first use and keeps them open, at most one per mount.
//
// The locks in openLocks are acquired before mu. No under-store method is called with mu held,
// except Close on a store that finished opening after the cache was closed.
type mountCache struct {
	h      host.Host
	open   func(context.Context, *proto.Mount) (ufs.Store, error)
	fetch  func(context.Context, dfs.MountID) ([]*proto.Mount, error)
	log    *slog.Logger
	budget *transfer.Budget
	// openLocks ensure that concurrent readers of a mount open its under store only once. They are
	// striped by mount ID, so that requests with invalid IDs cannot allocate more locks.
	openLocks [64]*host.Mutex

	mu     sync.Mutex
	stores map[dfs.MountID]*mountEntry
	closed bool
	// schedulers is bounded, because a request can name any mount.
	schedulers flow.RecentMap[dfs.MountID, *transfer.Scheduler]
}

type mountEntry struct {
	mount *proto.Mount
	store ufs.Store
}

func newMountCache(h host.Host, open func(context.Context, *proto.Mount) (ufs.Store, error),
	fetch func(context.Context, dfs.MountID) ([]*proto.Mount, error), log *slog.Logger) *mountCache {
	c := &mountCache{h: h, open: open, fetch: fetch, log: log, stores: map[dfs.MountID]*mountEntry{}}
	c.budget = transfer.NewBudget(h)
	c.schedulers.Limit = maxSchedulers
	for i := range c.openLocks {
		c.openLocks[i] = host.NewMutex(h)
	}
	return c
}

// cached returns a mount's under store, or nil if it is not open.
func (c *mountCache) cached(id dfs.MountID) ufs.Store {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.stores[id]; m != nil {
		return m.store
	}
	return nil
}

// scheduler returns the scheduler of a mount's transfers, whether or not its store is open.
func (c *mountCache) scheduler(id dfs.MountID) *transfer.Scheduler {
	c.mu.Lock()
	defer c.mu.Unlock()

	s := c.schedulers.Get(id)
	if s == nil {
		s = c.budget.NewScheduler()
	}
	c.schedulers.Put(id, s)
	return s
}

// transfers returns the sums over the open stores.
func (c *mountCache) transfers() (down, up transfer.Stats) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for id := range c.stores {
		if s := c.schedulers.Get(id); s != nil {
			down.Add(s.Down.Stats())
			up.Add(s.Up.Stats())
		}
	}
	return down, up
}

// get returns a mount's under store, fetching the mount from the leader on first use. It returns
// NotFound if the mount does not exist. Errors are not cached, so corrected credentials take effect
// with the next read. ctx also bounds the wait for a concurrent open.
func (c *mountCache) get(ctx context.Context, id dfs.MountID) (ufs.Store, error) {
	if s := c.cached(id); s != nil {
		return s, nil
	}

	one := c.openLocks[id%dfs.MountID(len(c.openLocks))]
	if err := one.Lock(ctx); err != nil {
		return nil, dfs.Wrap(err, "open under store", "")
	}
	defer one.Unlock()

	if s := c.cached(id); s != nil {
		return s, nil
	}

	mounts, err := c.fetch(ctx, id)
	if err != nil {
		return nil, dfs.Wrap(err, "find mount", "")
	}

	for _, m := range mounts {
		if dfs.MountID(m.Id) == id {
			return c.add(ctx, m)
		}
	}
	return nil, dfs.Errorf(dfs.NotFound, "find mount", "", "mount %d is not in the mount table: it was unmounted", id)
}

// add opens an under store and caches it, unless the cache was closed in the meantime. The caller
// must hold the mount's lock in openLocks.
func (c *mountCache) add(ctx context.Context, m *proto.Mount) (ufs.Store, error) {
	store, err := c.open(ctx, m)
	if err != nil {
		return nil, dfs.Wrap(err, "open under store", m.Uri)
	}

	if scheduled, ok := ufs.As[ufs.Scheduled](store); ok {
		scheduled.SetScheduler(c.scheduler(dfs.MountID(m.Id)))
	}
	if m.ReadOnly {
		store = ufs.ReadOnly(store)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		_ = store.Close()
		return nil, dfs.Errorf(dfs.Unavailable, "open under store", m.Uri, "the worker is stopping: use another worker")
	}

	c.stores[dfs.MountID(m.Id)] = &mountEntry{m, store}
	return store, nil
}

// refresh removes and returns the under stores whose mounts were removed or changed. Reads in
// progress may still use them, so the caller should close them after closeGrace. The next get
// reopens a changed mount with its new options.
func (c *mountCache) refresh(mounts []*proto.Mount) (dropped []*mountEntry) {
	current := map[dfs.MountID]*proto.Mount{}
	for _, m := range mounts {
		current[dfs.MountID(m.Id)] = m
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	for id, m := range c.stores {
		if now := current[id]; now == nil || !sameStore(now, m.mount) {
			c.log.Info("closing an under store because its mount was removed or changed", "mount", m.mount.Path,
				"uri", m.mount.Uri)
			dropped = append(dropped, m)
			delete(c.stores, id)
		}
	}
	return dropped
}

// continueUploads lets the uploads in progress on a dropped store use its mount's new credentials.
func (c *mountCache) continueUploads(ctx context.Context, old *mountEntry) {
	id := dfs.MountID(old.mount.Id)
	_, err := c.get(ctx, id)
	for dfs.IsKind(err, dfs.StoreUnavailable) && c.h.Sleep(ctx, ufs.OutagePause) == nil {
		_, err = c.get(ctx, id)
	}

	c.mu.Lock()
	next := c.stores[id]
	c.mu.Unlock()

	if next != nil && next.mount.Uri == old.mount.Uri && ufs.Redirecting(old.mount.Options, next.mount.Options) == "" {
		ufs.ContinueWith(old.store, next.store)
	}
}

// sameStore reports whether two mounts have the same URI, read-only flag and options.
func sameStore(a, b *proto.Mount) bool {
	return gproto.Equal(
		&proto.Mount{Uri: a.Uri, ReadOnly: a.ReadOnly, Options: a.Options},
		&proto.Mount{Uri: b.Uri, ReadOnly: b.ReadOnly, Options: b.Options})
}

// close closes all under stores. All reads must have finished. A store that is still being opened
// is closed by add.
func (c *mountCache) close() {
	c.mu.Lock()
	stores := c.stores
	c.stores, c.closed = nil, true
	c.mu.Unlock()
	for _, m := range stores {
		_ = m.store.Close()
	}
}

// BorrowStore returns the store of an under-store mount for the worker's job executor, which so
// shares its metrics and rate limits. The worker keeps the store open, so release does nothing.
func (w *Worker) BorrowStore(ctx context.Context, id dfs.MountID) (_ ufs.Store, release func(), _ error) {
	store, err := w.mounts.get(ctx, id)
	return store, func() {}, err
}

// mountLoop polls the mount table periodically. The first delay is random so that workers started
// together do not poll at the same time.
func (w *Worker) mountLoop() {
	wait := time.Duration(w.h.Rand().Int64N(int64(w.c.MountRefresh)) + 1)
	for ; w.h.Sleep(w.ctx, wait) == nil; wait = w.c.MountRefresh {
		w.refreshMounts()
	}
}

// refreshMounts fetches the mount table and closes the under stores whose mounts were removed or
// changed. It does nothing if no under store is open.
func (w *Worker) refreshMounts() {
	w.mounts.mu.Lock()
	idle := len(w.mounts.stores) == 0
	w.mounts.mu.Unlock()

	if idle {
		return
	}

	mounts, err := w.masters.mounts(w.ctx, 0)
	if err != nil {
		return // The report loop logs unreachable masters.
	}

	if dropped := w.mounts.refresh(mounts); len(dropped) > 0 {
		// w.group has no concurrency limit, so its Go method cannot fail. Stop waits for this
		// goroutine.
		_ = w.group.Go(w.ctx, "close-stores", func() error {
			grace, cancel := w.h.WithTimeout(w.ctx, closeGrace)
			defer cancel()
			for _, old := range dropped {
				w.mounts.continueUploads(grace, old)
			}

			_ = w.h.Sleep(grace, closeGrace) // returns early if the worker stops
			for _, old := range dropped {
				_ = old.store.Close()
			}
			return nil
		})
	}
}
