// Package session executes metadata operations for a client. It finds the leader, retries with
// backoff, and numbers mutations within sessions so that each takes effect exactly once.
//
// A Conn holds the connections and sessions of one client, and a View adds an identity. View.Read
// and View.Mutate hand an operation to Conn.Execute, which makes attempts until one gets a final
// response. Fast operations are sent in batches (the Batched route), and slow ones in their own
// RPCs (the Unary route).
//
// Each route has its own session. The master keeps a mutation's response until all earlier
// mutations of the session have ended, so in a shared session one slow mutation would make it keep
// the responses of many fast ones.
package session

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Defaults for Config.
const (
	DefaultTimeout            = 30 * time.Second
	DefaultKeepAlive          = 30 * time.Second
	DefaultWorkerListAge      = 30 * time.Second
	DefaultReadaheadBytes     = 2 << 30
	DefaultReadBufferBytes    = 512 << 20
	DefaultMetadataCacheBytes = 512 << 20
)

// Config holds the settings of client.Config that the internal packages use.
type Config struct {
	Host                host.Host
	Masters             []string
	Identity            dfs.Identity
	Name                string
	Machine, Zone       string
	Timeout             time.Duration
	KeepAlive           time.Duration
	WorkerListAge       time.Duration
	ReadType            dfs.ReadType
	ReadaheadBytes      int64
	DisablePrefetch     bool
	ReadBufferBytes     int64
	DisableShortCircuit bool
	MetadataCache       bool
	MetadataCacheBytes  int64
	TrustListings       bool
	Pin                 *rpc.ClusterPin
	Coalescer           rpc.CoalescerConfig
}

func (c *Config) setDefaults() {
	if c.Host == nil {
		c.Host = host.NewReal()
	}
	if c.Pin == nil {
		c.Pin = new(rpc.ClusterPin)
	}

	machine, zone := c.Host.Locality()
	c.Machine, c.Zone = cmp.Or(c.Machine, machine), cmp.Or(c.Zone, zone)
	c.Name = cmp.Or(c.Name, "forebay-client")
	setDefault(&c.Timeout, DefaultTimeout)
	setDefault(&c.KeepAlive, DefaultKeepAlive)
	setDefault(&c.WorkerListAge, DefaultWorkerListAge)
	setDefault(&c.ReadaheadBytes, DefaultReadaheadBytes)
	setDefault(&c.ReadBufferBytes, DefaultReadBufferBytes)
	setDefault(&c.MetadataCacheBytes, DefaultMetadataCacheBytes)
	setDefault(&c.Coalescer.CallTimeout, c.Timeout)
}

func setDefault[T int64 | time.Duration](value *T, fallback T) {
	if *value <= 0 {
		*value = fallback
	}
}

// Counters are the counters behind client.Stats.
type Counters struct {
	BytesRead, BytesFromCache, BytesLocal, BytesWritten atomic.Int64
	Failovers, CorruptChunks                            atomic.Int64
	MetadataCacheHits, MetadataCacheMisses              atomic.Int64
	LockRequests, LocksLost, AccessesNoted              atomic.Int64
}

// Cache is the interface through which a metadata cache takes part in operations.
type Cache interface {
	// Stat returns the status of path, from the cache if possible.
	Stat(ctx context.Context, view *View, path dfs.Path, need Need) (*dfs.FileStatus, error)
	// Cached returns the cached status of path, or nil.
	Cached(view *View, path dfs.Path) *dfs.FileStatus
	// List executes list, which it may modify, and caches the page if possible. It also returns
	// the page's entries.
	List(ctx context.Context, view *View, list *pb.ListStatus) (*pb.Result, []*dfs.FileStatus, error)
	// Mutated is called after a mutation has ended.
	Mutated(mutation *pb.Operation, result *pb.Result)
}

// Snapshots is the interface through which reads in dataset snapshots bypass the masters.
type Snapshots interface {
	// Read executes a read in its snapshot, or else with View.ReadAtMaster.
	Read(ctx context.Context, view *View, operation *pb.Operation, route Route) (*pb.Result, error)
	// Covers reports whether path is known to be in a snapshot, or may be one or their directory.
	Covers(view *View, path dfs.Path) bool
	// Token returns the latest token for a file in a snapshot. It asks a master only if the client
	// has no other snapshot token than refused, which may be nil.
	Token(ctx context.Context, f *pb.FileRef, refused []byte) ([]byte, error)
	// Pin executes one step of set, which only pins or unpins, at the entry top of a snapshot.
	Pin(ctx context.Context, view *View, top *dfs.FileStatus, set *pb.SetAttribute) (*pb.Result, error)
	// Free executes free at the entry top of a snapshot.
	Free(ctx context.Context, view *View, top *dfs.FileStatus, free *pb.Free) (*pb.Result, error)
}

