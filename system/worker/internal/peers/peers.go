// Package peers reads file data from other workers: from those that may have it cached, and from a
// worker's ancestors in a broadcast tree. It verifies each page, and leaves a peer that is dead or
// slow for the next one. Package fetch reads from the under store whatever no peer has supplied.
//
// A read from a tree passes on the ancestors above the peer that it calls, and the peer uses no
// longer list for that read. Hops are therefore bounded and requests cannot wait in a cycle, even
// if workers disagree about the members of the cluster.
package peers

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// MaxAncestors bounds the hops of a read. A tree of 4,096 workers stays well below it.
const MaxAncestors = 64

const (
	// maxRoots is the number of a block's highest-ranked workers that are tried as its root.
	maxRoots = 4
	// callTimeout is how long a peer may take for a request that needs no under store.
	callTimeout = 4 * time.Second

	// The worker remembers its places in maxTrees trees, each for placeLifetime.
	maxTrees      = 4096
	placeLifetime = 30 * time.Second

	// A slow peer is avoided for avoidFor. For one that fails, that time doubles with each
	// consecutive failure, at most maxDoublings times.
	avoidFor     = 10 * time.Second
	maxDoublings = 3

	// A peer is a problem after problemFailures consecutive failures, by which time a dead one has
	// left the list of workers. It stays one for problemLifetime.
	problemFailures = 3
	problemLifetime = 5 * time.Minute

	// idleLifetime is how long an unused connection is kept.
	idleLifetime = 10 * time.Minute
)

// Config describes the worker that a Client belongs to. All fields but Zone are required.
type Config struct {
	Address, Zone string
	// Ring returns the live workers, or nil if they are unknown.
	Ring   func(context.Context) *placement.Ring
	Pin    *rpc.ClusterPin
	Logger *slog.Logger
}

// Counters holds a Client's statistics.
type Counters struct {
	Requests      atomic.Int64 // reads, joins, and the watchdog's samples
	ReceivedBytes atomic.Int64
	Failures      atomic.Int64 // requests that were given up because the peer was dead, slow or wrong
}

// Client is one worker's connection to the others. It is safe for concurrent use.
type Client struct {
	h    host.Host
	c    Config
	pool *rpc.Pool

	// Counters may be read at any time.
	Counters Counters

	mu      sync.Mutex
	peers   map[string]*peer // by address
	sweptAt time.Time
	places  flow.RecentMap[dfs.BlockID, place]
}

// peer is what a worker knows about another one. Client.mu guards the fields that are not atomic.
type peer struct {
	pages atomic.Uint64 // received over all streams

	usedAt, slowAt, failedAt time.Time
	failures                 int // consecutive ones, not counting those while it was avoided
	lastError                error
}

// place is this worker's position in the tree of one block.
type place struct {
	ancestors []string
	joinedAt  time.Time
}

// New returns a Client. The caller must close it.
func New(h host.Host, c Config) *Client {
	client := &Client{h: h, c: c, pool: rpc.NewPinnedPool(h, c.Pin), peers: map[string]*peer{}}
	client.places.Limit = maxTrees
	return client
}

// Close closes all connections.
func (c *Client) Close() { _ = c.pool.Close() } // Nothing was written through them.

// Ancestors joins the broadcast tree of the block at offset, and returns this worker's ancestors,
// the parent first. There are none if this worker is the root. The result must not be modified. It
// returns Unavailable if it reaches no root.
func (c *Client) Ancestors(ctx context.Context, ref *blockstore.Ref, offset int64) ([]string, error) {
	const op = "join broadcast"
	block := ref.BlockAt(offset)

	c.mu.Lock()
	known := c.places.Get(block)
	c.mu.Unlock()

	if c.within(placeLifetime, known.joinedAt) && !c.hasFailed(known.ancestors[len(known.ancestors)-1]) {
		return known.ancestors, nil
	}

	ring := c.c.Ring(ctx)
	if ring == nil {
		return nil, dfs.Errorf(dfs.Unavailable, op, ref.Name, "this worker has no list of workers: check the masters")
	}

	for _, root := range ring.Rank(block, maxRoots) {
		if root.Address == c.c.Address {
			return nil, nil
		}
		if c.hasFailed(root.Address) {
			continue
		}

		ancestors, err := c.join(ctx, root.Address, ref, offset)
		if ctx.Err() != nil {
			return nil, dfs.Wrap(ctx.Err(), op, ref.Name)
		}

		c.record(root.Address, err)
		if err == nil {
			c.mu.Lock()
			c.places.Put(block, place{ancestors, c.h.Now()})
			c.mu.Unlock()
			return ancestors, nil
		}
	}
	return nil, dfs.Errorf(dfs.Unavailable, op, ref.Name, "no root responds: check the network between the workers")
}

