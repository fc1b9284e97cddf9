package client

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Client is one identity's view of a cluster. The zero value is of no use: make the first one with New, others with As.
//
// A view holds nothing that must be given back, beside what all views share. mu guards memory, and is not held while
// anything waits.
type Client struct {
	core      *core
	who       dfs.Identity
	reads     *rpc.Caller // without a session
	anyMaster *rpc.Caller // the same for followers; nil: the leader gets all reads

	mu        sync.Mutex
	mutations [routes]*rpc.Caller // of the current sessions; nil before the first mutation
}

// core is what all identities of a client share.
// Everything in it is made by New and lives until Close. Its parts have locks of their own; itself it needs none.
type core struct {
	h        host.Host
	cfg      Config
	conns    *rpc.Pool
	masters  *masters
	sessions [routes]*sessions // apart, since a slow mutation keeps the master from forgetting all later answers
	workers  *workerList
	near     *neighbours
	keeps    *keeps
	statuses *statuses // kept with Config.KeepStatuses alone; locks go by the same watch

	slowRename atomic.Int64 // when one was too slow for a batch, in nanoseconds of the date
	locks      *locks
	own        *rpc.Caller // for questions on behalf of no view
	budget     *retryBudget
	replay     *host.Semaphore // bytes kept by writers, to be sent again should a worker die
	ahead      allowance
	stats      counters
	accessed   accessed

	farewells *host.Semaphore // that are being repeated

	life context.Context // ends at Close
	end  context.CancelFunc
}

// New makes a client. It talks to nobody yet, so that it succeeds while the cluster is down; close it in the end. What is
// missing in cfg is InvalidArgument.
//
// It starts no task. The first mutation of each route starts one that keeps the session, until Close.
func New(cfg Config) (*Client, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	h := cfg.Host
	c := &core{h: h, cfg: cfg, budget: newRetryBudget(h.Now()), near: newNeighbours(h, cfg.NotLocal)}
	c.replay = host.NewSemaphore(h, maxReplayBytes)
	c.farewells = host.NewSemaphore(h, maxFarewells)
	c.ahead.limit = cfg.ReadBufferBytes
	c.connect()
	c.keeps = newKeeps(c.life, h)
	for way := range c.sessions {
		c.sessions[way] = newSessions(c)
	}
	c.statuses = newStatuses(c)
	c.own = &rpc.Caller{Identity: rpc.IdentityToProto(cfg.Identity)}
	first := c.as(cfg.Identity)
	c.locks = newLocks(first)
	return first, nil
}

// connect begins the client's life, and makes its ways to masters and workers, or takes the carrier's.
func (c *core) connect() {
	cfg := c.cfg
	if cfg.Carrier != nil {
		carrier := cfg.Carrier.core
		c.life, c.end = c.h.WithCancel(carrier.life)
		c.conns, c.masters, c.workers = carrier.conns, carrier.masters, carrier.workers
		return
	}
	c.life, c.end = c.h.WithCancel(context.Background())
	c.conns, c.workers = rpc.NewPinnedPool(c.h, cfg.Pin), newWorkerList(c)
	cfg.Coalescer.Observe = func(answer *pb.ResultBatch) { c.workers.observe(answer.WorkersVersion) }
	c.masters = newMasters(c.h, c.conns, cfg)
}

// refusal is not nil once the client is closed, which a carrier's connections know nothing of.
func (c *core) refusal() error {
	if c.cfg.Carrier != nil && c.life.Err() != nil {
		return dfs.Errorf(dfs.Canceled, "call", "", "the client is closed")
	}
	return nil
}

// leader is that of the masters, for a client that is not closed.
func (c *core) leader() (*master, error) {
	if err := c.refusal(); err != nil {
		return nil, err
	}
	return c.masters.leader()
}

// as makes a view that has its own identity and Callers, and shares all else.
func (c *core) as(who dfs.Identity) *Client {
	return &Client{core: c, who: who, reads: &rpc.Caller{Identity: rpc.IdentityToProto(who)}}
}

// As is this client on another identity's behalf. It shares everything else, the closing too. Keep it: operations of one
// view travel together.
// The identity is taken as it is given: whoever uses this has established it, as a gateway does for its users.
func (c *Client) As(who dfs.Identity) *Client { return c.core.as(who) }