// Conn holds what all identities of a client share. It is safe for concurrent use.
type Conn struct {
	Host   host.Host
	Config Config
	// Context ends at Close.
	Context  context.Context
	Sessions [numRoutes]*Manager
	// OwnCaller has the identity in Config. It is used for the client's internal requests, such as
	// listing workers.
	OwnCaller *rpc.Caller
	Counters  Counters
	// Walker is the base of the client's values of ListStatus.walker.
	Walker uint64
	// Hard suspends Config.Timeout while the masters are down or overloaded, or an under store is
	// away, as a hard NFS mount does. Operations then wait until their context ends.
	Hard atomic.Bool

	// These three are optional, and must be set before the first operation.
	// OnWorkersVersion receives the version of the worker list from every response.
	Cache            Cache
	Snapshots        Snapshots
	OnWorkersVersion func(version uint64)

	end             context.CancelFunc
	sharesTransport bool
	conns           *rpc.Pool
	masters         *masters
	tokens          *tokens
	storeOutage     atomic.Pointer[storeOutage]
	slowRename      atomic.Int64 // when a rename last timed out in a batch, in Unix nanoseconds
}

// NewConn returns a Conn without contacting the cluster. If transport is not nil, the Conn uses its
// connections.
func NewConn(cfg Config, transport *Conn) (*Conn, error) {
	parent := context.Background()
	if transport != nil {
		cfg.Host = transport.Host
		cfg.Masters = transport.Config.Masters
		cfg.Pin = transport.Config.Pin
		parent = transport.Context
	}

	if len(cfg.Masters) == 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "make client", "",
			"no master address was given: set at least one host:port, with --master or FOREBAY_MASTERS")
	}

	cfg.setDefaults()
	c := &Conn{
		Host: cfg.Host, Config: cfg, OwnCaller: &rpc.Caller{Identity: rpc.IdentityToProto(cfg.Identity)},
		Walker: cfg.Host.Rand().Uint64(),
	}
	c.Context, c.end = c.Host.WithCancel(parent)

	if transport != nil {
		c.sharesTransport = true
		c.conns = transport.conns
		c.masters = transport.masters
		c.tokens = transport.tokens
	} else {
		c.tokens = &tokens{}
		cfg.Coalescer.Observe = func(response *pb.ResultBatch) {
			if response.BlockTokens && !c.TokensRequired() {
				c.tokens.required.Store(true)
			}
			if c.OnWorkersVersion != nil {
				c.OnWorkersVersion(response.WorkersVersion)
			}
		}

		c.conns = rpc.NewPinnedPool(c.Host, cfg.Pin)
		c.masters = newMasters(c.Host, c.conns, cfg)
		c.Host.Go("follow-membership", func() { c.masters.followMembership(c.Context) })
	}

	for route := range c.Sessions {
		c.Sessions[route] = newManager(c)
	}
	return c, nil
}

// Close ends c.Context and closes the connections, unless they belong to another Conn. The master
// expires the sessions by itself.
func (c *Conn) Close() error {
	c.end()
	if c.sharesTransport {
		return nil
	}
	c.masters.close()
	return c.conns.Close()
}

// RememberMasters adds the addresses of masters that an earlier process has learned.
func (c *Conn) RememberMasters(addresses []string) { c.masters.finder.Remember(addresses) }

// Masters returns the addresses of all masters that the client knows. The caller must not modify
// them.
func (c *Conn) Masters() []string {
	addresses, _ := c.masters.finder.Masters()
	return addresses
}

// MasterFailed records that the master at address failed a request with err, so that the next
// request goes to the leader that err names, or else to another master.
func (c *Conn) MasterFailed(address string, err error) {
	c.masters.failed(address, rpc.LeaderHint(err))
}

// OpenCallbacks opens a callback stream to m that lasts as long as ctx. Clients that share a
// transport share one gRPC stream. The caller must call done, even after an error.
func (c *Conn) OpenCallbacks(ctx context.Context, m *Master) (stream CallbackStream, done func(), err error) {
	if c.sharesTransport {
		ch := m.channel(ctx, c.Host)
		return ch, ch.leave, nil
	}
	stream, err = m.callbacks.Open(ctx)
	return stream, func() {}, err
}

// DataClient returns a stub for the worker at address. Its calls count toward the limits of user,
// which is empty for the connection's own.
func (c *Conn) DataClient(address, user string) (pb.DataClient, error) {
	if err := c.checkOpen(); err != nil {
		return nil, err
	}
	conn, err := c.conns.Get(address)
	if err != nil {
		return nil, err
	}
	return pb.NewDataClient(renewingConn{conn, c, user}), nil
}

// SnapshotsClient returns a stub for the worker at address.
func (c *Conn) SnapshotsClient(address string) (pb.DatasetSnapshotsClient, error) {
	conn, err := c.conns.Get(address)
	if err != nil {
		return nil, err
	}
	return pb.NewDatasetSnapshotsClient(conn), nil
}

// checkOpen returns an error if c is closed but its shared transport may still be open.
func (c *Conn) checkOpen() error {
	if c.sharesTransport && c.Context.Err() != nil {
		return dfs.Errorf(dfs.Canceled, "call", "", "the client is closed")
	}
	return nil
}

// Leader returns the presumed leader, or Canceled if c is closed.
func (c *Conn) Leader() (*Master, error) {
	if err := c.checkOpen(); err != nil {
		return nil, err
	}
	return c.masters.leader()
}
