package client

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/metacache"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/client/internal/snapshots"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security/transport"
)

// Defaults for Config.
const (
	DefaultTimeout         = session.DefaultTimeout
	DefaultKeepAlive       = session.DefaultKeepAlive
	DefaultWorkerListAge   = session.DefaultWorkerListAge
	DefaultReadaheadBytes  = session.DefaultReadaheadBytes
	DefaultReadBufferBytes = session.DefaultReadBufferBytes
)

// Config configures a Client. Only Masters is required; zero values select the defaults.
type Config struct {
	// Masters lists the masters' addresses as "host:port". One live master is enough.
	Masters []string
	// Credentials are needed for a cluster that uses TLS. On loopback, the kernel identifies the
	// process's user instead.
	Credentials Credentials
	// Identity is the user on whose behalf the client acts. Only admins, gateways and workers may
	// name a user other than the owner of their credential, who is the default.
	Identity dfs.Identity
	// Name identifies the client in listings of sessions and locks.
	Name string
	// Machine and Zone say where the client runs, so that data in demand is served from
	// there. The defaults are FOREBAY_LOCALITY_MACHINE and FOREBAY_LOCALITY_ZONE. Without those,
	// the machine is that of the workers in the same network namespace.
	Machine, Zone string
	// Timeout limits operations whose context has no deadline. The default is 30 s.
	Timeout time.Duration

	// ReadType, WriteType, BlockSizeBytes and DurableReplicas are the defaults for WithReadType,
	// WithWriteType, WithBlockSize and WithDurableReplicas.
	ReadType        dfs.ReadType
	WriteType       dfs.WriteType
	BlockSizeBytes  int64
	DurableReplicas int32
	// Umask has the permission bits that new files, directories and missing parents do not get,
	// unless they inherit a default ACL. Dial sets it to the umask of the process.
	Umask uint32
	// CompleteListings makes List, WalkDir and FS fail for a directory that has under-store entries
	// without a path that may have data. Dial sets it. See WithUnmappable.
	CompleteListings bool

	// ReadaheadBytes limits the readahead window of one file. The default is 2 GiB.
	ReadaheadBytes int64
	// ReadBufferBytes limits the readahead of all open files together. The default is 512 MiB.
	ReadBufferBytes int64
	// DisableShortCircuit streams all data from workers, instead of reading the cache files of a
	// worker on this machine directly.
	DisableShortCircuit bool
	// DisablePrefetch stops workers from fetching the other small files of a directory
	// after this client has read several that were not cached.
	DisablePrefetch bool
	// MetadataCache caches the results of Stat under leases from the leader, without weakening
	// consistency. When another client changes a cached file, the change waits until this client
	// has acknowledged the invalidation. Another program's change in an under store reaches a
	// cached status within the sync interval; with dfs.SyncAuto, Open and Resolve do not wait for
	// that.
	MetadataCache bool
	// MetadataCacheBytes limits the memory of that cache, in which a file takes about 150 bytes.
	// The default is 512 MiB.
	MetadataCacheBytes int64
	// TrustListings lets Stat and Open rely on any listing within the sync interval, also for a
	// missing name, as if all the client's work were bulk work. With an explicit sync interval,
	// MetadataCache implies it.
	TrustListings bool

	// KeepAlive is the interval at which sessions are renewed. The default is 30 s.
	KeepAlive time.Duration
	// WorkerListAge is how long the list of workers is used without revalidation. Every response
	// of the leader revalidates it. The default is 30 s.
	WorkerListAge time.Duration
}

// Credentials names a client's certificate directory, its token, or both.
type Credentials struct {
	// Dir is a directory from 'forebay auth cert'. A client with a token needs only its ca.crt.
	Dir string
	// Cluster is the cluster ID that the servers' certificates must have. The default is the ID in
	// the client's certificate, or else the ID in the CA's certificate.
	Cluster string
	// Token is a bearer token or a JWT. TokenFile names a file that holds one.
	Token, TokenFile string
}

func (c Credentials) open() (*transport.Transport, error) {
	return transport.Open(transport.Config{Dir: c.Dir, Cluster: c.Cluster, Token: c.Token, TokenFile: c.TokenFile})
}

