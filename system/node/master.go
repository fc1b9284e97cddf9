package node

import (
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"os/user"
	"runtime"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/host/trust"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/raftjournal"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/version"
)

// Master is a running master with its gRPC and HTTP servers. Its fields are immutable once it has
// started.
type Master struct {
	h        host.Host
	master   *master.Master // nil if its state could not be opened
	server   host.Server
	address  string // the advertised address
	monitor  *Monitor
	security *serverSecurity
	stop     once

	openInodeStore inodeStoreOpener
}

// RunMaster runs a master until ctx ends, then transfers leadership and stops within stopTimeout.
// It tunes the Go runtime, so the master must be alone in its process.
func RunMaster(ctx context.Context, h host.Host, cfg *config.Config, log *slog.Logger) error {
	tuneMemory(&cfg.Master)
	tuneScheduler()
	return runMaster(ctx, h, cfg, log, openInodeStore)
}

// RunHeapMaster is like RunMaster, but keeps all inodes in memory. It exists so that benchmarks can
// show what off-heap metadata costs and saves. Such a master never trims its journal.
func RunHeapMaster(ctx context.Context, h host.Host, cfg *config.Config, log *slog.Logger) error {
	tuneScheduler()
	open := func(h host.Host, _ *config.Master, _ *disk.Reserve, _ *slog.Logger) (inodestore.Store, error) {
		return inodestore.OpenHeap(h, "")
	}
	return runMaster(ctx, h, cfg, log, open)
}

// inodeStoreOpener opens a master's inode store.
type inodeStoreOpener func(host.Host, *config.Master, *disk.Reserve, *slog.Logger) (inodestore.Store, error)

func runMaster(ctx context.Context, h host.Host, cfg *config.Config, log *slog.Logger, open inodeStoreOpener) error {
	return run(ctx, h, log, "master", func() (stoppable, error) {
		m, err := startMaster(h, cfg, log, drivers.Drivers{}, open)
		if err != nil {
			return nil, err
		}
		log.Info("master is up", "id", cfg.Master.ID, "address", m.Address(), "http", m.monitor.http.Addr())
		return m, nil
	})
}

// StartMaster starts a master, without waiting for a leader to be elected. On error, it releases
// all ports and files. A bad address or peer causes InvalidArgument or Unavailable.
func StartMaster(h host.Host, cfg *config.Config, log *slog.Logger, d drivers.Drivers) (*Master, error) {
	return startMaster(h, cfg, log, d, openInodeStore)
}

func startMaster(
	h host.Host, cfg *config.Config, log *slog.Logger, d drivers.Drivers, open inodeStoreOpener,
) (_ *Master, err error) {
	c := &cfg.Master
	peers, err := parsePeers(c)
	if err != nil {
		return nil, err
	}

	if err := convertMaster(h, c.Journal.Dir, c.Metadata.Dir, log); err != nil {
		return nil, err
	}

	monitor, err := NewMonitor(cfg, "master", log)
	if err != nil {
		return nil, err
	}
	defer monitor.closeOnError(&err)

	log = monitor.Log
	secure, err := openSecurity(h, cfg.Security, security.Master, "master-"+c.ID, log,
		[2]string{"master.address", c.Address}, [2]string{"master.journal.address", c.Journal.Address})
	if err != nil {
		return nil, err
	}

	h = secure.Host(h)
	server, err := host.ListenForMetadata(h, c.Address)
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "start master", c.Address, "%v", err)
	}

	m := &Master{h: h, server: server, security: secure, monitor: monitor, openInodeStore: open}
	if err := m.open(cfg, peers, d, log); err != nil {
		ctx, cancel := h.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		_ = m.Stop(ctx) // Report the first error.
		return nil, err
	}

	server.Serve()
	return m, nil
}

// open opens the master's journal and inode store, and only then starts the HTTP server, so that
// health probes never succeed for a master with damaged state. After an error, the caller must call
// Stop.
func (m *Master) open(cfg *config.Config, peers []journal.Member, d drivers.Drivers, log *slog.Logger) error {
	c, reg := &cfg.Master, m.monitor.Metrics
	stores := newStoreOpener(m.h, d, reg)
	stores.allowed = allowedStores(cfg)
	stores.security = &cfg.Security
	var err error
	_, fromPeers := ownPeer(c)
	m.address, err = advertisedAddress(c.Advertise, c.Address, m.server.Addr(), fromPeers)
	if err != nil {
		return err
	}

	m.master, err = m.openMaster(c, peers, stores, newMasterDisks(m.h, c, cfg.Security.Private), log)
	if err != nil {
		return err
	}

	for _, metric := range m.master.Metrics() {
		reg.Part("master").Value(metric.Name, metric.Help, metric.Read)
	}

	m.master.RegisterServices(m.monitor.observe(m.server,
		reg.Part("master_rpc").Requests("RPCs other than metadata operations, such as heartbeats", kindResults)))
	if err = m.monitor.Serve(c.HTTP, m.security.Transport, m.master.Healthy, m.master.Ready); err != nil {
		return err
	}
	return m.master.Start()
}

