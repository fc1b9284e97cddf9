package session

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/tracing"
)

// A follower read gives up after followerTimeout. Reads then go to the leader for followerRest, and
// after that to the next follower.
const (
	followerTimeout = 500 * time.Millisecond
	followerRest    = 2 * time.Second
)

// follower returns the master for follower reads, or nil to use the leader. A client keeps using
// one randomly chosen follower, so that its reads share batches. The choice is stored as an offset
// from the presumed leader in the list of masters, so it never selects that leader.
func (m *masters) follower() *Master {
	m.mu.Lock()
	defer m.mu.Unlock()

	addresses, leader := m.finder.Masters()
	n := len(addresses)
	if rested := m.h.Now().Sub(m.followerFailed); n < 2 || (rested >= 0 && rested < followerRest) {
		return nil
	}
	if m.followerOffset == 0 {
		m.followerOffset = 1 + m.h.Rand().IntN(n-1)
	}

	// On error, return nil. The read then goes to the leader, which reports the error.
	found, _ := m.getLocked(addresses[(leader+1+m.followerOffset%(n-1))%n])
	return found
}

// followerFailure moves on to the next follower after a read that began at begun has failed.
// Concurrent failures count once.
func (m *masters) followerFailure(begun time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// followerFailed can lie in the future if the clock was set back. Overwrite it then too.
	if now := m.h.Now(); m.followerFailed.Before(begun) || m.followerFailed.After(now) {
		m.followerFailed = now
		m.followerOffset++
	}
}

// readAtFollower tries a read once at a follower. answered is true only on success or for an error
// about the path, such as NotFound. Any other error may be specific to that follower, so the caller
// then retries at the leader.
func (c *View) readAtFollower(
	ctx context.Context, operation *pb.Operation, route Route,
) (result *pb.Result, answered bool, err error) {
	m := c.Conn.masters.follower()
	begun := c.Conn.Host.Now()
	if m == nil {
		return nil, false, nil
	}

	bounded, cancel := c.Conn.Host.WithTimeout(ctx, followerTimeout)
	defer cancel()

	result, err = m.do(bounded, c.anyMaster, operation, route, int64(followerTimeout))
	switch kind := dfs.KindOf(err); {
	case err == nil, kind == dfs.NotFound, kind == dfs.NotDirectory, kind == dfs.PermissionDenied:
		return result, true, err
	case result == nil && ctx.Err() == nil:
		// Switch followers only if the whole call failed, not just this operation.
		c.Conn.masters.followerFailure(begun)
	}
	return nil, false, nil
}

// masters holds the streams to the masters and tracks the leader. mu is not held during RPCs.
type masters struct {
	h      host.Host
	conns  *rpc.Pool
	finder *rpc.LeaderFinder
	cfg    rpc.CoalescerConfig
	outage *outage

	heard     atomic.Bool           // a batch has succeeded since followMembership last looked
	redirects *host.Queue[struct{}] // wakes followMembership

	mu     sync.Mutex
	cached map[string]*Master
	closed bool
	probes int // counts calls of another, so that it rotates through the masters

	followerOffset int // offset of the chosen follower from the leader; 0 if not chosen yet
	followerFailed time.Time
}

// Master holds the streams to one master.
type Master struct {
	Address   string
	Stream    *rpc.Coalescer
	callbacks pb.CallbacksClient

	mu  sync.Mutex
	mux *mux // the latest stream that multiplexes the clients' callback streams, or nil
}

func newMasters(h host.Host, conns *rpc.Pool, cfg Config) *masters {
	return &masters{
		h: h, conns: conns, cfg: cfg.Coalescer, finder: rpc.NewLeaderFinder(cfg.Masters),
		outage: newOutage(h), cached: make(map[string]*Master), redirects: host.NewQueue[struct{}](h, 1),
	}
}

// leader returns the presumed leader. It returns Canceled after close.
func (m *masters) leader() (*Master, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.getLocked(m.finder.Leader())
}

// getLocked returns the master at address, creating its Coalescer on first use.
func (m *masters) getLocked(address string) (*Master, error) {
	if cached := m.cached[address]; cached != nil {
		return cached, nil
	}
	if m.closed {
		return nil, dfs.Errorf(dfs.Canceled, "call master", address, "the client is closed")
	}

	conn, err := m.conns.Get(address)
	if err != nil {
		return nil, err
	}

	created := &Master{
		Address: address, Stream: rpc.NewCoalescer(m.h, pb.NewMetadataClient(conn), m.coalescerConfig(address)),
		callbacks: pb.NewCallbacksClient(conn),
	}
	m.cached[address] = created
	return created, nil
}

