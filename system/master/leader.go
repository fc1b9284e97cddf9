package master

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/accesstime"
	"github.com/forebay/forebay/system/master/internal/activity"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/master/internal/commit"
	"github.com/forebay/forebay/system/master/internal/jobmaster"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/ops"
	"github.com/forebay/forebay/system/master/internal/persister"
	"github.com/forebay/forebay/system/master/internal/replication"
	"github.com/forebay/forebay/system/master/internal/restore"
	"github.com/forebay/forebay/system/master/internal/sessions"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
)

// Timeout and retry interval for a master that is starting to serve as the leader.
const (
	barrierTimeout = 10 * time.Second
	retryLeading   = 100 * time.Millisecond
)

// Intervals of the leader's background work.
const (
	purgeInterval    = 200 * time.Millisecond
	persistInterval  = 200 * time.Millisecond
	scanInterval     = time.Second
	filterInterval   = time.Minute
	rotationInterval = 10 * time.Minute
	checksPerExpiry  = 10 // expiry of sessions and locks is checked this many times per timeout period
)

// leader holds the components that exist during one epoch, a period in which this master serves as
// the leader. Each component depends only on those declared before it.
type leader struct {
	*leadership.Epoch
	term   uint64
	cancel context.CancelFunc

	leases         *cachelease.Table
	blocks         *blockmanager.Manager
	stores         *understore.Manager
	sessions       *sessions.Tracker
	coherence      *coherence.Service
	accesses       *accesstime.Recorder
	persister      *persister.Persister
	jobs           *jobmaster.Service
	activity       *activity.Recorder
	repairer       *replication.Repairer
	decommissioner *replication.Decommissioner
	executor       *ops.Executor
	commits        *commit.Committer
	validator      *jobmaster.Validator
	review         *restore.Review
	verifier       *restore.Verifier

	checked atomic.Pointer[[]string]         // what the last checkHealth found
	masters atomic.Pointer[proto.MasterList] // see listMasters
}

// newLeader starts an epoch. The journal's Barrier comes first, so that the applied state includes
// everything that earlier leaders committed. onFatal is called if the journal rejects an entry.
func (m *Master) newLeader(term uint64, onFatal func(error)) (*leader, error) {
	ctx, cancel := m.h.WithTimeout(m.ctx, barrierTimeout)
	defer cancel()

	if err := m.journal.Barrier(ctx); err != nil {
		return nil, err
	}

	e, err := namespace.NewEvaluator(m.h, m.state, m.journal, onFatal)
	if err != nil {
		return nil, err
	}

	l := &leader{term: term, leases: cachelease.New(m.h, coherence.StreamLease, &m.leaseCounters)}
	e.SetLeaseTable(l.leases)
	e.SetDisk(m.cfg.Disk)
	if err = e.Bootstrap(ctx, m.cfg.Superuser, m.cfg.Group, m.cfg.ID, m.cfg.Address); err == nil {
		err = m.establishIdentity(ctx, e)
	}
	if err == nil {
		err = m.authority.RotateIfDue(ctx, e)
	}
	if err != nil {
		e.Close()
		return nil, err
	}

	l.Epoch = &leadership.Epoch{
		Host: m.h, Log: m.log, State: m.state, Evaluator: e,
		ReadIndex: leadership.NewReadIndex(m.h, m.journal, m.state),
		Superuser: m.cfg.Superuser, Began: m.h.Now(), Goroutines: m.goroutines, NotLeader: m.notLeader,
	}

	l.Ctx, l.cancel = m.h.WithCancel(m.ctx)
	l.activity = activity.New(l.Began)
	if err = m.assemble(l); err == nil {
		err = l.executor.Recover(ctx)
	}
	if err == nil {
		err = l.persister.Recover(ctx)
	}
	if err != nil {
		l.end()
		return nil, err
	}

	m.listMasters(l)
	m.startBackgroundWork(l)
	if m.cfg.RootURI != "" {
		l.executor.MountRoot(m.cfg.RootURI, m.cfg.RootOptions, *m.cfg.RootSyncInterval)
	}
	return l, nil
}