// RestoreMaster initializes an empty master from a backup, so that it bootstraps a new cluster with
// its peers. It returns the journal index of the backup.
func RestoreMaster(h host.Host, cfg *config.Config, backup io.Reader) (uint64, error) {
	c := &cfg.Master
	if c.Join {
		return 0, dfs.Errorf(dfs.InvalidArgument, "restore master", c.ID,
			"master.join is set, but a joining master gets its state from the leader")
	}

	peers, err := parsePeers(c)
	if err != nil {
		return 0, err
	}

	if err := trust.CheckDir(c.Journal.Dir); err != nil {
		return 0, dirError(err, "restore master", c.Journal.Dir, "master.journal.dir")
	}
	if names, err := os.ReadDir(c.Metadata.Dir); err == nil && len(names) > 0 {
		return 0, dfs.Errorf(dfs.AlreadyExists, "restore master", c.Metadata.Dir,
			"the directory already holds a master's state: move it away first")
	}
	return raftjournal.Restore(raftjournal.Config{Host: h, ID: c.ID, Dir: c.Journal.Dir, Peers: peers}, backup)
}

// RecoverMaster makes a stopped master the only member of its cluster, after the majority was lost.
// See raftjournal.Recover.
func RecoverMaster(h host.Host, cfg *config.Config) (raftjournal.Recovery, error) {
	c := &cfg.Master
	if err := format.Check(disk.Of(h), c.Journal.Dir, c.Metadata.Dir); err != nil {
		return raftjournal.Recovery{}, err
	}

	address, _ := ownPeer(c)
	if address == "" {
		var err error
		address, err = journalAddress(c)
		if err != nil {
			return raftjournal.Recovery{}, err
		}
	}

	self := journal.Member{ID: c.ID, Address: address, Voter: true}
	return raftjournal.Recover(raftjournal.Config{Host: h, ID: c.ID, Dir: c.Journal.Dir, Peers: []journal.Member{self}})
}

// Address returns the address that clients should dial.
func (m *Master) Address() string { return m.address }

// Serving reports whether this master is the leader and accepts requests.
func (m *Master) Serving() bool { return m.master.Serving() }

// Stop transfers leadership, stops serving and closes the state. ctx bounds the wait for running
// requests. Later calls return the result of the first.
func (m *Master) Stop(ctx context.Context) error {
	return m.stop.do(ctx, m.h, func() error {
		defer m.security.file.Flush()
		defer m.monitor.Close()

		m.monitor.http.close()
		if m.master != nil {
			// Give up leadership before stopping the server, so that clients can be redirected to
			// the new leader.
			m.master.Resign(ctx)
		}

		stopServer(ctx, m.h, m.server)
		if m.master == nil {
			return nil
		}
		return m.master.Stop()
	})
}

// openMaster opens the inode store and then the journal, so that a master with a damaged store
// never contacts its peers.
func (m *Master) openMaster(
	c *config.Master, peers []journal.Member, stores *storeOpener, disks *masterDisks, log *slog.Logger,
) (*master.Master, error) {
	h := m.h
	advertised, err := journalAddress(c)
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(advertised, ":0") {
		advertised = "" // The port is chosen at bind time, so let the journal advertise its actual address.
	}

	store, err := m.openInodeStore(h, c, disks.metadataReserve, log)
	if err != nil {
		return nil, err
	}

	name, group := m.security.superuser()
	members := &raftAuthenticator{serverSecurity: m.security}
	opened, err := master.New(wiring.ConfigureMaster(c, master.Config{
		Host: h, ID: c.ID, Address: m.address, Store: store, OpenStore: stores.open, Superuser: name, Group: group,
		Version: version.Version, Log: log, RootURI: rootURI(c), RootOptions: rootOptions(rootURI(c)),
		Security: m.security.config, Diagnostics: m.monitor.diagnostics, Disk: disks,
		Requests: m.monitor.Metrics.Part("master").Requests("Metadata operations", kindResults),
		OpenJournal: func(sm journal.StateMachine) (journal.Journal, error) {
			return raftjournal.Open(raftjournal.Config{
				Host: h, ID: c.ID, Dir: c.Journal.Dir, BindAddr: c.Journal.Address,
				AdvertiseAddr: advertised, Peers: peers, ForceBootstrap: c.Bootstrap.Force,
				Timing: raftjournal.Timing{Heartbeat: c.Journal.Election.Timeout, Stall: c.Journal.Stall.Timeout},
				Health: func() error { return disks.check(store) }, Reserve: disks.journalReserve,
				Logger: log, Authenticator: members,
			}, sm)
		},
	}))
	if err != nil {
		_ = store.Close() // Report the first error.
		return nil, err
	}

	statedir.MarkTree(c.Journal.Dir)
	statedir.MarkTree(c.Metadata.Dir)
	format.Mark(disk.Of(h), c.Journal.Dir, c.Metadata.Dir)
	members.master.Store(opened)
	return opened, nil
}

