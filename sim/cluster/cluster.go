// Package cluster runs production masters, workers and clients on the nodes of a simulated world.
// It wires them together as package node does on real machines, and starts and crashes them on
// request.
//
// # Production code
//
// The masters (namespace, block map, metadata sync), the workers (tiers, fetchers) and the client
// (sessions, retries, streams) are unmodified production code. They reach the simulated world
// through the host.Host interface.
//
// # Simulated components
//
// The journal comes from package simjournal and the under store from package store. The inode store
// is the in-memory driver unless Config.Pebble is set (see pebble.go). Each substitute passes the
// conformance suite of the component that it replaces.
//
// # Crashes and restarts
//
// A node outlives its processes. A crash discards the node's goroutines, memory and unsynced disk
// writes. StartMaster and StartWorker start a new process on the remaining disk contents, as a
// supervisor would. A process that fails to start ends the run.
package cluster

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/sim/memfs"
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/simjournal"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Ports, paths and identities shared by all simulated clusters.
const (
	masterPort  = "19998"
	journalPort = "19997"
	workerPort  = "29999"
	superuser   = "root"
	tierDir     = "tier"
	storeNode   = "store"
	storeURI    = "sim://" + storeNode
)

// Config describes a cluster. Zero values select the defaults. The cluster does not model TLS.
type Config struct {
	Masters     int
	Workers     int
	WorkerBytes int64 // if not 0, the capacity of each worker's only tier, whatever Settings says
	// SyntheticBlocks is the number of fake blocks that each worker adds to its inventory.
	SyntheticBlocks int
	Racks           int // number of racks that nodes are distributed over
	Store           store.Model
	Jobs            bool // run a job executor on each worker
	Pebble          bool // masters use the Pebble inode store; the caller must call Close
	Log             *slog.Logger

	// Settings is the validated production configuration; nil means DefaultSettings. Addresses and
	// directories are ignored.
	Settings        *config.Config
	Hardware        Hardware
	SnapshotEntries int // 0 selects the journal's default
	// Model holds calibrated costs; nil selects the world's defaults. If it is set and Store is
	// zero, the under store is modeled as a local file system.
	Model *model.Model
	// OneMachine makes all nodes share the cores and the disk of one machine, like the processes of
	// a local benchmark. It requires Model.
	OneMachine bool
}

// Hardware overrides properties of the machines. Zero values keep those of the cost model.
type Hardware struct {
	Cores, MasterCores  int
	NICBytes, DiskBytes float64 // per second
}

// DefaultSettings returns the production defaults, except that each worker has 1 GiB of cache.
func DefaultSettings() *config.Config {
	c := config.Default()
	c.Worker.Tiers[0].Capacity = 1 << 30
	return c
}

var discard = slog.New(slog.DiscardHandler)

// withDefaults returns c with at least one master, worker and rack. The default cache of 1 GiB uses
// no memory until it is written.
func (c Config) withDefaults() Config {
	c.Masters, c.Workers = max(c.Masters, 1), max(c.Workers, 1)
	c.Racks = max(c.Racks, 1)
	c.Settings = new(*cmp.Or(c.Settings, DefaultSettings()))
	tiers := slices.Clone(c.Settings.Worker.Tiers)
	if c.WorkerBytes != 0 {
		tiers = []config.Tier{{Name: "SSD", Capacity: config.Size(c.WorkerBytes)}}
	}

	for i := range tiers {
		tiers[i].Dir = tierDir
		if i > 0 {
			tiers[i].Dir += strconv.Itoa(i)
		}
	}

	c.Settings.Worker.Tiers = tiers
	if c.Log == nil {
		c.Log = discard
	}
	return c
}

// Cluster is a set of simulated nodes that run Forebay. The world runs one goroutine or timer at a
// time, so Cluster needs no lock.
//
// masters[i] is nil from CrashMaster until the master has restarted, so Leader never reports a
// crashed process.
type Cluster struct {
	World      *world.World
	Store      *store.Store            // the under store, mounted at /
	added      map[string]*store.Store // by URI; see AddStore
	cfg        Config
	quorum     *simjournal.Quorum
	Masters    []*world.Node
	masters    []*master.Master
	stores     inodestore.Heaps
	pebbles    pebbleStores
	recoveries uint64
	releasing  bool                           // the orders that Recover has held are not all released yet
	servers    map[string]*security.Principal // by node name
	// pin records the ID of the cluster that first responded to a client. All clients share it,
	// unless ClientOn overrides it.
	pin rpc.ClusterPin
	// Misconfigured is set while a fault has put workers on the wrong directories. A worker that
	// fails to start then retries, instead of ending the run.
	Misconfigured bool
	Workers       []*world.Node
	workers       []*worker.Worker
	// machine is the hardware that all nodes share if Config.OneMachine is set, and otherwise nil.
	machine *world.Machine
}