// assemble creates the components of l.
func (m *Master) assemble(l *leader) error {
	decommissioning, err := m.state.Decommissioning()
	if err != nil {
		return err
	}

	m.blockMap.Reset()
	m.workers.Reset()

	l.blocks = blockmanager.New(l.Epoch, blockmanager.Config{
		Map: m.blockMap, Workers: m.workers,
		WorkerLostAfter: m.cfg.WorkerLostAfter, SafeStart: m.cfg.SafeStart, AwaitWorkers: m.cfg.awaitWorkers,
	})

	// This must precede any registration, or a decommissioning worker could accept writes.
	l.blocks.SetDecommissioning(decommissioning)
	if err := l.blocks.Recover(); err != nil {
		return err
	}

	l.Evaluator.OnPinChange(l.blocks.SendPinChange)
	l.Evaluator.OnUnfinished(l.blocks.FreeUnfinished)
	l.commits = commit.New(l.Epoch, l.blocks)
	l.stores = understore.New(l.Epoch, m.handles, l.blocks.FreeFile)
	l.sessions = sessions.New(l.Epoch, m.cfg.SessionTimeout, l.leases)
	l.coherence, err = coherence.New(l.Epoch, l.leases, l.sessions, l.stores.Syncer)
	if err != nil {
		return err
	}

	l.jobs = jobmaster.New(l.Epoch, m.cfg.JobHistory, &m.jobTotals, l.stores.Hangs)
	l.accesses = accesstime.New(l.Epoch)
	l.persister = persister.New(l.Epoch, l.blocks, l.stores, l.commits)
	l.repairer = replication.NewRepairer(l.Epoch, l.blocks, l.jobs)
	l.Evaluator.OnReplicated(func(before, after *inodestore.Inode) {
		l.blocks.UpdateTracking(before, after)
		l.repairer.Check(after.ID)
	})
	l.decommissioner = replication.NewDecommissioner(l.Epoch, l.blocks, l.jobs)

	l.executor = ops.New(l.Epoch, ops.Config{
		Stores: l.stores, Blocks: l.blocks, Sessions: l.sessions, Coherence: l.coherence,
		Accesses: l.accesses, BlockSizeBytes: m.cfg.BlockSizeBytes,
		Secrets: m.cfg.Security.Secrets, Commits: l.commits, CheckMigrationStep: l.jobs.CheckMigrationStep,
		Persister: l.persister, JournalStatus: m.journal.Status,
	})

	l.validator = jobmaster.NewValidator(l.Epoch, l.stores, l.executor)
	l.review = restore.NewReview(l.Epoch, l.jobs, l.stores)
	l.verifier = restore.NewVerifier(l.Epoch, l.stores, l.review)
	return nil
}

// startBackgroundWork starts the leader's periodic work. Each kind has its own goroutine, so that
// one that hangs in an under store does not delay the others.
func (m *Master) startBackgroundWork(l *leader) {
	l.Every("purge", purgeInterval, l.executor.Purge)
	l.Every("check-workers", scanInterval, l.workerCheck())
	l.Every("maintain-roster", m.cfg.WorkerLostAfter/3, l.blocks.MaintainRoster())
	l.Every("release-snapshot-pins", scanInterval, l.blocks.ReleaseSnapshotPins)
	l.Every("shrink-report-filter", filterInterval, l.blocks.ShrinkFilter)

	l.Go("expire-provisional-locations", func() {
		// Do not use Every. After a jump of the clock it can tick twice in a row, which would
		// expire a location before its worker's next heartbeat.
		for l.Host.Sleep(l.Ctx, m.cfg.WorkerLostAfter) == nil {
			// A report from early in the period may have been too early to include a block.
			silent := m.workers.SilentSince(l.Host.Now().Add(-m.cfg.WorkerLostAfter / 2))
			m.blockMap.ExpireProvisional(silent)
		}
	})

	l.Every("expire-sessions", m.cfg.SessionTimeout/checksPerExpiry, l.sessions.Scan)
	l.Every("expire-locks", l.sessions.LockLease()/checksPerExpiry, l.sessions.ExpireLocks)
	l.Every("persist", persistInterval, l.persister.Schedule)
	l.Every("decommission", scanInterval, l.decommissioner.Scan)
	l.Every("list-masters", scanInterval, func() { m.listMasters(l) })
	l.Every("watch-jobs", job.WatchInterval, l.jobs.Watch)
	l.Every("thaw-mounts", scanInterval, l.jobs.ThawMounts)
	l.Every("log-accesses", scanInterval, l.accesses.Flush)
	l.Every("save-sync-times", scanInterval, func() { l.executor.Stores.Syncer.SaveTimes(l.Ctx) })
	l.Every("rotate-keys", rotationInterval, func() {
		_ = m.authority.RotateIfDue(l.Ctx, l.Evaluator) // It fails only if the epoch is ending.
	})
	l.verifier.Start()
	l.Go("reseal-secrets", l.executor.ResealSecrets)
	if interval := m.cfg.HealthInterval; interval > 0 {
		l.Every("check-health", interval, func() { m.checkHealth(l) })
	}
	l.Every("close-stores", scanInterval, func() { m.handles.Retain(m.state.Mounts()) })
}

