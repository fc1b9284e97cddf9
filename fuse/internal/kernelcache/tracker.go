// Package kernelcache lets the kernel cache names and attributes for as long as the client holds a
// cache lease on them, and forwards the leading master's invalidations to the kernel.
//
// The master does not wait for the kernel to process an invalidation, because the kernel may hold a
// lock while it waits for the master. So stat(2) can briefly return old attributes. open(2) always
// checks with the client.
//
// The package may be used only under a supervisor. A daemon that is killed during a blocking
// invalidation cannot exit until a new daemon answers the pending requests.
package kernelcache

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

const (
	// maxTracked limits the number of paths that the kernel caches under a lease. Further paths get
	// the default, short cache timeout.
	maxTracked = 1 << 18
	maxTimeout = 30 * time.Second
	// batchDelay is how long invalidations are queued before they are sent. Most are caused by this
	// mount's own changes. After the delay, the kernel has usually released the directory's lock
	// and forgotten removed nodes, which then need no invalidation.
	batchDelay = 10 * time.Millisecond
)

// Kernel receives invalidations.
type Kernel interface {
	InvalidateAttributes(node uint64)
	ExpireEntry(parent uint64, name string)
}

// Tracker records the paths that the kernel may cache for the duration of a cache lease, so that it
// can invalidate them when the lease is revoked. Callers must check Enabled before calling Timeout.
type Tracker struct {
	inodes  *inode.Table
	enabled atomic.Bool

	mu      sync.Mutex // acquired by the client's invalidation callback, which holds the client's mutex
	tracked map[dfs.Path]grant

	// The queues are separate because expiring a name waits for its directory's lock, and so for
	// requests that may be waiting for a master. Invalidating attributes never blocks.
	names, attributes queue
}

// grant records that the kernel was allowed to cache a node's name and attributes under a lease.
type grant struct {
	node    *inode.Node
	dentry  inode.Dentry
	granted time.Time
}

// NewTracker returns a disabled tracker.
func NewTracker(inodes *inode.Table) *Tracker {
	t := &Tracker{inodes: inodes, tracked: make(map[dfs.Path]grant)}
	t.names.wake, t.attributes.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	return t
}

// Start enables the tracker and forwards c's invalidations to the kernel until done is closed. If
// resumed is set, it first invalidates live nodes, because the crashed daemon's leases are gone.
func (t *Tracker) Start(done <-chan struct{}, c *client.Client, kernel Kernel, resumed bool) {
	go t.names.run(done, func(id uint64, old inode.Dentry) {
		current, known := t.inodes.DentryOf(id)
		if known && current.Name != "" {
			kernel.ExpireEntry(current.Parent, current.Name)
		}
		if known && old != current && old.Name != "" {
			kernel.ExpireEntry(old.Parent, old.Name)
		}
	})

	go t.attributes.run(done, func(id uint64, _ inode.Dentry) {
		if t.inodes.Get(id) != nil {
			kernel.InvalidateAttributes(id)
		}
	})

	go t.sweepLoop(done, fuseclient.For(c).OnInvalidate(t.invalidate))
	if resumed {
		t.inodes.Each(func(n *inode.Node) {
			if !n.InSnapshot() {
				n.Leased.Store(true)
				t.enqueue(grant{node: n})
			}
		})
	}
	t.enabled.Store(true)
}

// Enabled reports whether Start has been called.
func (t *Tracker) Enabled() bool { return t.enabled.Load() }

// Timeout returns how long the kernel may cache n's name and attributes. s is the status that c
// fetched for path. Timeout returns 0 if c holds no cache lease on that status.
func (t *Tracker) Timeout(c *client.Client, n *inode.Node, path dfs.Path, s *dfs.FileStatus) time.Duration {
	// Most files of a large data set have no lease, and must not use up maxTracked.
	if fuseclient.For(c).LeaseRemaining(path, s) == 0 {
		return 0
	}

	// Check the lease again after tracking the path. A concurrent invalidation then either sees the
	// tracked path and notifies the kernel, or has already ended the lease, so that the result is
	// 0.
	if at, known := t.inodes.DentryOf(n.ID); !known || !t.track(path, grant{n, at, time.Now()}) {
		return 0
	}
	return min(fuseclient.For(c).LeaseRemaining(path, s), maxTimeout)
}

