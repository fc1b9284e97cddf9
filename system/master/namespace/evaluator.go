package namespace

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/cachelease"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Limits of the group commit.
const (
	maxBatchEffects = 16384 // a batch is full at this many effects
	// Or at this size; the last operation may add 1 MiB, and the journal's limit is 4 MiB.
	maxBatchBytes      = 5 << 19
	maxInFlight        = 3 // entries proposed but not yet applied
	idReservation      = 100_000
	initialEntryBuffer = 64 << 10
)

// Evaluator checks and proposes mutations for one epoch. It evaluates one request at a time in
// memory and collects the effects in the open batch, which grows while earlier batches are being
// committed. What an operation has checked stays true until its effects apply, because all changes
// go through this Evaluator and its overlay.
type Evaluator struct {
	h            host.Host
	m            *StateMachine
	j            journal.Journal
	epoch        uint64
	ctx          context.Context // ends with the epoch
	cancel       context.CancelFunc
	slots        *host.Semaphore
	onFatal      func(error)
	onUnfinished func(dfs.FileVersion) // see OnUnfinished; may be nil
	stopped      host.Event            // set when nothing more will be proposed
	leases       *cachelease.Table     // see SetLeaseTable; may be nil

	mu         sync.Mutex // guards the following fields; never held while blocking
	view       *overlay
	open       *batch
	sequence   uint64
	nextID     uint64
	reserved   uint64
	versions   uint32 // new file versions are above this; see Renumber
	lastTime   int64
	failed     error
	pending    map[pendingKey]pendingResult
	nonces     map[uint64]dfs.SessionID // sessions that are proposed but not yet applied
	txn        txn                      // reused, to avoid allocations
	inFlight   map[uint64]*batch        // proposed batches by sequence
	pathLocks  []*PathLock
	locks      *lockTable
	firstNew   uint64               // the first inode ID of this epoch
	publishing map[dfs.InodeID]bool // new files that may be in their under store; see Publishing
	lockWait   host.Event           // set when any path lock is released; nil without waiters
}

// pendingKey identifies a mutation that is not applied yet, so that a retry can share its result.
type pendingKey struct {
	session  dfs.SessionID
	sequence uint64
}

// pendingResult is a result and the batch that it depends on.
type pendingResult struct {
	result result
	batch  *batch
}

// NewEvaluator starts an epoch. The caller must have passed the journal's Barrier, must call
// Bootstrap next, and must eventually call Close. onFatal is called once if an entry is lost, which
// ends the epoch.
func NewEvaluator(h host.Host, m *StateMachine, j journal.Journal, onFatal func(error)) (*Evaluator, error) {
	e := &Evaluator{
		h: h, m: m, j: j, epoch: h.Rand().Uint64() | 1, onFatal: onFatal,
		slots: host.NewSemaphore(h, maxInFlight), view: newOverlay(m.store),
		pending: map[pendingKey]pendingResult{}, nonces: map[uint64]dfs.SessionID{},
		inFlight: map[uint64]*batch{}, publishing: map[dfs.InodeID]bool{}, stopped: h.NewEvent(),
	}
	next, err := m.store.Record(inodestore.TableMeta, metaNextID)
	if err != nil {
		return nil, err
	}
	e.nextID = max(keyID(next), uint64(dfs.RootID)+1)
	e.reserved, e.firstNew = e.nextID, e.nextID
	versions, err := m.store.Record(inodestore.TableMeta, metaVersions)
	if err != nil {
		return nil, err
	}
	e.versions = uint32(keyID(versions))
	if e.locks, err = m.loadLocks(); err != nil {
		return nil, err
	}
	e.open = e.newBatch()
	e.ctx, e.cancel = h.WithCancel(context.Background())
	h.Go("group-commit", e.commitLoop)
	return e, nil
}

// OnUnfinished sets a callback for versions whose write ends without completing, because it was
// abandoned or revoked, or its session or file is gone. Workers may still hold their blocks. It
// must be called before the first request.
func (e *Evaluator) OnUnfinished(f func(dfs.FileVersion)) { e.onUnfinished = f }

// Close ends the epoch. Entries already proposed may still commit. Close returns once nothing more
// will be proposed, so the next epoch's Barrier covers all of them.
func (e *Evaluator) Close() {
	e.mu.Lock()
	e.onFatal = nil
	e.mu.Unlock()
	e.fail(dfs.Errorf(dfs.NotLeader, "evaluate", "", "this master is no longer the leader: retry at the leader"))
	e.m.leases.CompareAndSwap(e.leases, nil)
	_ = e.stopped.Wait(context.Background()) // The loop's context is canceled, so this is brief.
}

// newBatch returns the next batch of this epoch. The caller holds e.mu.
func (e *Evaluator) newBatch() *batch {
	e.sequence++
	capacity := 0 // Preallocate the size of the last batch.
	if e.open != nil {
		capacity = len(e.open.effects)
	}
	return &batch{
		sequence: e.sequence, effects: make([]effect, 0, capacity), results: map[dfs.SessionID]*sessionResults{},
		due: e.h.NewEvent(), done: e.h.NewEvent(),
	}
}