// New creates the nodes and schedules their services to start. The services come up once the world
// runs. The under store has no latency unless Config.Store sets one.
//
// New panics if Config.Store is invalid; the caller must validate it first.
func New(w *world.World, cfg Config) *Cluster {
	c := &Cluster{
		World: w, cfg: cfg.withDefaults(), servers: map[string]*security.Principal{}, added: map[string]*store.Store{},
	}
	c.installModel()

	var members []journal.Member
	for i := range c.cfg.Masters {
		id := fmt.Sprintf("m%d", i+1)
		members = append(members, journal.Member{ID: id, Address: id + ":" + journalPort, Voter: true})
		c.servers[id] = masterPrincipal
		c.Masters = append(c.Masters, w.NewNode(id, c.nodeConfig(i, c.cfg.Hardware.MasterCores)))
	}

	c.quorum = simjournal.NewQuorum(w, members, c.timing())
	c.masters = make([]*master.Master, c.cfg.Masters)
	var err error
	c.Store, err = store.New(w, storeNode, c.cfg.Store)
	if err != nil {
		panic(err)
	}

	for i := range c.Masters {
		c.StartMaster(i)
	}

	c.workers = make([]*worker.Worker, c.cfg.Workers)
	for i := range c.cfg.Workers {
		n := w.NewNode(fmt.Sprintf("w%d", i+1), c.NodeConfig(i))
		c.servers[n.Name()] = workerPrincipal
		c.Workers = append(c.Workers, n)
		c.StartWorker(i)
	}
	return c
}

// NodeConfig returns the configuration of the i-th master, worker or client. Nodes are assigned to
// racks, and racks to three zones, in round-robin order, so that every zone has nodes of each kind.
func (c *Cluster) NodeConfig(i int) world.NodeConfig { return c.nodeConfig(i, 0) }

func (c *Cluster) nodeConfig(i, cores int) world.NodeConfig {
	rack := i % c.cfg.Racks
	cfg := world.NodeConfig{Rack: fmt.Sprintf("r%d", rack), Zone: fmt.Sprintf("z%d", rack%3)}
	cfg.Cores = cmp.Or(cores, c.cfg.Hardware.Cores)
	cfg.NIC = c.cfg.Hardware.NICBytes
	cfg = c.withModel(cfg)
	if c.cfg.Hardware.DiskBytes > 0 {
		cfg.Disk.Rate, cfg.Disk.ReadRate = c.cfg.Hardware.DiskBytes, c.cfg.Hardware.DiskBytes
	}
	return cfg
}

// mustStart panics if a service failed to start. The scheduler turns the panic into a sched.Fault,
// which ends the run.
func (c *Cluster) mustStart(name string, err error) {
	if err != nil {
		panic(fmt.Sprintf("start %s: %v", name, err))
	}
}

// AddStore creates another under store, with faults of its own, and returns the URI by which to
// mount it.
func (c *Cluster) AddStore(name string) (_ *store.Store, uri string, _ error) {
	s, err := store.New(c.World, name, c.cfg.Store)
	if err != nil {
		return nil, "", err
	}

	uri = "sim://" + name
	c.added[uri] = s
	return s, uri, nil
}

// openStore returns an under store as seen from n, with the production wrappers applied. Any URI
// that is not from AddStore names c.Store.
func (c *Cluster) openStore(n *world.Node, uri string) ufs.Store {
	s := cmp.Or(c.added[uri], c.Store)
	return wiring.WrapStore(n, c.withLocalCosts(n, s.On(n)), &ufs.Counters{}, ufs.ThrottleOptions{})
}

// StartMaster starts the i-th master on its existing disk and journal. The node must be alive and
// must not be running a master. StartMaster returns immediately; a startup error ends the run.
func (c *Cluster) StartMaster(i int) {
	n := c.Masters[i]
	n.Go("start", func() { c.mustStart(n.Name(), c.startMaster(i)) })
}

// CrashMaster crashes the i-th master and discards its unsynced journal and inode store writes.
// Like Node.Crash, it must not be called from a simulated goroutine.
func (c *Cluster) CrashMaster(i int) {
	c.Masters[i].Crash()
	c.quorum.Crashed(c.Masters[i].Name())
	c.pebbles.crash(c.Masters[i])
	c.masters[i] = nil
}