// Renamed makes the kernel revalidate the new name of a node that this mount has renamed. Otherwise
// the kernel would apply the old name's lease timeout to the new name, which has no lease. n may be
// nil.
func (t *Tracker) Renamed(n *inode.Node) {
	if n != nil && n.Leased.Load() {
		t.names.add(n.ID, inode.Dentry{})
	}
}

// track records that the kernel caches path under a lease. It returns false if too many paths are
// already tracked or waiting to be invalidated.
func (t *Tracker) track(path dfs.Path, g grant) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	old, known := t.tracked[path]
	if (!known && len(t.tracked) >= maxTracked) || t.names.full() {
		return false
	}

	if known && (old.node != g.node || old.dentry != g.dentry) {
		// Invalidate the old entry now, because it is about to be overwritten and could not be
		// found later.
		t.enqueue(old)
	}

	g.node.Leased.Store(true)
	t.tracked[path] = g
	return true
}

// invalidate handles an invalidation of a path, or of a whole subtree.
func (t *Tracker) invalidate(path dfs.Path, subtree bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if g, known := t.tracked[path]; known {
		delete(t.tracked, path)
		t.enqueue(g)
	}
	if !subtree {
		return
	}

	for p, g := range t.tracked {
		if path.Contains(p) {
			delete(t.tracked, p)
			t.enqueue(g)
		}
	}
}

func (t *Tracker) enqueue(g grant) {
	t.names.add(g.node.ID, g.dentry)
	t.attributes.add(g.node.ID, g.dentry)
}

func (t *Tracker) sweepLoop(done <-chan struct{}, unsubscribe func()) {
	defer unsubscribe()
	ticker := time.NewTicker(maxTimeout)
	defer ticker.Stop()

	for {
		select {
		case <-done:
			return
		case now := <-ticker.C:
			t.sweep(now)
		}
	}
}

// sweep stops tracking paths whose kernel cache timeout has long expired.
func (t *Tracker) sweep(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.tracked, func(_ dfs.Path, g grant) bool { return now.Sub(g.granted) > 2*maxTimeout })
}

// queue is a set of nodes to invalidate, each with the name that it had. It never drops a node.
// Instead, the tracker stops granting timeouts while the queue is full.
type queue struct {
	mu    sync.Mutex
	nodes map[uint64]inode.Dentry
	wake  chan struct{}
}

func (q *queue) add(id uint64, at inode.Dentry) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.nodes == nil {
		q.nodes = make(map[uint64]inode.Dentry)
	}
	if q.nodes[id] == (inode.Dentry{}) {
		q.nodes[id] = at
	}

	select {
	case q.wake <- struct{}{}:
	default:
	}
}

func (q *queue) full() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.nodes) >= maxTracked
}

func (q *queue) drain() (nodes map[uint64]inode.Dentry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	nodes, q.nodes = q.nodes, nil
	return nodes
}

// run calls notify for each queued node, without holding a lock. It repeats each call one to two
// seconds later. A LOOKUP or GETATTR reply that was in flight during the first call can put the
// stale data back into the kernel's cache, and there is no way to detect that.
func (q *queue) run(done <-chan struct{}, notify func(uint64, inode.Dentry)) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()

	var batch, older map[uint64]inode.Dentry
	for recent := make(map[uint64]inode.Dentry); ; {
		select {
		case <-done:
			return
		case <-q.wake:
			time.Sleep(batchDelay)
			batch = q.drain()
			maps.Copy(recent, batch)
		case <-ticker.C:
			batch = older
			older = recent
			recent = make(map[uint64]inode.Dentry)
		}

		for id, at := range batch {
			notify(id, at)
		}
	}
}
