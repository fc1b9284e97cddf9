package master

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/internal/authority"
	"github.com/forebay/forebay/system/master/internal/blockmap"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/ops"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/master/internal/workerregistry"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

// RegisteredWorkers returns the number of live workers that have reported all of their blocks.
func (m *Master) RegisteredWorkers() int {
	n := 0
	for _, w := range m.workers.List() {
		if w.Live && w.Registered {
			n++
		}
	}
	return n
}

// RootMounted reports whether the configured root under store, if any, has been mounted.
func (m *Master) RootMounted() bool {
	return m.cfg.RootURI == "" || len(m.state.Mounts().All()) > 0
}

// Master is a master process. The fields from cfg through started are immutable.
//
// The field leader is nil on a follower. Each request loads it once, without a lock. The epoch that
// it points to can end while a request still uses it; every operation on the ended epoch then
// fails.
type Master struct {
	proto.UnimplementedMetadataServer
	proto.UnimplementedBlocksServer
	proto.UnimplementedAdminServer
	proto.UnimplementedFollowersServer

	cfg       Config
	h         host.Host
	log       *slog.Logger
	state     *namespace.StateMachine
	journal   journal.Journal
	handles   *understore.Handles
	blockMap  *blockmap.Map
	workers   *workerregistry.Registry
	follower  *ops.Follower
	authority *authority.Authority
	audit     *security.Audit
	guard     *security.Guard
	started   time.Time
	// leaseCounters accumulates over all leadership epochs of this process.
	leaseCounters cachelease.Counters
	// jobTotals accumulates over all leadership epochs of this process.
	jobTotals job.Totals
	// localCheck is nil until SetLocalCheck is called.
	localCheck atomic.Pointer[func() []string]

	gate        *overload.Gate
	held        heldRequests
	registering *host.Semaphore
	leader      atomic.Pointer[leader]
	lastErr     atomic.Pointer[leaderError]
	leading     *host.Mutex   // held while an epoch starts or ends
	term        atomic.Uint64 // the term for which this master is the journal's leader, or 0
	ctx         context.Context
	cancel      context.CancelFunc
	goroutines  *host.Group
}

// New opens the state machine and the journal, which replays into it. Call RegisterServices and
// Start next. After an error the caller must close cfg.Store.
func New(cfg Config) (*Master, error) {
	cfg = withDefaults(cfg)
	state, err := namespace.NewStateMachine(cfg.Host, cfg.Store)
	if err != nil {
		return nil, dfs.Wrap(err, "open the master's state", "")
	}

	j, err := cfg.OpenJournal(state)
	if err != nil {
		return nil, dfs.Wrap(err, "open the journal", "")
	}

	m := &Master{
		cfg: cfg, h: cfg.Host, log: cfg.Log, state: state, journal: j, started: cfg.Host.Now(),
		handles: understore.NewHandles(cfg.Host, cfg.openSealedStore), blockMap: blockmap.New(),
		workers:     workerregistry.New(cfg.Host, cfg.WorkerLostAfter),
		registering: host.NewSemaphore(cfg.Host, maxRegistrations),
		gate:        overload.NewGate(cfg.Host),
		goroutines:  host.NewGroup(cfg.Host, 0),
		leading:     host.NewMutex(cfg.Host),
	}

	m.workers.SetPolicy(cfg.Placement)
	m.ctx, m.cancel = m.h.WithCancel(context.Background())
	m.follower = ops.NewFollower(m.ctx, m.h, state)
	m.authority = authority.New(authority.Config{
		Config: cfg.Security, Host: m.h, State: state, Superuser: cfg.Superuser, ConfirmLeadership: m.confirmLeadership,
	})
	m.audit = security.NewAudit(m.h, cfg.Security, m.log)
	m.guard = security.NewGuard(m.h, cfg.Security, m.authority, m.audit)
	return m, nil
}

