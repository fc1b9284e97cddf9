package raftjournal

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
)

// Journal is one member of a Raft group. It implements journal.Journal and is safe for concurrent
// use. It owns the directory lock, the log, the snapshots, the transport and the Raft instance. The
// fields up to notify do not change after Open.
type Journal struct {
	config Config
	host   host.Host
	fs     fileSystem
	logger hclog.Logger
	sm     journal.StateMachine
	fsm    *fsm
	ctx    context.Context // canceled when the journal stops
	cancel context.CancelFunc

	lock       *disk.Lock
	log        *logStore
	snapshots  *snapshotStore
	snapshotAt atomic.Int64 // the value of log.appended when this member last took a snapshot
	transport  *raft.NetworkTransport
	checks     *leaderChecks
	detector   *failureDetector
	admission  *admission
	raft       *raft.Raft

	slots  *host.Semaphore // limits the proposals in flight; each holds one slot until it completes
	notify chan bool       // receives leadership changes from Raft

	running atomic.Bool // set once Open has started Raft

	watchdog    *disk.Watchdog // watches the writes of the log and the state machine
	disk        atomic.Pointer[diskState]
	fenced      atomic.Bool // see stall.go
	noSuccessor atomic.Bool // see journal.Status

	membershipMu *host.Mutex   // held while a membership change is checked and committed
	staleIndex   atomic.Uint64 // see staleEntry
	reloadMu     sync.Mutex    // held by reload

	mu sync.Mutex
	// mu guards the fields below. It is never held while calling Raft, the log or the state
	// machine.
	waiting      map[*pending]struct{} // unresolved calls
	closing      bool
	failure      error      // the error that stopped this member
	term         uint64     // the term of this member's leadership, or 0
	reportedTerm uint64     // the term that Leadership last returned
	changed      host.Event // set and replaced whenever term is assigned

	stopOnce sync.Once
	stopErr  error
	stopped  host.Event
}

var _ journal.Journal = (*Journal)(nil)

// pending is the future result of a proposal or another Raft call. It is in Journal.waiting until
// it is resolved. The goroutine that removes it writes index and err before setting done.
type pending struct {
	journal *Journal
	done    host.Event
	slot    bool // p holds one of the MaxInFlight proposal slots, which resolve must release
	index   uint64
	err     error
}

// newPending registers a pending call, so that stop can resolve it. Raft leaves some futures
// unresolved when it shuts down.
func (j *Journal) newPending() *pending {
	p := &pending{journal: j, done: j.host.NewEvent()}
	j.mu.Lock()

	// j.closing is set under j.mu. So if the journal is stopping, either p is registered in time
	// for resolveAll to fail it, or p fails here.
	err := j.stoppedError("")
	if err == nil && j.fenced.Load() {
		err = dfs.Errorf(dfs.NotLeader, "", "", "%v: retry on another master", errFenced)
	}
	if err == nil {
		j.waiting[p] = struct{}{}
	}
	j.mu.Unlock()

	if err != nil {
		p.err = err
		p.done.Set()
	}
	return p
}

// resolve completes p and releases its unit of the semaphore Journal.slots, which limits the
// proposals in flight. It may be called both when Raft finishes and when the journal stops; only
// the first call has an effect. It sets p.done outside the lock, because a waiter may call the
// journal immediately.
func (p *pending) resolve(index uint64, err error) {
	p.journal.mu.Lock()
	_, first := p.journal.waiting[p]
	delete(p.journal.waiting, p)
	if first {
		p.index, p.err = index, err
	}

	slot := first && p.slot
	p.journal.mu.Unlock()

	if first {
		p.done.Set()
	}
	if slot {
		p.journal.slots.Release(1)
	}
}

// holdSlot records that p has acquired a unit of the semaphore Journal.slots. If p was already
// resolved because the journal stopped, holdSlot releases the unit instead.
func (p *pending) holdSlot() {
	p.journal.mu.Lock()
	_, waiting := p.journal.waiting[p]
	p.slot = waiting
	p.journal.mu.Unlock()
	if !waiting {
		p.journal.slots.Release(1)
	}
}

