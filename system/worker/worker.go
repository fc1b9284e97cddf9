// Package worker implements a Forebay worker, which caches file data on its storage tiers, serves
// it to clients and executes the master's commands. This package manages the worker's identity, its
// communication with the masters and its under stores. Package blockstore stores the data, package
// dataserver serves it, and package node builds a worker from a configuration.
//
// A worker serves cached data without a master, and needs one only to look up under-store mounts
// and to check credentials (see authority.go).
// The master treats block locations as soft state: when the worker registers, it reports the files
// that are unpersisted, are pinned or match the report filter, and then their changes in
// heartbeats. The leader asks about other files with FindBlocks. The worker registers again when
// the master requests it or when the store's change set overflows.
//
// # Invariants
//
//   - Changes taken from the store are resent until a master acknowledges them or a registration
//     replaces them. Meanwhile, new changes accumulate in the store.
//   - A registration discards the pending changes before it lists the blocks, so a change made
//     during the listing is included in the first heartbeat. Reporting a change twice is harmless.
//   - The result of a PERSIST command is resent until it is acknowledged. If it is lost in a crash,
//     the blocks are still reported as unpersisted and the master resends the command.
//   - An under store is closed only after its mount has been removed for closeGrace.
//
// # Limits
//
// When maxCommands commands are queued, heartbeats block. When maxPersistQueue files are queued,
// further PERSIST commands fail with ResourceExhausted. Beyond maxPendingResults, the oldest
// persist results are dropped.
package worker

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/broadcast"
	"github.com/forebay/forebay/system/worker/internal/dataserver"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/internal/handover"
	"github.com/forebay/forebay/system/worker/internal/membership"
	"github.com/forebay/forebay/system/worker/internal/peers"
	"github.com/forebay/forebay/system/worker/missratio"
	"github.com/forebay/forebay/system/worker/tier"
)

// Config configures a worker. Optional fields that are zero take their defaults. OpenUFS and
// ReadRemote must be safe for concurrent use.
type Config struct {
	Host    host.Host
	Dir     string        // directory for the worker's identity
	Address string        // "host:port" at which clients reach the Data service
	Tiers   []tier.Config // fastest first
	Masters []string      // addresses, in any order
	// Machine and Zone say where the worker runs. The defaults are those of Host.Locality.
	Machine, Zone string
	// ConvertTier, if set, brings a locked tier of this worker to the current format.
	ConvertTier func(fs vfs.FS, dir string) error
	// PositionInterval is how often the masters' journal position is saved while it changes. If it
	// is zero, as it must be on a simulated host, that happens only for a new leader and in Stop.
	PositionInterval time.Duration
	// Diagnostics, if not nil, implements the GetDiagnostics RPC.
	Diagnostics func(*proto.GetDiagnosticsRequest) *proto.Diagnostics
	// OpenUFS opens a mount's under store. The worker closes it.
	OpenUFS func(ctx context.Context, mount *proto.Mount) (ufs.Store, error)

	// ReadRemote reads a range from other workers. It is used to persist files whose blocks are not
	// all on this worker; if it is nil, persisting such files fails.
	ReadRemote func(ctx context.Context, ref *proto.FileRef, offset, length int64) (io.ReadCloser, error)
	// Resolve implements the Resolve RPC, with manifest chunks from all workers. If it is nil, the
	// Java and Python clients cannot read dataset snapshots.
	Resolve func(context.Context, *proto.ResolveRequest) (*proto.ResolveResponse, error)
	// Pin records which cluster this process belongs to. The client that implements ReadRemote must
	// share it, so that the client and the worker use the same cluster.
	Pin *rpc.ClusterPin
	// Inventory, if not nil, wraps the block store. Block reports are then built from the wrapper.
	Inventory          func(*blockstore.Store) Inventory
	HeartbeatInterval  time.Duration // default 1 s
	MountRefresh       time.Duration // interval for polling the mount table; default 10 s
	PersistConcurrency int           // concurrent large files, or batches of small ones, per store; default 4
	Version            string        // build version, shown in the list of workers
	Store              blockstore.Config
	Fetch              fetch.Config
	Data               dataserver.Config
	Security           security.Config
	Logger             *slog.Logger
}

func (c *Config) setDefaults() {
	machine, zone := c.Host.Locality()
	c.Machine, c.Zone = cmp.Or(c.Machine, machine), cmp.Or(c.Zone, zone)

	if c.HeartbeatInterval == 0 {
		c.HeartbeatInterval = time.Second
	}
	if c.MountRefresh == 0 {
		c.MountRefresh = 10 * time.Second
	}
	if c.PersistConcurrency == 0 {
		c.PersistConcurrency = 4
	}
	if c.Pin == nil {
		c.Pin = new(rpc.ClusterPin)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
}

// check validates the fields that have no default.
func (c *Config) check() error {
	const op = "start worker"
	switch {
	case c.Host == nil || c.OpenUFS == nil:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "Config.Host and Config.OpenUFS are required")
	case c.Dir == "":
		return dfs.Errorf(dfs.InvalidArgument, op, "", "a worker needs a directory for its identity")
	case c.Address == "":
		return dfs.Errorf(dfs.InvalidArgument, op, "", "a worker needs an address that clients can reach")
	case len(c.Masters) == 0:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "a worker needs the address of at least one master")
	}
	return nil
}