// KillMaster is like CrashMaster, but only the process dies, so the disk keeps all writes.
func (c *Cluster) KillMaster(i int) {
	n := c.Masters[i]
	n.Kill()
	c.quorum.Killed(n.Name())
	c.pebbles.stop(n, vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: c.World.Stream("pebble")})
	c.masters[i] = nil
}

// LeadershipCheckedSince reports whether a master has successfully confirmed its leadership, with a
// check that began at or after t.
func (c *Cluster) LeadershipCheckedSince(t time.Duration) bool { return c.quorum.LastVerified() >= t }

// Leader returns the index of the serving master, or -1 if there is none. After a partition,
// several masters may briefly consider themselves the leader; Leader returns the first.
func (c *Cluster) Leader() int {
	return slices.IndexFunc(c.masters, func(m *master.Master) bool { return m != nil && m.Serving() })
}

// startMaster wires up a master in the same order as package node: it listens first and serves
// last. It does not clean up after an error, because the error ends the run.
func (c *Cluster) startMaster(i int) error {
	n := c.Masters[i]
	server, err := n.Listen(n.Name() + ":" + masterPort)
	if err != nil {
		return err
	}

	state, err := c.openState(n)
	if err != nil {
		return err
	}

	m, err := master.New(wiring.ConfigureMaster(&c.cfg.Settings.Master, master.Config{
		Host: n, ID: n.Name(), Address: server.Addr(), Store: state,
		OpenStore: func(_ context.Context, _ dfs.Path, uri string, _ map[string]string) (ufs.Store, error) {
			return c.openStore(n, uri), nil
		},
		Superuser: superuser, Group: superuser, Log: c.log(n), RootURI: storeURI, Security: c.security(n),
		OpenJournal: func(sm journal.StateMachine) (journal.Journal, error) { return c.quorum.Open(n, n.Name(), sm) },
	}))
	if err != nil {
		return err
	}

	m.RegisterServices(server)
	if err := m.Start(); err != nil {
		return err
	}

	server.Serve()
	c.masters[i] = m
	if c.releasing {
		n.Go("release-held-orders", func() { c.releaseHeldOrders(n, m) })
	}
	return nil
}

// Addresses returns the RPC addresses of the masters.
func (c *Cluster) Addresses() []string {
	var all []string
	for _, n := range c.Masters {
		all = append(all, n.Name()+":"+masterPort)
	}
	return all
}

// StartWorker starts the i-th worker on its existing disk. If startup fails because of an injected
// disk fault, it retries every second, as a supervisor would.
func (c *Cluster) StartWorker(i int) {
	n := c.Workers[i]
	c.workers[i] = nil

	n.Go("start", func() {
		server, err := n.Listen(n.Name() + ":" + workerPort)
		c.mustStart(n.Name(), err)
		excused := func() bool { return c.Misconfigured || n.DiskFaults() != (world.DiskFaults{}) }
		for err = c.startWorker(i, server); err != nil && excused(); err = c.startWorker(i, server) {
			if n.Sleep(context.Background(), time.Second) != nil {
				return
			}
		}
		c.mustStart(n.Name(), err)
	})
}

// startWorker wires up the i-th worker. To persist a file, the worker may have to read blocks from
// other workers. It does so through a client with ReadNoCache, so that those blocks are not cached
// again.
func (c *Cluster) startWorker(i int, server host.Server) error {
	n := c.Workers[i]
	peers, err := hostclient.New(hostclient.Config{
		Host: n, Coalescer: rpc.CoalescerConfig{Background: true},
		Config: client.Config{
			Masters: c.Addresses(), Name: n.Name(), Identity: c.root(), ReadType: dfs.ReadNoCache,
			KeepAlive: c.cfg.Settings.Client.KeepAlive,
		},
	})
	if err != nil {
		return err
	}

	settings := wiring.ConfigureWorker(&c.cfg.Settings.Worker, worker.Config{
		Host: n, Dir: "worker", Address: server.Addr(), Masters: c.Addresses(), Logger: c.log(n),
		OpenUFS:    func(_ context.Context, m *proto.Mount) (ufs.Store, error) { return c.openStore(n, m.Uri), nil },
		Inventory:  c.inventory(i),
		Security:   c.security(n),
		ReadRemote: wiring.ReadRemote(peers),
		Resolve:    hostclient.SnapshotResolver(peers),
		Pin:        fuseclient.For(peers).ClusterPin(),
	})

	if c.cfg.Workers == 1 { // As in the private cluster of a standalone mount.
		settings.Fetch.ReadLive = wiring.ReadLive(n, peers)
	}

	w, err := worker.New(context.Background(), settings)
	if err != nil {
		return err
	}

	w.Register(server)
	server.Serve()
	w.Start()

	if e := c.cfg.Settings.Executor; c.cfg.Jobs && e.Tasks > 0 {
		// The executor needs no cleanup, because it stops when the node crashes.
		executor.Start(executor.Config{
			Host: n, Client: peers, Name: n.Name(), Tasks: e.Tasks, Files: e.Files, Logger: c.log(n),
			OpenStore: w.BorrowStore,
		})
	}

	c.workers[i] = w
	return nil
}