// Wait implements journal.Pending. The outcome is unknown after a context error, and after some
// NotLeader and Unavailable errors (see raftError).
func (p *pending) Wait(ctx context.Context) (uint64, error) {
	if err := p.done.Wait(ctx); err != nil {
		return 0, err
	}
	return p.index, p.err
}

// stoppedError returns why the journal has stopped, or nil if it is running. j.mu must be held.
func (j *Journal) stoppedError(op string) error {
	switch {
	case j.failure != nil:
		return j.failure
	case j.closing:
		return dfs.Errorf(dfs.Unavailable, op, "", "the journal is closed")
	}
	return nil
}

// Propose implements journal.Journal. data must pass journal.CheckEntry. ctx bounds the wait until
// fewer than MaxInFlight proposals are in flight, but not the subsequent wait for Raft's queue.
func (j *Journal) Propose(ctx context.Context, data []byte) journal.Pending {
	p := j.newPending()
	if p.done.IsSet() {
		return p
	}

	if err := journal.CheckEntry(data); err != nil {
		p.resolve(0, err)
		return p
	}
	if err := j.slots.Acquire(ctx, 1); err != nil {
		p.resolve(0, err)
		return p
	}

	p.holdSlot()
	// Without a timeout, ApplyLog returns only once the entry is in Raft's queue, which preserves
	// proposal order. The checksum is verified when the entry is read and when it is applied.
	f := j.raft.ApplyLog(raft.Log{Data: data, Extensions: checksum(data)}, 0)

	// At most MaxInFlight of these goroutines run. If Raft shuts down without resolving f,
	// resolveAll resolves p.
	j.host.Go("journal proposal", func() {
		err := f.Error()
		var index uint64
		if err == nil {
			index = f.Index()
			err, _ = f.Response().(error)
		} else {
			err = j.raftError(err, "propose")
		}
		p.resolve(index, err)
	})
	return p
}

// await calls start in a goroutine and waits for its future. If ctx ends first, the operation
// continues and its result is discarded. A member that is blocked on its disk (see stableStore)
// therefore accumulates one goroutine per call.
func (j *Journal) await(ctx context.Context, op string, start func() raft.Future) error {
	p := j.newPending()
	if !p.done.IsSet() {
		j.host.Go("journal "+op, func() { p.resolve(0, j.raftError(start().Error(), op)) })
	}
	_, err := p.Wait(ctx)
	return err
}

// raftError converts an error from Raft to a dfs.Error. It returns nil for nil.
func (j *Journal) raftError(err error, op string) error {
	switch {
	case err == nil:
		return nil
	// The entry is in this member's log, and the next leader may commit it, so the outcome is
	// unknown.
	case errors.Is(err, raft.ErrLeadershipLost):
		return dfs.Errorf(dfs.NotLeader, op, "", "leadership was lost during the operation; "+
			"its outcome is unknown")
	// The entry never entered the log, so it has no effect.
	case errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress):
		if failed := j.log.failed(); failed != nil {
			// Report the disk fault that keeps this member from leading.
			return failed
		}
		return dfs.Errorf(dfs.NotLeader, op, "", "this member is not the leader: retry on the leader")
	case errors.Is(err, raft.ErrRaftShutdown):
		return dfs.Errorf(dfs.Unavailable, op, "", "the journal is closed")
	}
	return diskError(err, op, j.config.Dir)
}

// Barrier implements journal.Journal. It appends one log entry, and returns NotLeader on a follower
// or if leadership is lost before that entry commits.
func (j *Journal) Barrier(ctx context.Context) error {
	return j.await(ctx, "barrier", func() raft.Future { return j.raft.Barrier(0) })
}

// CommitIndex implements journal.Journal. It skips Raft's internal entries, which the state machine
// never applies.
func (j *Journal) CommitIndex() uint64 {
	return j.log.lastCommand(j.raft.CommitIndex(), j.sm.AppliedIndex())
}

// Leader implements journal.Journal. The result may be stale: a partitioned leader returns its own
// ID until its lease expires.
func (j *Journal) Leader() string {
	if j.fenced.Load() {
		return "" // Raft's main loop may be stuck, and so unaware of a new leader.
	}
	_, id := j.raft.LeaderWithID()
	return string(id)
}

