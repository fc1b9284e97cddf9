// Package kernelcache lets the kernel cache names and attributes for as long as the client holds a
// cache lease on them, and forwards the leading master's invalidations to the kernel.
//
// The master does not wait for the kernel to process an invalidation, because the kernel may hold a
// lock while it waits for the master. So stat(2) can briefly return old attributes. With the
// general profile, open(2) always checks with the client.
//
// The package may be used only under a supervisor. A daemon that is killed during a blocking
// invalidation cannot exit until a new daemon answers the pending requests.
package kernelcache

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

const (
	// maxTimeout limits the kernel's timeouts. The client pings the leader until they have ended,
	// and with the dataset profile only a repeated lookup shows that a file is still in use.
	maxTimeout = 10 * time.Minute
	// maxQueued is the number of unsent invalidations from which the kernel gets only the default,
	// short cache timeout.
	maxQueued = 1 << 18
	// replySeconds allows for the kernel, which starts a timeout only at the reply.
	replySeconds = 30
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

// Tracker marks the nodes that the kernel may cache for the duration of a cache lease, so that it
// can invalidate them when the lease is revoked.
type Tracker struct {
	host    host.Host
	inodes  *inode.Table
	created time.Time // inode.Node.LeasedUntil counts the seconds since then
	enabled atomic.Bool

	// The queues are separate because expiring a name waits for its directory's lock, and so for
	// requests that may be waiting for a master. Invalidating attributes never blocks.
	names, attributes queue
}

// NewTracker returns a disabled tracker.
func NewTracker(h host.Host, inodes *inode.Table) *Tracker {
	t := &Tracker{host: h, inodes: inodes, created: h.Now()}
	t.names.init(h)
	t.attributes.init(h)
	return t
}

// Start enables the tracker and forwards c's invalidations to the kernel until ctx ends. If
// resumed is set, it first invalidates live nodes, because the crashed daemon's leases are gone.
func (t *Tracker) Start(ctx context.Context, c *client.Client, kernel Kernel, resumed bool) {
	t.names.start(ctx, func(id uint64, old inode.Dentry) {
		current, known := t.inodes.DentryOf(id)
		if known && current.Name != "" {
			kernel.ExpireEntry(current.Parent, current.Name)
		}
		if known && old != current && old.Name != "" {
			kernel.ExpireEntry(old.Parent, old.Name)
		}
	})

	t.attributes.start(ctx, func(id uint64, _ inode.Dentry) {
		if t.inodes.Get(id) != nil {
			kernel.InvalidateAttributes(id)
		}
	})

	unsubscribe := fuseclient.For(c).OnInvalidate(t.invalidate)
	t.host.Go("fuse leases", func() {
		_ = t.host.NewEvent().Wait(ctx) // Only ctx ends this.
		unsubscribe()
	})

	if resumed {
		t.inodes.Each(func(n *inode.Node) {
			if !n.InSnapshot() {
				n.LeasedUntil.Store(math.MaxUint32)
				t.enqueue(n, notice{repeat: true})
			}
		})
	}
	t.enabled.Store(true)
}

// Timeout returns how long the kernel may cache n's name and attributes. s is the status that c
// fetched for n's path. Timeout returns 0 if c holds no cache lease on that status.
func (t *Tracker) Timeout(c *client.Client, n *inode.Node, s *dfs.FileStatus) time.Duration {
	if !t.enabled.Load() || t.names.full() {
		return 0
	}

	// Mark the node before checking the lease. A concurrent invalidation then either sees the mark
	// and notifies the kernel, or has already ended the lease, so that the result is 0.
	n.LeasedUntil.Store(t.seconds() + uint32(maxTimeout/time.Second) + replySeconds)
	_, remaining := fuseclient.For(c).Lease(s, maxTimeout)
	return remaining
}

func (t *Tracker) seconds() uint32 { return uint32(t.host.Now().Sub(t.created) / time.Second) }

// Renamed makes the kernel revalidate the new name of a node that this mount has renamed. Otherwise
// the kernel would apply the old name's lease timeout to the new name, which has no lease. n may be
// nil.
func (t *Tracker) Renamed(n *inode.Node) {
	if n != nil && n.LeasedUntil.Load() != 0 {
		t.names.add(n.ID, notice{repeat: true})
	}
}

// invalidate handles an invalidation from the client, which holds its mutex.
func (t *Tracker) invalidate(path dfs.Path, scope fuseclient.Scope) {
	depth := 0
	switch scope {
	case fuseclient.Children:
		depth = 1
	case fuseclient.Tree:
		depth = math.MaxInt
	}

	now := t.seconds()
	t.inodes.Walk(path, depth, func(n *inode.Node, at inode.Dentry) {
		if until := n.LeasedUntil.Load(); until > now {
			// Only a node that was marked within replySeconds can have a reply in flight.
			t.enqueue(n, notice{at: at, repeat: until-now >= uint32(maxTimeout/time.Second)})
		}
	})
}

func (t *Tracker) enqueue(n *inode.Node, x notice) {
	t.names.add(n.ID, x)
	t.attributes.add(n.ID, x)
}

// notice is the invalidation of one node.
type notice struct {
	at     inode.Dentry // the name that the node had
	repeat bool         // see queue.start
}

// queue is a set of nodes to invalidate. It never drops a node. Instead, the tracker stops
// granting timeouts while the queue is full.
type queue struct {
	host host.Host

	mu    sync.Mutex
	nodes map[uint64]notice
	added host.Event // set while nodes is not empty
}

func (q *queue) init(h host.Host) {
	q.host = h
	q.added = h.NewEvent()
}

func (q *queue) add(id uint64, x notice) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.nodes == nil {
		q.nodes = make(map[uint64]notice)
	}

	queued := q.nodes[id]
	q.nodes[id] = notice{at: cmp.Or(queued.at, x.at), repeat: queued.repeat || x.repeat}
	q.added.Set()
}