// log returns a logger that adds the node's name to each record.
func (c *Cluster) log(n *world.Node) *slog.Logger { return c.cfg.Log.With("node", n.Name()) }

func (c *Cluster) root() dfs.Identity {
	return dfs.Identity{User: superuser, Groups: []string{superuser}}
}

// Client creates a client on n without sending any RPC. The client need not be closed: its
// connections end when the node crashes.
func (c *Cluster) Client(n *world.Node) (*client.Client, error) { return c.ClientOn(n, nil) }

// ClientOn is like Client, but first calls change, if it is not nil, to adjust the configuration.
func (c *Cluster) ClientOn(n *world.Node, change func(*hostclient.Config)) (*client.Client, error) {
	cfg := hostclient.Config{Host: n, Pin: &c.pin}
	cfg.Config = wiring.ConfigureClient(&c.cfg.Settings.Client,
		client.Config{Masters: c.Addresses(), Name: n.Name(), Identity: c.root()})
	if change != nil {
		change(&cfg)
	}
	return hostclient.New(cfg)
}

// Master returns the i-th master, or nil while it is down.
func (c *Cluster) Master(i int) *master.Master { return c.masters[i] }

// Worker returns the service on the i-th worker's node, or nil while it is down or starting. Each
// restart creates a new one.
func (c *Cluster) Worker(i int) *worker.Worker {
	if !c.Workers[i].Alive() {
		return nil
	}
	return c.workers[i]
}

// WorkerAddress returns the address under which the i-th worker registers.
func (c *Cluster) WorkerAddress(i int) string { return c.Workers[i].Name() + ":" + workerPort }

// ParseBackingFile returns the file version that a path on a worker's disk belongs to. data reports
// whether the path is the data file, which stores each byte at its file offset.
func ParseBackingFile(name string) (f dfs.FileVersion, data, ok bool) {
	var suffix string
	if _, err := fmt.Sscanf(path.Base(name), "%16x-%16x.%s", &f.Inode, &f.Version, &suffix); err != nil ||
		(suffix != "data" && suffix != "meta") {
		return dfs.FileVersion{}, false, false
	}
	return f, suffix == "data", true
}

// OnDisk lists the file versions that have a data file on the i-th worker's disk. The worker need
// not be running.
func (c *Cluster) OnDisk(i int) (files []dfs.FileVersion) {
	fs := c.Workers[i].FS()
	for _, t := range c.cfg.Settings.Worker.Tiers {
		dirs, _ := fs.List(t.Dir) // a missing directory holds nothing
		for _, dir := range dirs {
			names, _ := fs.List(fs.PathJoin(t.Dir, dir))
			for _, name := range names {
				if f, data, _ := ParseBackingFile(name); data {
					files = append(files, f)
				}
			}
		}
	}
	return files
}

// SegmentBytes returns the size of the segments on each tier of the i-th worker.
func (c *Cluster) SegmentBytes(i int) []int64 {
	fs := c.Workers[i].FS()
	bytes := make([]int64, len(c.cfg.Settings.Worker.Tiers))
	for tierIndex, t := range c.cfg.Settings.Worker.Tiers {
		dir := fs.PathJoin(t.Dir, blockstore.SegmentDir)
		names, _ := fs.List(dir) // a missing directory holds nothing
		for _, name := range names {
			if info, err := fs.Stat(fs.PathJoin(dir, name)); err == nil {
				bytes[tierIndex] += info.Size()
			}
		}
	}
	return bytes
}

// MasterDirs is a master's journal and inode store. The zero value stands for empty directories.
type MasterDirs struct {
	disk    *memfs.FS
	pebble  *vfs.MemFS
	journal simjournal.Disk
}