// Status implements journal.Journal.
func (j *Journal) Status() journal.Status {
	st := journal.Status{
		Term: j.raft.CurrentTerm(), AppliedIndex: j.sm.AppliedIndex(), LeaderID: j.Leader(),
		LogBytes: j.disk.Load().logBytes, Fault: j.fault(), NoSuccessor: j.noSuccessor.Load(),
	}
	if j.watchdog.Stalled() { // The stalled operation may hold a lock that the remaining fields need.
		return st
	}

	if st.Fault != nil && !j.hasOtherVoters() {
		st.NoSuccessor = true
	}

	st.CommitIndex = j.CommitIndex()
	id := j.admission.identity()
	st.Cluster = id.Cluster
	st.Restored = (id.Origin != origin{} || id.Backup != origin{}) && !id.Recovered

	j.mu.Lock()
	st.Failure = j.failure
	j.mu.Unlock()

	st.Waiting = j.admission.blocked()
	// The indexes are 0 while the log is being reopened.
	st.FirstLogIndex, _ = j.log.FirstIndex()
	st.LastLogIndex, _ = j.log.LastIndex()
	if snap := j.snapshots.newest(); snap != nil {
		st.SnapshotIndex = snap.manifest.Raft.Index
	}
	return st
}

// watchLeadership records Raft's leadership notifications until Journal.stop closes j.notify.
//
// A notification carries no term, so the term is read afterwards. If the term has changed in
// between, this member has lost its leadership. Raft then sends another notification, which
// corrects the recorded term.
func (j *Journal) watchLeadership() {
	for gained := range j.notify {
		term := uint64(0)
		if gained {
			term = j.raft.CurrentTerm()
			if j.raft.State() != raft.Leader {
				continue // Leadership is already lost, so the gain need not be reported.
			}
		}
		j.setTerm(term)
	}
}

// setTerm records the term of this member's leadership, or 0, and wakes Leadership.
func (j *Journal) setTerm(term uint64) {
	j.mu.Lock()
	old := j.changed
	j.term = term
	j.changed = j.host.NewEvent()
	j.mu.Unlock()
	old.Set()
}

// Leadership implements journal.Journal. Canceling ctx does not lose a change.
func (j *Journal) Leadership(ctx context.Context) (uint64, error) {
	for {
		j.mu.Lock()
		// Report a change before reporting that the journal has stopped. Journal.stop sets the term
		// to 0, and the master must receive that term in order to stop acting as the leader.
		if j.reportedTerm != j.term {
			j.reportedTerm = j.term
			defer j.mu.Unlock()
			return j.term, nil
		}

		err := j.stoppedError("watch leadership")
		changed := j.changed
		j.mu.Unlock()

		if err != nil {
			return 0, err
		}
		if err := changed.Wait(ctx); err != nil {
			return 0, err
		}
	}
}

// Close implements journal.Journal. A leader first transfers leadership, to avoid an election
// timeout. Close waits for Raft to shut down, and fails in-flight proposals with an unknown
// outcome. It may be called repeatedly and after a failure. If the disk is stalled, it returns an
// error without waiting, and the state machine may still be in use.
func (j *Journal) Close() error {
	if err := j.stall(); err != nil { // Raft's shutdown would wait for the disk.
		j.host.Go("journal stop", func() { _ = j.stop(nil) })
		return err
	}

	if j.raft.State() == raft.Leader && j.hasOtherVoters() {
		ctx, cancel := j.host.WithTimeout(background, 2*j.config.Timing.Election)
		if err := j.Transfer(ctx, ""); err != nil {
			j.logger.Warn("cannot transfer leadership before closing", "error", err)
		}
		cancel()
	}
	return j.stop(nil)
}

// hasOtherVoters reports whether the cluster has a voter besides this member.
func (j *Journal) hasOtherVoters() bool {
	members, err := j.Members(background)
	if err != nil {
		return false
	}
	for _, m := range members {
		if m.Voter && m.ID != j.config.ID {
			return true
		}
	}
	return false
}

