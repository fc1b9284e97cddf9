package master

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/metasync"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/master/promise"
)

// Timeouts and retry intervals for starting an epoch.
const (
	barrierTimeout = 10 * time.Second
	retryLeading   = 100 * time.Millisecond
	mountRootRetry = 5 * time.Second
	mountRootWait  = 2 * time.Second
)

// leadership is everything that lives while this master leads.
type leadership struct {
	reader
	m      *Master
	term   uint64
	since  time.Time
	e      *namespace.Evaluator
	reads  *readIndex
	sync   *metasync.Syncer
	ctx    context.Context
	cancel context.CancelFunc
	slow   *host.Semaphore // under-store operations and walks of this leader's clients

	outages *outages
	renames renames
	persist *persister
	jobs    *jobs

	promises *promise.Table
	former   *former
	locks    lockWaits

	replicas replicas // of the task that expires workers, alone
	leaving  leaving
	heat     heat
	accesses accesses

	awaitedFrom atomic.Int64 // how long after since a writer last named a worker that is not live; see awaiting

	ttlCursor []byte // of the task that expires TTLs, alone

	mu       sync.Mutex
	lastSeen map[dfs.SessionID]time.Time // at most maxSeen; made anew from the known sessions by expireSessions
	running  map[runKey]*slowRun         // at most one for each caller
}

// maxSeen bounds lastSeen between two expiries: a client can name sessions that do not exist.
const maxSeen = 400_000

// maxSlowOperations bounds the operations that wait for an under store; fast ones do not queue behind them.
const maxSlowOperations = 256

// followLeadership starts and ends epochs as the journal's leadership changes, until the master
// stops. restartOnFailure does so too; m.leading serializes the two, and m.term lets
// restartOnFailure notice that its term has ended.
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
		l, err := m.newLeadership(term, func(err error) {
			m.log.Warn("a journal entry was not committed", "term", term, "error", err)
			m.noteTrouble(err)
			failed.Set()
		})
		if err == nil {
			m.leader.Store(l)
			m.log.Info("leading", "term", term, "applied", m.machine.AppliedIndex())
			l.task("watch-leadership", func() { m.watch(l, failed) })
			return
		}
		m.log.Warn("cannot start serving as the leader yet", "term", term, "error", err)
		m.noteTrouble(err)
		if m.journal.Leader() != m.cfg.ID || m.h.Sleep(m.ctx, retryLeading) != nil {
			return
		}
	}
}

// leaderError records why an epoch failed, other than by an election.
type trouble struct {
	err error
	at  time.Time
}

// leaderErrorLifetime is how long a leaderError is reported. A new epoch does not clear it, because
// a nearly full disk can accept small entries and reject large ones.
const troubleLasts = 30 * time.Second

// setLastError records err for inclusion in NotLeader errors. It ignores lost elections.
func (m *Master) noteTrouble(err error) {
	if !dfs.IsKind(err, dfs.NotLeader) {
		m.trouble.Store(&trouble{err, m.h.Now()})
	}
}

// restartOnFailure replaces an epoch that has failed within its term, for example because a full
// disk rejected an entry. It pauses first, to avoid a busy loop.
func (m *Master) watch(l *leadership, failed host.Event) {
	if failed.Wait(l.ctx) != nil || m.leading.Lock(m.ctx) != nil {
		return
	}
	defer m.leading.Unlock()
	if !m.leader.CompareAndSwap(l, nil) {
		return // followLeadership has already ended it.
	}
	l.end()
	if m.h.Sleep(m.ctx, retryLeading) == nil && m.journal.Leader() == m.cfg.ID {
		m.lead(l.term)
	}
}

// newLeadership starts what serves. The order matters: the Barrier first, so that the applied state has everything that
// earlier leaders committed; then the evaluator, whose first entry (Bootstrap) begins a new epoch, which refuses whatever
// an evaluator before it may still have under way; then the soft state is emptied, so that nothing reported to an earlier
// leadership is taken for known; upkeep last, since it acts on all of these.
func (m *Master) newLeadership(term uint64, onFatal func(error)) (*leadership, error) {
	ctx, cancel := m.h.WithTimeout(m.ctx, barrierTimeout)
	defer cancel()
	if err := m.journal.Barrier(ctx); err != nil {
		return nil, err
	}
	e, err := namespace.NewEvaluator(m.h, m.machine, m.journal, onFatal)
	if err != nil {
		return nil, err
	}
	promises := promise.New(m.h, promiseLease, &m.promised)
	e.SetLeaseTable(promises)
	if err := e.Bootstrap(ctx, m.cfg.Superuser, m.cfg.Group, m.cfg.ID, m.cfg.Address); err != nil {
		e.Close()
		return nil, err
	}
	if err := m.establishIdentity(ctx, e); err != nil {
		e.Close()
		return nil, err
	}
	leaving, err := m.machine.Decommissioning()
	if err != nil {
		e.Close()
		return nil, err
	}
	m.blocks.Reset()
	m.workers.Reset()
	m.setLeaving(leaving) // before any worker is answered: one that leaves must not take a write in between
	l := &leadership{
		m: m, term: term, since: m.h.Now(), e: e, reads: &readIndex{h: m.h, j: m.journal, m: m.machine},
		slow: host.NewSemaphore(m.h, maxSlowOperations), lastSeen: map[dfs.SessionID]time.Time{},
		running: map[runKey]*slowRun{}, promises: promises,
	}
	l.reader = reader{m: m, leading: l}
	e.OnUnfinished(l.unfinished)
	l.sync = metasync.New(m.h, m.machine, e, m.stores.get, l.forget)
	l.outages = newOutages(l)
	l.persist = newPersister(l)
	l.jobs = newJobs(l)
	l.heat.l, l.accesses.l = l, l
	l.replicas.chore = chore{l: l, kind: job.Repair}
	l.leaving.chore = chore{l: l, kind: job.Evacuate}
	l.ctx, l.cancel = m.h.WithCancel(m.ctx)
	if l.former, err = newFormer(l); err != nil {
		l.end()
		return nil, err
	}
	if err := l.resumeSwaps(ctx); err != nil {
		l.end()
		return nil, err
	}
	if err := l.resumeRenames(ctx); err != nil {
		l.end()
		return nil, err
	}
	if err := l.resumeIntents(ctx); err != nil {
		l.end()
		return nil, err
	}
	l.startUpkeep()
	if m.cfg.RootURI != "" {
		l.mountRoot()
	}
	return l, nil
}

// end refuses new work and ends the tasks. Mutations that were proposed end as the journal decides; their callers are
// told to ask the next leader. It does not wait for tasks, which may hang in a store: Stop does. It returns when the
// evaluator proposes nothing more. Ending twice does no harm.
func (l *leadership) end() {
	l.cancel()
	l.promises.End()
	l.e.Close()
	l.jobs.close()
}

// heard notes that a session's client lives. Sessions that do not exist count against maxSeen until the next expiry;
// one that is known already is always noted.
func (l *leadership) heard(id dfs.SessionID) {
	if id == 0 {
		return
	}
	now := l.m.h.Now()
	l.mu.Lock()
	if _, known := l.lastSeen[id]; known || len(l.lastSeen) < maxSeen {
		l.lastSeen[id] = now
	}
	l.mu.Unlock()
}

// task starts a task of this leadership. Stop waits for it before it closes what the task reads.
func (l *leadership) task(name string, f func()) {
	if err := l.m.tasks.Go(l.ctx, name, func() error { f(); return nil }); err != nil {
		panic(err) // the group has no limit of its own, so there is nothing to wait for
	}
}