// Client accesses a Forebay cluster on behalf of one identity. It is safe for concurrent use.
type Client struct {
	p        parts.Parts
	defaults *options
}

func init() {
	parts.Of = func(c any) *parts.Parts { return &c.(*Client).p }
	parts.NewNoFollow = func(c any) any { return c.(*Client).noFollow() }
	parts.NewClient = func(cfg any, env parts.Environment) (any, error) { return newClient(cfg.(Config), env) }
}

// Dial connects to the cluster with the given masters, as the owner of
// Config.Credentials or else as the current user. It returns an error if
// no leader responds in time. The configure functions may change the Config. The context applies
// only to Dial itself.
func Dial(ctx context.Context, addresses []string, configure ...func(*Config)) (*Client, error) {
	cfg := Config{Masters: addresses, Umask: host.Umask(), CompleteListings: true}
	for _, f := range configure {
		f(&cfg)
	}

	if cfg.Identity.User == "" && cfg.Credentials == (Credentials{}) {
		cfg.Identity = CurrentUser()
	}

	c, err := New(cfg)
	if err != nil {
		return nil, err
	}

	if _, err := c.Stat(ctx, "/", WithoutSync()); err != nil {
		_ = c.Close()
		return nil, dfs.Wrap(err, "dial", "")
	}
	return c, nil
}

// CurrentUser returns the user and groups of this process. If the user has no name, it returns the
// numeric user ID.
func CurrentUser() dfs.Identity {
	name, groups := transport.Account(os.Geteuid())
	return dfs.Identity{User: name, Groups: groups}
}

// New returns a Client without contacting the cluster, so it succeeds while the cluster is down.
// Most programs use Dial instead.
func New(cfg Config) (*Client, error) { return newClient(cfg, parts.Environment{}) }

func newClient(cfg Config, env parts.Environment) (*Client, error) {
	var shared parts.Parts
	var transportConn *session.Conn
	if env.SharedTransport != nil {
		shared = *env.SharedTransport
		transportConn = shared.View.Conn
	} else if env.Host == nil || cfg.Credentials != (Credentials{}) {
		t, err := cfg.Credentials.open()
		if err != nil {
			return nil, err
		}
		env.Host = t.Host(cmp.Or[host.Host](env.Host, host.NewReal()))
	}

	conn, err := session.NewConn(session.Config{
		Host: env.Host, Masters: cfg.Masters, Identity: cfg.Identity, Name: cfg.Name, Timeout: cfg.Timeout,
		Machine: cfg.Machine, Zone: cfg.Zone,
		KeepAlive: cfg.KeepAlive, WorkerListAge: cfg.WorkerListAge, ReadType: cfg.ReadType,
		ReadaheadBytes: cfg.ReadaheadBytes, ReadBufferBytes: cfg.ReadBufferBytes,
		DisableShortCircuit: cfg.DisableShortCircuit, MetadataCache: cfg.MetadataCache, Pin: env.Pin,
		TrustListings: cfg.TrustListings, Coalescer: env.Coalescer,
		DisablePrefetch: cfg.DisablePrefetch, MetadataCacheBytes: cfg.MetadataCacheBytes,
	}, transportConn)
	if err != nil {
		return nil, err
	}

	view := conn.As(cfg.Identity)
	cache := metacache.New(conn)
	data := blockio.New(view, shared.Data)
	return &Client{
		p: parts.Parts{
			View: view, Data: data, Cache: cache, Snapshots: snapshots.New(data), Locks: new(parts.Lazy),
			WriteType: cfg.WriteType,
		},
		defaults: &options{
			ReadType: cfg.ReadType, WriteType: cfg.WriteType, BlockSize: cfg.BlockSizeBytes,
			DurableReplicas: cfg.DurableReplicas, Umask: cfg.Umask, CompleteListing: cfg.CompleteListings,
		},
	}, nil
}