// Worker is a Forebay worker. Create it with New, call Register and Start, and call Stop after its
// RPC server has stopped.
type Worker struct {
	c       Config
	h       host.Host
	log     *slog.Logger
	id      dfs.WorkerID
	lock    *disk.Lock // on c.Dir
	started time.Time

	cluster         atomic.Pointer[dfs.Cluster]        // never nil
	rejection       atomic.Pointer[error]              // nil unless the leader rejected the last registration
	filter          atomic.Pointer[proto.ReportFilter] // nil before the first registration
	draining        atomic.Bool
	probed          atomic.Pointer[[]string]        // what the last probeHealth found; see Problems
	lastPosition    atomic.Pointer[historyPosition] // set by the report loop
	savingPosition  sync.Mutex                      // only positionLoop contends for it
	positionUnsaved bool                            // the last attempt has failed; guarded by savingPosition
	tiers           []*ownedTier
	probing         *host.Mutex // held by probeHealth

	store     *blockstore.Store
	inventory Inventory // store, or a wrapper of it
	fetcher   *fetch.Fetcher
	peers     *peers.Client
	root      *broadcast.Root
	data      *dataserver.Server
	missRatio *missratio.Estimator
	fdServer  host.FDServer // nil if the host cannot pass file descriptors
	mounts    *mountCache
	masters   *masterClient
	members   *membership.Members
	sender    *handover.Sender
	receiver  *handover.Receiver
	authority *authority
	persist   *persister

	ctx      context.Context
	cancel   context.CancelFunc
	group    *host.Group
	commands *host.Queue[*proto.WorkerCommand]
}

// New opens the tiers, recovers their blocks and returns a worker that has not registered yet. It
// succeeds as long as at least one tier works. On error it releases all resources.
func New(ctx context.Context, c Config) (*Worker, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	c.setDefaults()

	h := c.Host
	w := &Worker{c: c, h: h, log: c.Logger, started: h.Now(), group: host.NewGroup(h, 0),
		commands: host.NewQueue[*proto.WorkerCommand](h, maxCommands)}
	var err error
	w.id, w.lock, err = loadIdentity(h, c.Dir)
	if err != nil {
		return nil, err
	}

	w.log = w.log.With("worker", string(w.id))
	c.Store.Tiers, c.Store.Logger = c.Tiers, w.log
	c.Store.AttachTier = w.attachTier
	c.Store.ReportFilter = w.matchesFilter
	w.probing = host.NewMutex(h)
	if err := w.openStore(ctx, c.Store); err != nil {
		_ = w.releaseDirectories()
		return nil, err
	}

	w.inventory = w.store
	if c.Inventory != nil {
		w.inventory = c.Inventory(w.store)
	}

	w.ctx, w.cancel = h.WithCancel(context.Background())
	w.masters = newMasterClient(h, c.Masters, c.Pin)
	w.loadMasters()
	w.members = membership.New(h, w.id, w.loadStanding(), w.masters.members)
	w.authority = &authority{h: h, masters: w.masters, fetching: host.NewMutex(h)}
	w.mounts = newMountCache(h, c.OpenUFS, w.masters.mounts, w.log)
	w.peers = peers.New(h, peers.Config{
		Address: c.Address, Zone: c.Zone, Ring: w.members.Ring, Pin: c.Pin, Logger: w.log,
	})
	w.root = broadcast.New(h, broadcast.Config{
		Address: c.Address, Machine: c.Machine, Zone: c.Zone, Ring: w.members.Ring,
	})

	c.Fetch.Peers = w.peers
	c.Fetch.Holders = w.holders
	c.Fetch.Adopted = func(b dfs.BlockID) { w.sender.AddStray(b) }
	c.Fetch.Store = w.store
	c.Fetch.Mount = w.mounts.get
	c.Fetch.Scheduler = w.mounts.scheduler
	c.Fetch.Logger = w.log
	w.fetcher = fetch.New(h, c.Fetch)

	c.Data.Root = w.root
	c.Data.Store = w.store
	c.Data.Fetcher = w.fetcher
	c.Data.PeerAddress = w.members.PeerAddress
	c.Data.Loaded = func(b dfs.BlockID) { w.sender.KeepReplica(b) }
	c.Data.Mount = w.mounts.get
	c.Data.RefreshMounts = w.refreshMounts
	c.Data.Logger = w.log

	if shared, ok := h.(host.SharedDisk); ok {
		w.fdServer, err = shared.NewFDServer(w.checkTierOf)
		if err != nil {
			w.log.Warn("cannot pass file descriptors; local clients without access to the tiers will not use "+
				"short-circuit reads", "error", err)
		}
	}

	c.Data.FDServer = w.fdServer
	w.missRatio = newEstimator(c.Store, w.store)
	c.Data.MissRatio = w.missRatio
	w.data = dataserver.New(h, c.Data)
	w.persist = newPersister(w)
	w.setUpHandover()
	return w, nil
}