// openInodeStore opens the inode store, creating its directory if necessary. The caller must close
// it.
func openInodeStore(h host.Host, c *config.Master, reserve *disk.Reserve, log *slog.Logger) (inodestore.Store, error) {
	if err := disk.MakePrivateDir(disk.Real, c.Metadata.Dir); err != nil {
		return nil, dirError(err, "open the inode store", c.Metadata.Dir, "master.metadata.dir")
	}

	return inodestore.OpenPebble(h, c.Metadata.Dir, inodestore.Options{
		InodeCacheBytes: int64(c.Metadata.Cache.Size), BlockCacheBytes: int64(c.Metadata.Cache.Blocks), Logger: log,
		// Otherwise a master with small caches would still grow to two large memtables.
		MemTableBytes: uint64(min(max(c.Metadata.Cache.Blocks/4, 4<<20), 64<<20)),
		Reserve:       reserve,
		Fatal: func(err error) {
			log.Error("stopping, because the inode store cannot be written: free space on its disk or repair the "+
				"disk, and start the master again", "dir", c.Metadata.Dir, "error", err)
			os.Exit(1)
		},
	})
}

// parsePeers returns the Raft members with which to bootstrap a new cluster. It parses
// master.peers, whose entries have the form "id=journal-address/client-address". If there are no
// entries, this master is the only member. For a master that joins an existing cluster, the result
// is nil. The result is used only at the first start.
func parsePeers(c *config.Master) ([]journal.Member, error) {
	if c.Join {
		return nil, nil
	}
	if len(c.Peers) == 0 {
		address, err := journalAddress(c)
		return []journal.Member{{ID: c.ID, Address: address, Voter: true}}, err
	}

	var members []journal.Member
	found := false
	for _, peer := range c.Peers {
		id, rest, ok := strings.Cut(peer, "=")
		address, _, _ := strings.Cut(rest, "/")
		if _, _, err := net.SplitHostPort(address); !ok || id == "" || err != nil {
			return nil, dfs.Errorf(dfs.InvalidArgument, "read master.peers", peer,
				"want id=journal-host:port/client-host:port")
		}
		found = found || id == c.ID
		members = append(members, journal.Member{ID: id, Address: address, Voter: true})
	}

	if !found {
		return nil, dfs.Errorf(dfs.InvalidArgument, "read master.peers", c.ID,
			"master.id is not among the peers: name this master too")
	}
	return members, nil
}

// rootURI returns the under store that a new cluster mounts at /, or "".
func rootURI(c *config.Master) string { return c.Root.URI }

// processUser returns the user and group of the process. A user without an account, as in many
// containers, is named by its ID, as clients name it.
func processUser() (name, group string) {
	id := strconv.Itoa(os.Geteuid())
	u, err := user.LookupId(id)
	if err != nil {
		return id, id
	}

	group = u.Username
	if g, err := user.LookupGroupId(u.Gid); err == nil {
		group = g.Name
	}
	return u.Username, group
}

// minMasterProcs is the lowest GOMAXPROCS of a master, unless the environment sets one. While all
// of its processors are busy, the Go scheduler polls the network only every 10 ms. An import or a
// compaction can keep two or three busy, and a spare one lets the runtime poll without that delay.
const minMasterProcs = 4

func tuneScheduler() {
	if os.Getenv("GOMAXPROCS") == "" && runtime.GOMAXPROCS(0) < minMasterProcs {
		runtime.GOMAXPROCS(minMasterProcs)
	}
}