// RegisterServices adds the master's gRPC services to s. Until Start is called they return
// NotLeader.
func (m *Master) RegisterServices(s grpc.ServiceRegistrar) {
	s = m.guard.Protect(s)
	proto.RegisterMetadataServer(s, m)
	proto.RegisterBlocksServer(s, m)
	proto.RegisterAdminServer(s, m)
	proto.RegisterFollowersServer(s, m)
	checked := rpc.CheckCluster(s, m.checkCluster) // The Metadata and Blocks services check the cluster themselves.
	proto.RegisterJobsServer(checked, &jobsServer{m: m})
	proto.RegisterSecurityServer(checked, &securityServer{m: m})
	proto.RegisterCallbacksServer(checked, &callbacksServer{m: m})
}

// Start makes the master serve requests whenever it is the journal's leader. It does not block, and
// must be called only once.
func (m *Master) Start() error {
	if err := m.goroutines.Go(m.ctx, "announce", func() error { m.announce(); return nil }); err != nil {
		return err
	}
	return m.goroutines.Go(m.ctx, "leadership", func() error { m.followLeadership(); return nil })
}

// stopWait limits the wait for canceled goroutines.
const stopWait = 10 * time.Second

// Stop ends the current leadership epoch, waits for background goroutines, and then closes the
// journal and the stores. If a goroutine or the disk hangs, it returns an error and leaves the
// stores open, and the process should exit. It must be called only once.
func (m *Master) Stop() error {
	m.cancel()
	if l := m.leader.Swap(nil); l != nil {
		l.end()
	}

	ctx, cancel := m.h.WithTimeout(context.Background(), stopWait)
	defer cancel()

	stuck := m.goroutines.Wait(ctx) != nil
	if l := m.leader.Swap(nil); l != nil { // An epoch may have started concurrently.
		l.end()
	}

	err := m.journal.Close()
	if dfs.IsKind(err, dfs.Unavailable) {
		return err // The disk hangs, and the journal may still be using the store.
	}
	if stuck {
		return dfs.Errorf(dfs.DeadlineExceeded, "stop master", m.cfg.ID,
			"its background work did not end in time: check its disks and under stores")
	}

	m.handles.Close()
	_ = m.follower.Close()
	if e := m.cfg.Store.Close(); dfs.IsKind(e, dfs.NoSpace) {
		m.log.Warn("the disk is full, so the next start will replay more of the journal", "error", e)
	} else if err == nil {
		err = e
	}
	return err
}

// Ready returns nil if this master is healthy and either is the leader or can redirect clients to
// one.
func (m *Master) Ready() error {
	if err := m.journal.Status().Unfit(); err != nil {
		return err
	}
	if m.leader.Load() != nil || m.journal.Leader() != "" {
		return nil
	}
	return dfs.Errorf(dfs.Unavailable, "check readiness", m.cfg.Address,
		"no leader is known: check that a majority of the masters are running")
}

// Serving reports whether this master is the leader and accepts requests.
func (m *Master) Serving() bool { return m.leader.Load() != nil }

// notLeader returns a NotLeader error for op. It includes the leader's address if that is known,
// and otherwise any reason why this master cannot lead.
func (m *Master) notLeader(op string) *dfs.Error {
	err := dfs.Errorf(dfs.NotLeader, op, "", "this master is not the leader")
	if id := m.journal.Leader(); id != "" && id != m.cfg.ID {
		err.Leader = m.state.Address(id)
		return err
	}

	if status := m.journal.Status(); status.Fault != nil {
		err.Detail += "; its journal cannot be written: " + status.Fault.Error()
	} else if reason := cmp.Or(status.Failure, status.Waiting); reason != nil {
		err.Detail += "; " + dfs.DetailOf(reason)
	} else if t := m.lastErr.Load(); t != nil && m.h.Now().Sub(t.at) < leaderErrorLifetime {
		err.Detail += "; its last attempt to lead failed: " + t.err.Error()
	}
	return err
}