// Close closes the client and all clients derived from it by As and WithConsistency. Current and
// future operations fail with Canceled. Close first spends up to a second on reporting
// short-circuit reads to workers. It may be called more than once.
func (c *Client) Close() error {
	c.p.Data.FlushLocalReads()
	return c.p.View.Conn.Close()
}

// Identity returns the identity on whose behalf c acts.
func (c *Client) Identity() dfs.Identity { return c.p.View.Identity() }

// As returns a client that acts as who, with linearizable reads, and shares everything else with c.
// The masters refuse its requests unless the client's role may impersonate users. Reuse the result:
// only operations of one Client share batches.
func (c *Client) As(who dfs.Identity) *Client { return c.with(c.p.View.As(who)) }

// noFollow implements hostclient.NoFollow.
func (c *Client) noFollow() *Client {
	if c.p.View.NoFollow {
		return c
	}
	return c.with(c.p.View.WithNoFollow())
}

func (c *Client) with(view *session.View) *Client {
	derived := *c
	derived.p.View, derived.p.Data = view, c.p.Data.As(view)
	return &derived
}

// Consistency is the consistency level of metadata reads. It does not affect mutations.
type Consistency int

// The consistency levels.
const (
	// Linearizable reads see every change that was acknowledged before they began.
	Linearizable = Consistency(pb.Consistency_LINEARIZABLE)
	// Stale reads never wait for the leader to check that it still has a quorum. A leader that is
	// cut off from the other masters keeps serving them for about master.journal.election.timeout.
	Stale = Consistency(pb.Consistency_STALE)
	// Followers reads are linearizable, but Stat and List are served by a follower when possible.
	// They take an extra round trip, and up to 40 ms right after a change in an idle cluster.
	Followers Consistency = session.Followers
)

// WithConsistency returns a client whose metadata reads have the given level, and that shares
// everything else with c.
func (c *Client) WithConsistency(level Consistency) *Client {
	return c.with(c.p.View.WithConsistency(int(level)))
}

// Stats holds a client's counters.
type Stats struct {
	BytesRead      int64
	BytesFromCache int64 // the part of BytesRead that workers had cached
	BytesLocal     int64 // the part of BytesFromCache from short-circuit reads
	BytesWritten   int64
	Failovers      int64 // reads and writes that continued on another worker
	CorruptChunks  int64 // chunks that failed their checksum and were read again

	MetadataCacheHits   int64
	MetadataCacheMisses int64
	LockRequests        int64 // lock updates sent to a master
	LocksLost           int64 // times that the client lost its locks on a file
	AccessesNoted       int64 // reads reported to the master because they bypassed the workers

	ReadBufferBytes     int64 // memory currently reserved for readahead
	PeakReadBufferBytes int64
	ReadaheadsRefused   int64 // readaheads skipped because Config.ReadBufferBytes was reached
	WriteBufferBytes    int64 // written data kept for resending if a worker fails
}

// Stats returns the counters of c and the clients derived from it. They are not read atomically.
func (c *Client) Stats() Stats {
	n, buffers := &c.p.View.Conn.Counters, c.p.Data.Buffers()
	return Stats{
		BytesRead: n.BytesRead.Load(), BytesFromCache: n.BytesFromCache.Load(), BytesLocal: n.BytesLocal.Load(),
		BytesWritten: n.BytesWritten.Load(), Failovers: n.Failovers.Load(), CorruptChunks: n.CorruptChunks.Load(),
		MetadataCacheHits: n.MetadataCacheHits.Load(), MetadataCacheMisses: n.MetadataCacheMisses.Load(),
		LockRequests: n.LockRequests.Load(), LocksLost: n.LocksLost.Load(), AccessesNoted: n.AccessesNoted.Load(),
		ReadBufferBytes: buffers.Readahead, PeakReadBufferBytes: buffers.PeakReadahead,
		ReadaheadsRefused: buffers.ReadaheadsRefused, WriteBufferBytes: buffers.Replay,
	}
}

// clean normalizes name. It leaves an invalid name unchanged, for the master to reject.
func clean(name string) dfs.Path {
	if p, err := dfs.ParsePath(name); err == nil {
		return p
	}
	return dfs.Path(name)
}
