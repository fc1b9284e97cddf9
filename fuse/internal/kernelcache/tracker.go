// Package kernelcache lets the kernel cache names and attributes for as long as the client holds a
// cache lease on them, and forwards the leader's invalidations to the kernel.
//
// The leader does not wait for the kernel, because the kernel may be waiting for the leader. So
// stat(2) can briefly return old attributes. open(2) always checks with the client.
//
// This requires the supervisor. A daemon that is killed during a blocking invalidation cannot exit
// until a new daemon answers the pending requests.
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
	// maxTracked bounds the tracked paths. Beyond it, the kernel gets the default timeout.
	maxTracked = 1 << 18
	maxTimeout = 30 * time.Second
	// batchDelay delays invalidations. Most are caused by this mount's own changes, and after the
	// delay the directory is unlocked and removed nodes have been forgotten.
	batchDelay = 10 * time.Millisecond
)

// Kernel receives invalidations.
type Kernel interface {
	InvalidateAttributes(node uint64)
	ExpireEntry(parent uint64, name string)
}

// Tracker records the paths for which the kernel was given a long timeout. It grants none until it
// is enabled.
type Tracker struct {
	inodes  *inode.Table
	enabled atomic.Bool

	mu      sync.Mutex // acquired while the client holds its own mutex
	tracked map[dfs.Path]grant

	// The queues are separate because expiring a name waits for its directory's lock, and so for
	// requests that may be waiting for a master. Invalidating attributes never blocks.
	names, attributes queue
}

// grant is a long timeout given to the kernel.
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
// resumed is set, it first invalidates every node, because the crashed daemon's leases are gone.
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
			n.Leased.Store(true)
			t.enqueue(grant{node: n})
		})
	}
	t.enabled.Store(true)
}

// Enabled reports whether Start has been called.
func (t *Tracker) Enabled() bool { return t.enabled.Load() }

// Timeout returns how long the kernel may cache that n is at path with status s, which c fetched.
// It returns 0 if no lease covers that.
func (t *Tracker) Timeout(c *client.Client, n *inode.Node, path dfs.Path, s *dfs.FileStatus) time.Duration {
	if s.Links > 1 && !s.IsDir() { // the file can be changed through another path
		return 0
	}
	// Track the path before checking the lease. An invalidation then either finds the path or has
	// already ended the lease.
	if at, known := t.inodes.DentryOf(n.ID); !known || !t.track(path, grant{n, at, time.Now()}) {
		return 0
	}
	return min(fuseclient.For(c).LeaseRemaining(path, s), maxTimeout)
}

// Renamed expires the name of a node that this mount has renamed. The kernel carries the long
// timeout over to the new name, which no lease covers. n may be nil.
func (t *Tracker) Renamed(n *inode.Node) {
	if n != nil && n.Leased.Load() {
		t.names.add(n.ID, inode.Dentry{})
	}
}

// track records a grant, unless too many are tracked or queued.
func (t *Tracker) track(path dfs.Path, g grant) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, known := t.tracked[path]
	if !known && len(t.tracked) >= maxTracked || t.names.full() {
		return false
	}
	if known && (old.node != g.node || old.dentry != g.dentry) {
		t.enqueue(old) // no later invalidation would find it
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

// sweep drops grants that expired long ago.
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

// run calls notify for queued nodes, without holding a lock. It repeats each call after one or two
// seconds, because a reply that was in flight can restore the timeout, and the kernel does not
// report when it has processed a reply.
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
			batch, older, recent = older, recent, make(map[uint64]inode.Dentry)
		}
		for id, at := range batch {
			notify(id, at)
		}
	}
}