// SwapMasterDirs replaces the directories of a crashed master and returns the previous ones.
func (c *Cluster) SwapMasterDirs(i int, dirs MasterDirs) (previous MasterDirs) {
	n := c.Masters[i]
	if dirs.disk == nil {
		dirs.disk = memfs.New()
	}
	previous = MasterDirs{n.SwapDisk(dirs.disk), c.pebbles.disks[n], c.quorum.SwapDisk(n.Name(), dirs.journal)}
	if c.pebbles.disks != nil {
		c.pebbles.disks[n] = dirs.pebble
	}
	return previous
}

// SwapTiers exchanges the tier directories of two crashed workers.
func (c *Cluster) SwapTiers(i, j int) {
	a, b := c.Workers[i].SwapDisk(memfs.New()), c.Workers[j].SwapDisk(memfs.New())
	memfs.Exchange(a, b, tierDir)
	c.Workers[i].SwapDisk(a)
	c.Workers[j].SwapDisk(b)
}

// HasLearner reports whether a master that started on empty directories is still catching up.
func (c *Cluster) HasLearner() bool { return c.quorum.HasLearner() }

// Identity returns the cluster that the clients are bound to, or the zero value if no client has
// received a response yet.
func (c *Cluster) Identity() dfs.Cluster { return c.pin.Cluster() }

// Recover simulates disaster recovery after the loss of a quorum. It crashes all masters, keeps the
// directories of the master with the most recent journal, empties those of the others, and
// increments the cluster's generation number. The caller restarts the masters. No committed entry
// is lost, so a simulated operator then releases all held orders.
func (c *Cluster) Recover() {
	for i := range c.Masters {
		c.CrashMaster(i)
	}

	c.recoveries++
	c.releasing = true
	survivor := c.quorum.Recover(dfs.Cluster{ID: c.Identity().ID, Generation: 1 + c.recoveries})
	for i, n := range c.Masters {
		if n.Name() != survivor {
			c.SwapMasterDirs(i, MasterDirs{journal: c.quorum.SwapDisk(n.Name(), simjournal.Disk{})})
		}
	}
}

// Recovered reports whether Recover or Restore has been called.
func (c *Cluster) Recovered() bool { return c.recoveries > 0 }

// releaseHeldOrders releases all held orders once m is the leader, unless another master has.
func (c *Cluster) releaseHeldOrders(n *world.Node, m *master.Master) {
	ctx := context.Background()
	request := &proto.HeldOrdersRequest{Action: proto.HeldOrdersRequest_RELEASE}
	for c.releasing {
		page, err := m.HeldOrders(ctx, request)
		if err != nil || slices.ContainsFunc(page.Orders, func(o *proto.HeldOrder) bool { return o.Error != nil }) {
			_ = n.Sleep(ctx, 10*time.Millisecond) // ctx never ends.
			continue
		}

		request.Cursor = page.Cursor
		c.releasing = len(page.Cursor) > 0
	}
}

// Backup returns a copy of the leader's state. There must be a leader.
func (c *Cluster) Backup() simjournal.Disk { return c.quorum.Backup(c.Masters[c.Leader()].Name()) }

// Restore crashes all masters, replaces their state with a backup, and increments the cluster's
// generation number. The caller restarts the masters.
func (c *Cluster) Restore(backup simjournal.Disk) {
	c.recoveries++
	c.releasing = false
	identity := dfs.Cluster{ID: c.Identity().ID, Generation: 1 + c.recoveries}
	for i := range c.Masters {
		c.CrashMaster(i)
		c.SwapMasterDirs(i, MasterDirs{journal: backup.Restored(identity)})
	}
}

// RollBack restarts all masters on a backup without telling them, as when their disks are replaced
// by older copies. Workers that have seen a later change are then refused.
func (c *Cluster) RollBack(backup simjournal.Disk) {
	for i := range c.Masters {
		c.CrashMaster(i)
		c.SwapMasterDirs(i, MasterDirs{journal: backup.Restored(c.Identity())})
	}

	for i, n := range c.Masters {
		n.Restart()
		c.StartMaster(i)
	}
}

// HideRollback restarts the workers, which forget how far the masters had got, and so do not notice
// a preceding RollBack.
func (c *Cluster) HideRollback() {
	for i, n := range c.Workers {
		n.Crash()
		disk := n.SwapDisk(memfs.New())
		_ = disk.Remove("worker/cluster.seen") // A worker that has never registered has none.
		n.SwapDisk(disk)
		n.Restart()
		c.StartWorker(i)
	}
}
