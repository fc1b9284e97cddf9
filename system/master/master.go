package master

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/blockmap"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/master/promise"
	"github.com/forebay/forebay/system/master/workerregistry"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"google.golang.org/grpc"
)

// Master is a master process. The fields up to started are immutable.
//
// Each request loads leader once, without a lock; it is nil on a follower. The epoch can end while
// a request still uses it, and all of its operations then fail.
type Master struct {
	proto.UnimplementedMetadataServer
	proto.UnimplementedBlocksServer
	proto.UnimplementedAdminServer
	proto.UnimplementedFollowersServer

	cfg      Config
	h        host.Host
	log      *slog.Logger
	machine  *namespace.StateMachine
	journal  journal.Journal
	stores   *stores
	blocks   *blockmap.Map
	workers  *workerregistry.Registry
	follower *follower
	started  time.Time
	// leaseCounters accumulates over all epochs of this process.
	promised promise.Counters
	// jobTotals does too.
	jobTotals job.Totals

	registering *host.Semaphore
	leader      atomic.Pointer[leadership]
	trouble     atomic.Pointer[trouble]
	leading     *host.Mutex   // held while an epoch starts or ends
	term        atomic.Uint64 // the term for which this master is the journal's leader, or 0
	ctx         context.Context
	cancel      context.CancelFunc
	tasks       *host.Group
}

// New opens the state machine and the journal, which replays into it. Call RegisterServices and
// Start next. After an error the caller must close cfg.Store.
func New(cfg Config) (*Master, error) {
	cfg = withDefaults(cfg)
	machine, err := namespace.NewStateMachine(cfg.Host, cfg.Store)
	if err != nil {
		return nil, dfs.Wrap(err, "open the master's state", "")
	}
	j, err := cfg.OpenJournal(machine)
	if err != nil {
		return nil, dfs.Wrap(err, "open the journal", "")
	}
	m := &Master{
		cfg: cfg, h: cfg.Host, log: cfg.Log, machine: machine, journal: j, started: cfg.Host.Now(),
		stores: newStores(cfg.Host, cfg.OpenStore), blocks: blockmap.New(),
		workers:     workerregistry.New(cfg.WorkerLostAfter),
		registering: host.NewSemaphore(cfg.Host, maxRegistrations),
		tasks:       host.NewGroup(cfg.Host, 0),
		leading:     host.NewMutex(cfg.Host),
	}
	m.follower = &follower{reader: reader{m: m}, leaders: rpc.NewPool(m.h, 0)}
	m.ctx, m.cancel = m.h.WithCancel(context.Background())
	return m, nil
}

// RegisterServices adds the master's gRPC services to s. Until Start is called they return
// NotLeader.
func (m *Master) RegisterServices(s grpc.ServiceRegistrar) {
	proto.RegisterMetadataServer(s, m)
	proto.RegisterBlocksServer(s, m)
	proto.RegisterAdminServer(s, m)
	proto.RegisterFollowersServer(s, m)
	checked := rpc.CheckCluster(s, m.checkCluster) // The Metadata and Blocks services check the cluster themselves.
	proto.RegisterJobsServer(checked, &jobsServer{m: m})
	proto.RegisterCallbacksServer(checked, &watchesServer{m: m})
}

// Start makes the master serve requests whenever it is the journal's leader. It does not block, and
// must be called only once.
func (m *Master) Start() error {
	return m.tasks.Go(m.ctx, "leadership", func() error { m.followLeadership(); return nil })
}

// Stop ends the current epoch, waits for background goroutines until ctx ends, and then closes the
// journal and the stores. It returns the first error. It must be called only once.
func (m *Master) Stop(ctx context.Context) error {
	m.cancel()
	if l := m.leader.Swap(nil); l != nil {
		l.end()
	}
	err := m.tasks.Wait(ctx)
	if l := m.leader.Swap(nil); l != nil { // An epoch may have started concurrently.
		l.end()
	}
	if e := m.journal.Close(); err == nil {
		err = e
	}
	m.stores.close()
	_ = m.follower.leaders.Close()
	if e := m.cfg.Store.Close(); err == nil {
		err = e
	}
	return err
}

// Ready returns nil if this master is healthy and either is the leader or can redirect clients to
// one.
func (m *Master) Ready() error {
	status := m.journal.Status()
	if err := cmp.Or(status.Failure, status.Fault, status.Waiting); err != nil {
		return err
	}
	if m.leader.Load() != nil || m.journal.Leader() != "" {
		return nil
	}
	return dfs.Errorf(dfs.Unavailable, "check readiness", m.cfg.Address, "no leader is known: check that a majority of the masters are running")
}

// Serving reports whether this master is the leader and accepts requests.
func (m *Master) Serving() bool { return m.leader.Load() != nil }

// notLeader returns a NotLeader error for op. It includes the leader's address if that is known,
// and otherwise any reason why this master cannot lead.
func (m *Master) notLeader(op string) *dfs.Error {
	err := dfs.Errorf(dfs.NotLeader, op, "", "this master is not the leader")
	if id := m.journal.Leader(); id != "" && id != m.cfg.ID {
		err.Leader = m.machine.Address(id)
		return err
	}
	if status := m.journal.Status(); status.Fault != nil {
		err.Detail += "; its journal cannot be written: " + status.Fault.Error()
	} else if reason := cmp.Or(status.Failure, status.Waiting); reason != nil {
		err.Detail += "; " + dfs.DetailOf(reason)
	} else if t := m.trouble.Load(); t != nil && m.h.Now().Sub(t.at) < troubleLasts {
		err.Detail += "; its last attempt to lead failed: " + t.err.Error()
	}
	return err
}