// workerCheck returns the periodic function that expires workers and repairs replicas. Time during
// which the leader itself was paused, as in a VM migration, does not count as the workers' silence.
func (l *leader) workerCheck() func() {
	last := l.Host.Now()
	return func() {
		now := l.Host.Now()
		if now.Sub(last) > 2*scanInterval {
			l.blocks.Workers.ExtendDeadlines(now.Sub(last)-scanInterval, now)
		}
		last = now
		l.expireWorkers()
		l.repairer.Scan()
	}
}

// expireWorkers removes lost workers and reassigns the files that they were persisting.
func (l *leader) expireWorkers() {
	for _, id := range l.blocks.ExpireWorkers() {
		l.persister.Requeue(id, "the worker that was writing it was lost")
		l.activity.Forget(string(id))
	}
}

// end ends the leadership epoch. It returns once the evaluator has stopped proposing, but does not
// wait for goroutines, which may be stuck in an under store. It is idempotent.
func (l *leader) end() {
	l.cancel()
	l.leases.End()
	l.Evaluator.Close()
	if l.jobs != nil {
		l.jobs.Close()
	}
	if l.blocks != nil {
		l.blocks.Close()
	}
}

// followLeadership starts and ends epochs as the journal's leadership changes, until the master
// stops. restartOnFailure also starts and ends epochs. The mutex m.leading serializes the two
// functions, and m.term lets restartOnFailure notice that its Raft term has ended.
func (m *Master) followLeadership() {
	for {
		term, err := m.journal.Leadership(m.ctx)
		if err != nil {
			return
		}

		m.term.Store(term)
		if m.leading.Lock(m.ctx) != nil {
			return
		}
		if l := m.leader.Swap(nil); l != nil {
			l.end()
			m.log.Info("no longer leading", "term", l.term)
		}
		if term > 0 {
			m.lead(term)
		}
		m.leading.Unlock()
	}
}

// lead starts an epoch, retrying for as long as this master is the journal's leader for term. The
// caller holds m.leading.
func (m *Master) lead(term uint64) {
	for m.ctx.Err() == nil && m.term.Load() == term {
		failed := m.h.NewEvent()
		l, err := m.newLeader(term, func(err error) {
			m.log.Warn("a journal entry was not committed", "term", term, "error", err)
			m.setLastError(err)
			failed.Set()
		})
		if err == nil {
			m.leader.Store(l)
			m.log.Info("leading", "term", term, "applied", m.state.AppliedIndex())
			l.Go("restart-on-failure", func() { m.restartOnFailure(l, failed) })
			return
		}

		m.log.Warn("cannot start serving as the leader yet", "term", term, "error", err)
		m.setLastError(err)
		if m.journal.Leader() != m.cfg.ID || m.h.Sleep(m.ctx, retryLeading) != nil {
			return
		}
	}
}

// leaderError records why this master stopped serving as the leader or failed to start, if the
// cause was not a lost election.
type leaderError struct {
	err error
	at  time.Time
}

// leaderErrorLifetime is how long a leaderError is included in NotLeader errors. A successful
// restart as the leader does not clear the error, because the cause may remain: a nearly full disk
// can accept small journal entries and reject large ones.
const leaderErrorLifetime = 30 * time.Second

// setLastError records err for inclusion in NotLeader errors. It ignores lost elections.
func (m *Master) setLastError(err error) {
	if !dfs.IsKind(err, dfs.NotLeader) {
		m.lastErr.Store(&leaderError{err, m.h.Now()})
	}
}

// restartOnFailure rebuilds the leader's in-memory state if it fails while this master is still the
// Raft leader, for example because a full disk rejected a journal entry. It pauses first, to avoid
// a busy loop.
func (m *Master) restartOnFailure(l *leader, failed host.Event) {
	if failed.Wait(l.Ctx) != nil || m.leading.Lock(m.ctx) != nil {
		return
	}
	defer m.leading.Unlock()

	if !m.leader.CompareAndSwap(l, nil) {
		return // followLeadership has already ended this epoch.
	}

	l.end()
	if m.h.Sleep(m.ctx, retryLeading) == nil && m.journal.Leader() == m.cfg.ID {
		m.lead(l.term)
	}
}