// Consistency is what the answers to metadata reads rest on. Changes are the same with all of them.
type Consistency int

// The consistencies.
const (
	// Linearizable reads see every change that was acknowledged before they began, by whomever. The leader proves to each that a
	// quorum still follows it, once for all reads that wait.
	Linearizable = Consistency(pb.Consistency_LINEARIZABLE)
	// Lease reads are content with a proof of the last 100 ms. They can miss what another leader has done in that time, when
	// the one that answers was cut off and does not know yet.
	Lease = Consistency(pb.Consistency_LEASE)
	// Stale reads are answered by whoever believes that it leads, without any proof. A leader that was cut off goes on believing for
	// 200 ms, and one whose machine stood still until it looks at its clock.
	Stale = Consistency(pb.Consistency_STALE)
	// Followers is Linearizable with statuses and listings answered by a master that does not lead, which takes that work off the leader. A read takes one
	// more round trip, and up to 40 ms right after the last change of a quiet cluster. What a follower cannot answer goes to the leader. A follower
	// does not know which files are hot, so files that are opened this way are not read from their further copies.
	Followers Consistency = -1
)

// Reading is this client with metadata reads of another consistency. It shares everything else, as As does, whose views are
// Linearizable again. Keep it.
func (c *Client) Reading(consistency Consistency) *Client {
	view := c.core.as(c.who)
	if consistency == Followers {
		view.anyMaster = &rpc.Caller{Identity: view.reads.Identity, AnyMaster: true}
	} else {
		view.reads.Consistency = pb.Consistency(consistency)
	}
	return view
}

// AsGateway returns a view of c for a FUSE mount that c's user runs; see dfs.Identity.Gateway. It
// reads with the same consistency as c.
func (c *Client) AsGateway() *Client {
	who := c.who
	who.Gateway = who.User
	consistency := Consistency(c.reads.Consistency)
	if c.anyMaster != nil {
		consistency = Followers
	}
	return c.As(who).Reading(consistency)
}

// Identity is on whose behalf this client works.
func (c *Client) Identity() dfs.Identity { return c.who }

// ClusterPin returns the pin that binds this client to its cluster.
func (c *Client) ClusterPin() *rpc.ClusterPin { return c.core.cfg.Pin }

// Close ends the client and all views of it. Operations under way fail with Canceled, later ones too; open Files and
// Writers fail with their next request. It does not end the sessions at the master, which forgets them by itself. It may
// be called more than once.
// Its error is of connections that failed to close; the client is closed all the same. With a carrier, what is under way
// goes on to its end, so close Files and Writers first.
func (c *Client) Close() error {
	if c.core.end(); c.core.cfg.Carrier != nil {
		return nil
	}
	c.core.masters.close()
	return c.core.conns.Close()
}

// caller is the Caller of this view's mutations in session s, the same one every time, so that they share batches: the
// coalescer tells callers apart by their pointers. A session that was replaced gets its Caller anew, for mutations that
// are still being retried in it.
//
// Two sessions at a time are possible while one is being replaced; the view remembers the Caller of the one asked for last.
func (c *Client) caller(s *session, way route) *rpc.Caller {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.mutations[way]; known != nil && known.Session == s.id {
		return known
	}
	made := &rpc.Caller{Identity: c.reads.Identity, Session: s.id, AckedBelow: s.ackedBelow}
	if way == alone {
		made.MaxTimeout = sharedPatience // of those that are tried in a batch first
	}
	c.mutations[way] = made
	return made
}

// read executes an operation that changes nothing, outside of any session. It may be executed more than once. Its errors
// have no path of the caller's yet.
// It may be answered by any execution of it, and is never in doubt.
func (c *Client) read(ctx context.Context, operation *pb.Operation, way route) (*pb.Result, error) {
	if c.anyMaster != nil && rpc.ForAnyMaster(operation) && c.core.refusal() == nil {
		if result, answered, err := c.readAtFollower(ctx, operation, way); answered {
			return result, err
		}
	}
	result, _, err := c.core.execute(ctx, c.reads, operation, way)
	return result, err
}