// join calls JoinBroadcast. It returns at least one ancestor, or an error.
func (c *Client) join(ctx context.Context, root string, ref *blockstore.Ref, offset int64) ([]string, error) {
	stub, _, err := c.connect(root)
	if err != nil {
		return nil, err
	}

	ctx, cancel := c.h.WithTimeout(ctx, callTimeout)
	defer cancel()

	file := &proto.FileRef{
		Inode: uint64(ref.File.Inode), Version: ref.File.Version, Length: ref.Length, BlockSize: ref.BlockSize,
	}
	response, err := stub.JoinBroadcast(ctx,
		&proto.JoinBroadcastRequest{File: file, Offset: offset, Address: c.c.Address, Zone: c.c.Zone})
	if err != nil {
		return nil, rpc.FromStatus(err)
	}

	if n := len(response.Ancestors); n == 0 || n > MaxAncestors {
		return nil, dfs.Errorf(dfs.Unknown, "join broadcast", root, "it named %d ancestors: see its log", n)
	}
	return response.Ancestors, nil
}

// connect prepares one request to the peer at address.
func (c *Client) connect(address string) (proto.DataClient, *peer, error) {
	c.Counters.Requests.Add(1)
	for _, idle := range c.forgetIdle() {
		c.pool.Drop(idle)
	}

	conn, err := c.pool.Get(address)
	if err != nil {
		return nil, nil, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	p := c.peers[address]
	if p == nil {
		p = &peer{}
		c.peers[address] = p
	}
	p.usedAt = c.h.Now()
	return proto.NewDataClient(conn), p, nil
}

// forgetIdle occasionally removes the peers that are not in use, and returns their addresses.
// Otherwise replaced workers would fill the pool.
func (c *Client) forgetIdle() (idle []string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.within(idleLifetime, c.sweptAt) {
		return nil
	}

	c.sweptAt = c.h.Now()
	for _, address := range slices.Sorted(maps.Keys(c.peers)) {
		if !c.within(idleLifetime, c.peers[address].usedAt) {
			delete(c.peers, address)
			idle = append(idle, address)
		}
	}
	return idle
}

// within reports whether t is less than d from now. The clock may have jumped in either direction.
func (c *Client) within(d time.Duration, t time.Time) bool { return c.h.Now().Sub(t).Abs() < d }

// record notes the outcome of a request to a peer.
func (c *Client) record(address string, err error) {
	if err != nil {
		c.Counters.Failures.Add(1)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	switch p := c.peers[address]; {
	case p == nil:
	case err == nil:
		p.failures = 0
	case err == errSlow || dfs.IsKind(err, dfs.ResourceExhausted):
		p.slowAt = c.h.Now()
	case !c.hasFailedLocked(p):
		p.failures++
		p.failedAt = c.h.Now()
		p.lastError = err
		c.c.Logger.Warn("cannot read from another worker; using other sources", "peer", address, "error", err)
	}
}

// hasFailed reports whether a peer is being avoided after a failure.
func (c *Client) hasFailed(address string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hasFailedLocked(c.peers[address])
}

func (c *Client) hasFailedLocked(p *peer) bool {
	return p != nil && p.failures > 0 && c.within(avoidFor<<min(p.failures-1, maxDoublings), p.failedAt)
}

// isSlow reports whether a peer has recently been too slow or too busy.
func (c *Client) isSlow(address string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	p := c.peers[address]
	return p != nil && c.within(avoidFor, p.slowAt)
}

// Problems describes the peers that keep failing, with a remedy. It does not block.
func (c *Client) Problems() []string {
	c.mu.Lock()
	defer c.mu.Unlock()

	var failing []string
	for address, p := range c.peers {
		if p.failures >= problemFailures && c.within(problemLifetime, p.failedAt) {
			failing = append(failing, address)
		}
	}
	if len(failing) == 0 {
		return nil
	}

	first := slices.Min(failing)
	return []string{fmt.Sprintf("it cannot read from %d of the other workers, such as %s (%v): "+
		"let the workers reach each other's addresses", len(failing), first, c.peers[first].lastError)}
}