// fail stops this member because of err. It does not block, so Raft's goroutines may call it.
func (j *Journal) fail(err error) {
	j.mu.Lock()
	if j.failure == nil && !j.closing {
		j.failure = err
		j.config.Logger.Error("journal: this member has stopped", "err", err)
	}
	j.mu.Unlock()
	j.host.Go("journal failure", func() { _ = j.stop(err) })
}

// stop shuts the member down and resolves all pending calls. Later calls wait for the first to
// finish.
func (j *Journal) stop(cause error) error {
	j.stopOnce.Do(func() {
		// The order matters. Cancel the goroutines that wait for the disk and close the transport
		// first, because Raft's shutdown waits for goroutines that may be blocked on either. Close
		// the disk after Raft, its last writer. Resolve pending calls last, so that their callers
		// find the directory unlocked.
		j.mu.Lock()
		j.closing = true
		j.mu.Unlock()

		j.cancel()
		err := j.transport.Close()
		j.transport.CloseStreams() // Close leaves the idle connections open.
		err = errors.Join(err, j.raft.Shutdown().Error())
		close(j.notify)
		j.setTerm(0)
		err = errors.Join(err, j.closeDisk())
		j.resolveAll(cause)
		j.stopErr = err
		j.stopped.Set()
	})

	_ = j.stopped.Wait(background)
	return j.stopErr
}

// resolveAll fails all pending calls with cause, or with Unavailable if cause is nil.
func (j *Journal) resolveAll(cause error) {
	if cause == nil {
		cause = dfs.Errorf(dfs.Unavailable, "wait for the journal", "", "the journal was closed during the operation; "+
			"its outcome is unknown")
	}

	j.mu.Lock()
	var all []*pending
	for p := range j.waiting {
		all = append(all, p)
	}
	j.mu.Unlock()

	for _, p := range all {
		p.resolve(0, cause)
	}
}

// guardedLog is the log store that Raft uses. hashicorp/raft panics or retries forever when it
// cannot read an entry, so guardedLog blocks reads while the disk is failing, and stops the member
// if an entry is damaged. It reports writes to the watchdog.
type guardedLog struct {
	*logStore
	journal *Journal
}

// StoreLog implements raft.LogStore.
func (l guardedLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l guardedLog) StoreLogs(logs []*raft.Log) error {
	defer l.journal.watchdog.End(l.journal.watchdog.Begin())
	return l.logStore.StoreLogs(logs)
}

// GetLog implements raft.LogStore. It returns ErrLogNotFound only for indexes outside the log. It
// may block until the disk recovers, and it exits the calling goroutine if the journal stops.
func (l guardedLog) GetLog(index uint64, log *raft.Log) error {
	err := l.logStore.GetLog(index, log)
	if errors.Is(err, raft.ErrLogNotFound) && l.journal.staleEntry(index, log) {
		return nil
	}

	for dfs.IsKind(err, dfs.Unavailable) && l.journal.running.Load() {
		if l.journal.host.Sleep(l.journal.ctx, stableRetryInterval) != nil {
			runtime.Goexit()
		}
		l.tryRepair()
		err = l.logStore.GetLog(index, log)
	}

	if err == nil || !l.journal.running.Load() || (errors.Is(err, raft.ErrLogNotFound) && !l.inRange(index)) {
		return err
	}

	// Reads are not synchronized with appends and trimming, so retry before declaring corruption.
	if err = l.logStore.GetLog(index, log); err == nil {
		return nil
	}
	return l.journal.unreadable(index, err)
}

// inRange reports whether index is between the log's first and last indexes.
func (l guardedLog) inRange(index uint64) bool {
	first, err := l.FirstIndex()
	if err != nil || index < first || first == 0 {
		return false
	}
	last, err := l.LastIndex()
	return err == nil && index <= last
}

// unreadable stops this member because an entry is damaged. It exits the calling goroutine and does
// not return.
func (j *Journal) unreadable(index uint64, err error) error {
	if j.ctx.Err() == nil {
		j.fail(corruptedError("read log", j.config.Dir, "entry %d cannot be read: %v", index, err))
	}
	runtime.Goexit()
	return err
}