func (q *queue) full() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.nodes) >= maxQueued
}

func (q *queue) drain() (nodes map[uint64]notice) {
	q.mu.Lock()
	defer q.mu.Unlock()
	nodes, q.nodes = q.nodes, nil
	q.added = q.host.NewEvent()
	return nodes
}

// await waits until the queue is not empty, for at most limit. It reports whether that happened.
func (q *queue) await(ctx context.Context, limit time.Duration) bool {
	q.mu.Lock()
	added := q.added
	q.mu.Unlock()

	ctx, cancel := q.host.WithTimeout(ctx, limit)
	defer cancel()
	return added.Wait(ctx) == nil
}

// start calls notify for each queued node, without holding a lock, until ctx ends. It repeats the
// call one to two seconds later if a LOOKUP or GETATTR reply may have been in flight. Such a reply
// can put the stale data back into the kernel's cache, and there is no way to detect that.
func (q *queue) start(ctx context.Context, notify func(uint64, inode.Dentry)) {
	q.host.Go("fuse invalidations", func() { q.run(ctx, notify) })
}

func (q *queue) run(ctx context.Context, notify func(uint64, inode.Dentry)) {
	var batch, older map[uint64]notice
	recent := make(map[uint64]notice)
	repeated := q.host.Now()

	for ctx.Err() == nil {
		if remaining := time.Second - q.host.Now().Sub(repeated); remaining > 0 && q.await(ctx, remaining) {
			_ = q.host.Sleep(ctx, batchDelay) // The loop checks ctx.
			batch = q.drain()
			for id, x := range batch {
				if x.repeat {
					recent[id] = x
				}
			}
		} else {
			batch = older
			older = recent
			recent = make(map[uint64]notice)
			repeated = q.host.Now()
		}

		for _, id := range slices.Sorted(maps.Keys(batch)) {
			notify(id, batch[id].at)
		}
	}
}