// coalescerConfig returns the configuration for the master at address.
func (m *masters) coalescerConfig(address string) rpc.CoalescerConfig {
	cfg := m.cfg
	cfg.Replaced = func(ctx context.Context) bool { return m.replaced(ctx, address) }
	cfg.MastersVersion = m.finder.Version

	cfg.Observe = func(response *pb.ResultBatch) {
		if response.Error == nil && !m.heard.Load() {
			m.heard.Store(true)
		}
		m.finder.Learn(address, response.Masters)
		if m.cfg.Observe != nil {
			m.cfg.Observe(response)
		}
	}
	return cfg
}

// The timing of followMembership.
const (
	membershipInterval = 15 * time.Second
	// redirectDelay gives the request that was redirected time to fetch the list itself.
	redirectDelay = 250 * time.Millisecond
)

// followMembership keeps the list of masters current until ctx ends. The list comes with the
// responses to batches, so this sends an empty one if the client has been idle, or has only used
// other services since it was redirected to another leader.
func (m *masters) followMembership(ctx context.Context) {
	for {
		idle, cancel := m.h.WithTimeout(ctx, membershipInterval)
		_, _ = m.redirects.Recv(idle) // The next step notices the end of ctx.
		cancel()

		if m.h.Sleep(ctx, redirectDelay) != nil {
			return
		}
		if !m.heard.Swap(false) {
			m.fetchMembership(ctx)
		}
	}
}

// fetchMembership sends an empty batch to the presumed leader.
func (m *masters) fetchMembership(ctx context.Context) {
	leader, err := m.leader()
	if err != nil {
		return
	}

	err = leader.Stream.Probe(ctx, replacedTimeout)
	if dfs.IsKind(err, dfs.NotLeader) || dfs.IsKind(err, dfs.Unavailable) {
		m.failed(leader.Address, rpc.LeaderHint(err))
	}
	m.heard.Store(false)
}

// failed is like rpc.LeaderFinder.Failed, but also has the membership fetched from a new leader.
func (m *masters) failed(address, hint string) {
	m.finder.Failed(address, hint)
	if hint != "" {
		m.heard.Store(false)
		m.redirects.TrySend(struct{}{})
	}
}

// replacedTimeout limits a probe of another master, which may also be down.
const replacedTimeout = time.Second

// replaced asks another master whether the unresponsive master at address is still the leader. If
// not, it switches to the new leader and returns true. That detects a failover sooner than waiting
// for requests to a dead machine to time out.
func (m *masters) replaced(ctx context.Context, address string) bool {
	other, err := m.another(address)
	if err != nil || other.Address == address { // There is no other master.
		return false
	}

	leader := other.Address
	if err := other.Stream.Probe(ctx, replacedTimeout); err != nil {
		leader = rpc.LeaderHint(err)
	}
	if leader == "" || leader == address {
		return false
	}

	m.failed(address, leader)
	return true
}

// another returns a master other than the one at address, choosing a different one on each call. If
// there is only one master, it returns that.
func (m *masters) another(address string) (*Master, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	addresses, _ := m.finder.Masters()
	next := slices.Index(addresses, address) + 1
	if others := len(addresses) - 1; others > 0 {
		next += m.probes % others
	}
	m.probes++
	return m.getLocked(addresses[next%len(addresses)])
}

// close fails all in-flight and future operations with Canceled.
func (m *masters) close() {
	m.mu.Lock()
	m.closed = true
	cached := m.cached
	m.cached = make(map[string]*Master)
	m.mu.Unlock()
	for _, address := range slices.Sorted(maps.Keys(cached)) {
		cached[address].Stream.Close()
	}
}

// Route selects how an operation is sent.
type Route int

const (
	Batched Route = iota // in a batch with other operations; for fast operations
	Unary                // in its own RPC; for slow operations and large responses
	numRoutes
)

// do executes operation once at this master. timeoutNs applies only to the Unary route. A
// traced operation always takes that route, because an RPC can belong to only one trace.
func (m *Master) do(
	ctx context.Context, caller *rpc.Caller, operation *pb.Operation, route Route, timeoutNs int64,
) (*pb.Result, error) {
	if route == Batched && !tracing.Active(ctx) {
		return m.Stream.Do(ctx, caller, operation)
	}

	batch := &pb.OperationBatch{
		Session: caller.Session, Identity: caller.Identity, TimeoutNs: timeoutNs,
		Operations:  []*pb.Operation{operation},
		Consistency: caller.Consistency, AnyMaster: caller.AnyMaster,
	}

	if caller.AckedBelow != nil {
		batch.AckedBelow = caller.AckedBelow()
	}

	answer, err := m.Stream.Call(ctx, batch)
	if err != nil {
		return nil, err
	}

	if err := rpc.ErrorFromProto(answer.Error); err != nil {
		return nil, err
	}
	if len(answer.Results) != 1 {
		return nil, dfs.Errorf(dfs.Unknown, "call master", m.Address, "%d results for one operation: see its log",
			len(answer.Results))
	}
	return answer.Results[0], rpc.ErrorFromProto(answer.Results[0].Error)
}