// newEstimator returns a miss-ratio estimator that treats all tiers as one cache.
func newEstimator(c blockstore.Config, store *blockstore.Store) *missratio.Estimator {
	model := missratio.Capacity{PageSpace: store.PageSpace()}
	for _, t := range c.Tiers {
		model.HighBytes += cmp.Or(t.High, tier.DefaultHigh) * float64(t.CapacityBytes)
		model.LowBytes += cmp.Or(t.Low, tier.DefaultLow) * float64(t.CapacityBytes)
	}
	return missratio.NewEstimator(c.Policy, model)
}

// ID returns the worker's ID, which is stable across restarts.
func (w *Worker) ID() dfs.WorkerID { return w.id }

// Store returns the block store, for metrics and tests.
func (w *Worker) Store() *blockstore.Store { return w.store }

// Fetcher returns the fetcher, for metrics and tests.
func (w *Worker) Fetcher() *fetch.Fetcher { return w.fetcher }

// Peers returns the statistics of the reads from other workers, for tests.
func (w *Worker) Peers() *peers.Counters { return &w.peers.Counters }

// Served returns the bytes that the worker has served, for tests.
func (w *Worker) Served() *dataserver.Counters { return &w.data.Counters }

// Register adds the worker's services to a server. Call it before the server serves.
func (w *Worker) Register(s grpc.ServiceRegistrar) {
	guard := security.NewGuard(w.h, w.c.Security, w.authority, security.NewAudit(w.h, w.c.Security, w.log))
	guard.TokenGrace = tokenGrace

	guarded := rpc.CheckCluster(guard.Protect(s), w.checkCaller)
	proto.RegisterDataServer(guarded, dataService{w.data, w})
	proto.RegisterDatasetSnapshotsServer(guarded, newSnapshotService(w))
}

// Start starts registration and heartbeats in the background. It must be called at most once. The
// worker serves reads and writes even before Start.
func (w *Worker) Start() {
	for _, loop := range []struct {
		name string
		run  func()
	}{{"heartbeat", w.reportLoop}, {"commands", w.commandLoop}, {"mounts", w.mountLoop},
		{"probe-tiers", w.probeLoop}, {"handover", w.handoverLoop}, {"save-masters", w.saveMastersLoop}} {
		_ = w.group.Go(w.ctx, loop.name, func() error { loop.run(); return nil })
	}
	if w.c.PositionInterval > 0 {
		_ = w.group.Go(w.ctx, "save-position", func() error { w.positionLoop(); return nil })
	}
}

// Drain makes the worker reject new writes, and waits until those in progress have ended or ctx
// ends. Call it before stopping the RPC server, so that a restart fails no write.
func (w *Worker) Drain(ctx context.Context) error {
	w.draining.Store(true)
	return w.data.Drain(ctx)
}

// Stop cancels background work and closes the worker's files. The RPC server must be stopped first.
// ctx bounds only the wait for background goroutines. Cached data stays on the tiers, and
// interrupted uploads are restarted by the master after the next start.
func (w *Worker) Stop(ctx context.Context) error {
	w.cancel()
	w.commands.Close()
	if err := w.store.Stalled(); err != nil { // Closing would wait for the disk.
		return dfs.Wrap(err, "stop worker", string(w.id))
	}

	err := w.group.Wait(ctx)
	if err == nil && w.lastPosition.Load().Number > 0 {
		w.savePosition()
	}

	if w.fdServer != nil {
		_ = w.fdServer.Close()
	}

	w.data.Close()
	w.fetcher.Close()
	w.peers.Close()
	w.store.Close()
	w.mounts.close()
	w.members.Close()
	w.masters.close()
	if closeErr := w.releaseDirectories(); err == nil {
		err = closeErr
	}
	return dfs.Wrap(err, "stop worker", string(w.id))
}

// info returns the description that the worker registers with.
func (w *Worker) info() *proto.WorkerInfo {
	return &proto.WorkerInfo{
		Id: string(w.id), Address: w.c.Address, Tiers: w.store.Tiers(), Started: w.started.UnixNano(),
		Version: w.c.Version, Blocks: int64(w.inventory.NumBlocks()), Machine: w.c.Machine, Zone: w.c.Zone,
	}
}
