package namespace

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs"
)

// Limits of the group commit.
const (
	// maxBatchBytes is the size at which a batch is full. It leaves space for one more step.
	maxBatchBytes = 5 << 19
	// stepBytes is the size at which work of unlimited size ends one transaction and starts the
	// next.
	stepBytes = 1 << 20
	// maxEntryBytes limits a batch, and leaves space for the entry's header and a no-op effect.
	maxEntryBytes = journal.MaxEntryBytes - 1024
	// maxTransactionBytes is the size beyond which a transaction is refused. It is less than
	// maxEntryBytes, so that a large transaction need not wait for an empty batch.
	maxTransactionBytes = 15 << 18
	maxInFlight         = 3 // entries proposed but not yet applied
	initialEntryBuffer  = 64 << 10
)

// idReservation is the number of inode IDs that one journal entry reserves.
var idReservation = host.NewLimit("namespace.idReservation", 100_000, 1)

// maxBatchEffects is the number of effects at which a batch is full.
var maxBatchEffects = host.NewLimit("namespace.maxBatchEffects", 16384, 1)

// Evaluator checks and proposes mutations for one leadership epoch. It evaluates one request at a
// time in memory and collects the effects in the open batch, which grows while earlier batches are
// being committed. What an operation has checked stays true until its effects apply, because all
// changes go through this Evaluator and its overlay.
type Evaluator struct {
	h            host.Host
	m            *StateMachine
	j            journal.Journal
	epoch        uint64
	ctx          context.Context // ends with the epoch
	cancel       context.CancelFunc
	slots        *host.Semaphore
	onFatal      func(error)
	onUnfinished func(dfs.FileVersion)                 // see OnUnfinished; may be nil
	onPinChange  func(PinChange)                       // see OnPinChange; may be nil
	onReplicated func(before, after *inodestore.Inode) // see OnReplicated; may be nil
	stopped      host.Event                            // set when nothing more will be proposed
	leases       *cachelease.Table                     // see SetLeaseTable; may be nil
	disk         Disk                                  // see SetDisk; may be nil

	mu          sync.Mutex // guards the following fields; never held while blocking
	view        *overlay
	open        *batch
	sequence    uint64
	nextID      uint64
	reserved    uint64
	baseVersion uint64 // new file versions are above this; see skipUsedNumbers
	lastTime    int64
	failed      error
	pending     map[pendingKey]pendingResult
	nonces      map[uint64]dfs.SessionID // sessions that are proposed but not yet applied
	txn         txn                      // reused, to avoid allocations
	inFlight    map[uint64]*batch        // proposed batches by sequence
	pathLocks   pathLockTable
	locks       *lockTable
	newFiles    newFileSet
	usages      usageCache
	hasQuotas   bool // a directory may have a quota
	watches     []*Watch
	snapshots   *SnapshotTable // including the proposed changes
	// lastGrants has, by ID, a time after the last grant of each dataset snapshot that is being
	// removed.
	lastGrants map[uint64]time.Time
	// purgeStart is a lower bound of the keys of TablePurgeQueue, or nil if that is empty; see
	// firstToPurge.
	purgeStart []byte

	purged       purgePosition // used only by Purge
	purgedInodes atomic.Int64
	oldMoves     atomic.Int64 // see OldMoves
	stalePins    atomic.Bool  // PurgeSnapshotPins may have work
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

// NewEvaluator starts a leadership epoch. The caller must have passed the journal's Barrier, must
// call Bootstrap next, and must eventually call Close. onFatal is called once if an entry is lost,
// which ends the epoch.
func NewEvaluator(h host.Host, m *StateMachine, j journal.Journal, onFatal func(error)) (*Evaluator, error) {
	e := &Evaluator{
		h: h, m: m, j: j, epoch: h.Rand().Uint64() | 1, onFatal: onFatal,
		slots: host.NewSemaphore(h, maxInFlight), view: newOverlay(m.store),
		pending: map[pendingKey]pendingResult{}, nonces: map[uint64]dfs.SessionID{},
		inFlight: map[uint64]*batch{}, stopped: h.NewEvent(),
		usages: usageCache{
			dirs: map[dfs.InodeID]*cachedUsage{}, written: map[cachelease.Dentry]*inodestore.Inode{},
		},
		purgeStart: []byte{},
		snapshots:  m.DatasetSnapshots(), lastGrants: map[uint64]time.Time{},
	}

	e.stalePins.Store(true)
	for _, s := range e.snapshots.All() {
		if s.Removing {
			e.noteLastGrant(s)
		}
	}

	err := m.store.Records(inodestore.TableQuota, nil, nil, func(_, _ []byte) bool {
		e.hasQuotas = true
		return false
	})
	if err != nil {
		return nil, err
	}

	next, err := m.store.Record(inodestore.TableMeta, metaNextID)
	if err != nil {
		return nil, err
	}

	e.nextID = max(keyID(next), uint64(dfs.RootID)+1)
	e.reserved = e.nextID
	e.newFiles = newFileSet{firstID: e.nextID, publishing: map[dfs.InodeID]bool{}}
	e.locks, err = m.loadLocks()
	if err != nil {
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

// OnReplicated sets a callback for changes to files that have or had replication bounds. It must be
// called before the first request.
func (e *Evaluator) OnReplicated(f func(before, after *inodestore.Inode)) { e.onReplicated = f }

// Close ends the leadership epoch. Entries already proposed may still commit. Close returns once
// nothing more will be proposed, so the next epoch's Barrier covers all of them.
func (e *Evaluator) Close() {
	e.mu.Lock()
	e.onFatal = nil
	e.mu.Unlock()
	e.fail(dfs.Errorf(dfs.NotLeader, "evaluate", "", "this master is no longer the leader: retry at the leader"))
	e.m.leases.CompareAndSwap(e.leases, nil)
	_ = e.stopped.Wait(context.Background()) // The loop's context is canceled, so this is brief.
}

// newBatch returns the next batch of this leadership epoch. The caller holds e.mu.
func (e *Evaluator) newBatch() *batch {
	e.sequence++
	capacity := 0 // Preallocate as many effects as the previous batch had.
	if e.open != nil {
		capacity = len(e.open.effects)
	}
	return &batch{
		sequence: e.sequence, effects: make([]effect, 0, capacity), results: map[dfs.SessionID]*sessionResults{},
		due: e.h.NewEvent(), done: e.h.NewEvent(),
	}
}

// Client describes the authenticated sender of a batch of requests.
type Client struct {
	Principal *security.Principal
	Signer    security.Signer
	// If the batch has several operations, Batched is set, and ResponseBytes is the size of the
	// results of its reads so far.
	Batched       bool
	ResponseBytes atomic.Int64
	ResendsSlow   bool // see proto.OperationBatch
}

// Principal returns the sender of r.
func (r *Request) Principal() *security.Principal {
	if r.Client == nil {
		return security.Unrestricted
	}
	return r.Client.Principal
}

// Signer returns the Signer of the block tokens in the result of r.
func (r *Request) Signer() security.Signer {
	if r.Client == nil {
		return security.Signer{}
	}
	return r.Client.Signer
}

// Request holds the caller's identity and the options of one evaluation.
type Request struct {
	Identity     dfs.Identity
	Superuser    string  // the user, besides root, that bypasses permission checks
	Client       *Client // nil for the master's own requests
	Session      dfs.SessionID
	Sequence     uint64 // 0 for the master's own requests, which are not retried
	AckedBelow   uint64
	Lock         *PathLock // the caller's path lock, which does not block this request
	HasIntent    bool      // an intent record exists for this mutation, and the mutation's journal entry deletes it
	Subject      Subject   // logged with the intent
	MetadataOnly bool      // fail with ErrNeedsStore if an under store may have the files
	// Stored is the under store's entry for the inode after this mutation, if the caller has seen
	// it.
	Stored *ufs.Entry
	// Rename is the record of a rename that has changed the under store, or nil.
	Rename *Rename
	// Overwritten has the permissions of the entry that a write has replaced in the under store, if
	// the namespace did not have that entry.
	Overwritten *inodestore.Inode
	// Operation is the client's original request. It is logged before the under store is changed,
	// so that a new leader can finish the mutation.
	Operation *proto.Operation
	// Resolutions say how the paths of Operation were found. If they no longer hold, the mutation
	// fails with ErrResolveAgain. A caller that sets Lock must call CheckResolutions itself.
	Resolutions []Resolution
	// More is the number of requests that the caller will evaluate right after this one. If it is
	// not 0, the batch is not proposed until Proposal.Propose or Wait, so that all of them share
	// one disk sync.
	More int
	// OnlyIf, if not nil, is called with the path's inode during the evaluation. The mutation fails
	// with Stale if it returns false.
	OnlyIf func(*inodestore.Inode) bool
	// SourceParent and TargetParent, if not 0, are the directories that a rename expects.
	SourceParent, TargetParent dfs.InodeID

	watch *Watch // the Watch of the listing that makes this request, which ignores the request's effects
	bytes int    // the space that the transaction needs in the batch, if that is known

	addsSnapshot bool // the paths of the request may be virtual
	fromRead     bool // see checkReserve
}

// onlyIf checks r.OnlyIf.
func (r *Request) onlyIf(n *inodestore.Inode, op string, p dfs.Path) error {
	if r.OnlyIf == nil || r.OnlyIf(n) {
		return nil
	}
	return dfs.Errorf(dfs.Stale, op, string(p), "the file has changed since it was examined")
}

// super reports whether r bypasses permission checks.
func (r *Request) super() bool { return r.Identity.Superuser(r.Superuser) }

// do evaluates one operation by calling f. It first waits until the open batch has space and no
// other operation holds a path lock that conflicts with paths. For a retried request, do returns
// the recorded result without calling f.
//
// If f fails, its effects are discarded. The error may depend on changes that are not committed
// yet, so call AwaitApplied before returning it to a client.
//
// Everything reaches the journal through do, which keeps each entry within the journal's limit. It
// refuses a transaction that is too large for any batch with errTooLarge. If a transaction is too
// large only for the open batch, do discards it and calls f again for a later batch.
func (e *Evaluator) do(ctx context.Context, r Request, paths []dfs.Path, f func(t *txn) error) (*Proposal, error) {
	var waiter *lockWaiter
	defer func() { e.stopWaiting(waiter) }()

	for {
		e.mu.Lock()
		if err := r.Lock.checkUnbroken(); err != nil && len(paths) > 0 {
			e.mu.Unlock()
			return nil, err
		}

		wait := e.obstacle(r, paths)
		if wait == nil {
			proposal, err := e.evaluateAndUnlock(&r, paths, f)
			if err == errEvaluateAgain {
				continue
			}
			return proposal, err
		}

		if !e.open.empty() {
			e.open.due.Set() // Do not hold back the batch while waiting.
		}
		if waiter == nil && !r.MetadataOnly && e.pathLocks.blocks(r.Lock, paths) {
			waiter = e.pathLocks.enqueue(slices.Clone(paths), e.h.Now())
		}
		e.mu.Unlock()

		if r.MetadataOnly { // Such a request must not block, and a path lock can be held for minutes.
			return nil, ErrNeedsStore
		}
		if err := wait.Wait(ctx); err != nil {
			return nil, err
		}
	}
}

var (
	errEvaluateAgain = errors.New("the operation must be evaluated again")
	errTooLarge      = errors.New("the transaction is too large for a journal entry")
)

// evaluateAndUnlock calls f once, and releases e.mu, which the caller holds. It returns
// errEvaluateAgain if the transaction needs a later batch or was only one step of the operation.
func (e *Evaluator) evaluateAndUnlock(r *Request, paths []dfs.Path, f func(t *txn) error) (*Proposal, error) {
	defer e.mu.Unlock()
	if e.failed != nil {
		return nil, e.failed
	}
	if t, err := e.replay(*r); t != nil || err != nil {
		r.Lock.track(t)
		return t, err
	}
	if e.triedInStore(r) {
		return nil, ErrNeedsStore
	}

	if r.Lock == nil && len(r.Resolutions) > 0 {
		if err := e.checkResolutions(*r); err != nil {
			return nil, err
		}
	}

	if r.Lock == nil && r.Sequence != 0 && !r.addsSnapshot {
		if err := e.snapshots.checkWritable(e.view, "change", paths...); err != nil {
			return nil, err
		}
	}

	t := &e.txn
	clear(t.effects)
	*t = txn{e: e, effects: t.effects[:0]}
	nextID, reserved := e.nextID, e.reserved
	err := f(t)
	if err == nil && t.readErr == nil {
		t.account(nextID)
	}
	if err == nil {
		err = t.readErr
	}
	if err == nil {
		err = e.checkReserve(r, t)
	}
	if err == nil && len(t.dirs) > 0 {
		err = t.countSubdirs()
	}
	if err == nil {
		r.bytes = t.size()
		err = e.checkSpace(r.bytes, paths)
	}

	if err != nil {
		e.usages.rollBack()
		if e.reserved != reserved {
			// f reserved a new range of IDs, but the record of the reservation was discarded with
			// f's other effects. Undo the reservation in memory too. Otherwise this leader would
			// assign IDs that are not reserved in the journal, and a new leader would assign them
			// again.
			e.nextID, e.reserved = nextID, reserved
		}
		return nil, err
	}

	if t.partial {
		r.Resolutions = nil // The remaining steps must take place at the same paths.
		t.commit(Request{}) // Only the last step records the result.
		return nil, errEvaluateAgain
	}
	if r.Lock != nil && (r.HasIntent || r.Stored != nil) && len(e.usages.undo) > 0 {
		r.Lock.reserved = reservation{} // The totals now include it.
	}

	proposal := t.commit(*r)
	r.Lock.track(proposal)
	return proposal, nil
}

// checkSpace checks that the open batch can take a transaction of the given size. The caller holds
// e.mu.
func (e *Evaluator) checkSpace(bytes int, paths []dfs.Path) error {
	switch {
	case bytes > maxTransactionBytes:
		err := dfs.Errorf(dfs.InvalidArgument, "log a change", "",
			"it needs %d bytes in the journal, the limit is %d: change less at a time", bytes, maxTransactionBytes)
		err.Err = errTooLarge
		if len(paths) > 0 {
			err.Path = string(paths[0])
		}
		return err
	case e.open.bytes+bytes > maxEntryBytes:
		return errEvaluateAgain
	}
	return nil
}

// obstacle returns the event to wait for if the batch is full or a path lock conflicts. Otherwise,
// or if the leadership epoch has ended, it returns nil. The caller holds e.mu.
func (e *Evaluator) obstacle(r Request, paths []dfs.Path) host.Event {
	if e.failed != nil {
		return nil
	}
	if len(e.open.effects) >= maxBatchEffects.On(e.h) ||
		e.open.bytes >= maxBatchBytes || (e.open.bytes > 0 && e.open.bytes+r.bytes > maxEntryBytes) {
		return e.open.done
	}
	if e.pathLocks.blocks(r.Lock, paths) {
		return e.pathLocks.nextChange(e.h)
	}
	return nil
}

// txn collects the effects of one operation, which join the open batch together or not at all.
// Evaluator.mu is held throughout. Reads of e.view do not see the transaction's own effects, so an
// operation that changes an inode twice must carry the modified copy.
type txn struct {
	e       *Evaluator
	effects []effect
	after   []func()
	result  result
	dirs    map[dfs.InodeID]int    // changes to subdirectory counts
	touched []*proto.DirectoryTime // directories whose entries change
	readErr error                  // a failed read, which aborts the operation

	partial      bool // see endStep
	bytes, sized int  // the size of the first sized effects
}

// effectBytes returns an upper bound of the encoded size of the effects so far.
func (t *txn) effectBytes() int {
	for ; t.sized < len(t.effects); t.sized++ {
		t.bytes += t.effects[t.sized].size()
	}
	return t.bytes
}

// size returns an upper bound of what commit adds to the entry: the effects, the usage records, the
// result, and the deletion of an intent.
func (t *txn) size() int {
	return t.effectBytes() + t.e.usages.changedBytes() + resultBytes + 2*effectOverheadBytes
}

// endStep reports whether the transaction has reached stepBytes. If so, the operation must return
// nil without further effects. Evaluator.do then logs the effects so far and evaluates the
// operation again, which must skip what it has done.
func (t *txn) endStep() bool {
	t.partial = t.effectBytes() >= stepBytes
	return t.partial
}

// putInode writes n, which must not be modified afterwards.
func (t *txn) putInode(n *inodestore.Inode) {
	t.effects = append(t.effects, effect{kind: effectPutInode, inode: n})
}

// deleteInode deletes the inode n but not its records in other tables. Use txn.drop to delete both.
func (t *txn) deleteInode(n *inodestore.Inode) {
	t.effects = append(t.effects, effect{kind: effectDeleteInode, parent: n.Parent, name: n.Name, replaces: n})
}

// putRecord writes a record. key and value must not be modified afterwards. An empty value must be
// non-nil, because nil means deleted.
func (t *txn) putRecord(table inodestore.Table, key, value []byte) {
	t.effects = append(t.effects, effect{kind: effectPutRecord, table: table, key: key, value: value})
}

// deleteRecord deletes a record, which need not exist.
func (t *txn) deleteRecord(table inodestore.Table, key []byte) {
	t.effects = append(t.effects, effect{kind: effectDeleteRecord, table: table, key: key})
}

// then schedules f to run on the leader after the effects are applied and before the callers are
// woken, without holding any lock. f does not run if the epoch ends first, and must not use t.
func (t *txn) then(f func()) { t.after = append(t.after, f) }

// newID returns the next inode, session or mount ID, logging a new reservation if necessary. IDs
// are never reused.
func (t *txn) newID() uint64 { return t.newIDs(1) }

// newIDs is like newID, but returns the first of count consecutive IDs.
func (t *txn) newIDs(count uint64) uint64 {
	e := t.e
	if e.nextID+count > e.reserved {
		e.reserved = e.nextID + max(count, uint64(idReservation.On(e.h)))
		t.putRecord(inodestore.TableMeta, metaNextID, binary.BigEndian.AppendUint64(nil, e.reserved))
	}
	id := e.nextID
	e.nextID += count
	return id
}

// commit adds the transaction to the open batch and cannot fail. An operation without effects is
// still logged if it has a result to record. The caller holds Evaluator.mu.
func (t *txn) commit(r Request) *Proposal {
	e := t.e
	b := e.open
	if r.HasIntent {
		t.deleteRecord(inodestore.TableIntent, intentKey(r.Session, r.Sequence))
	}
	if n := len(t.effects); n > 0 {
		t.effects[n-1].last = true
	}

	for _, w := range e.watches {
		if w != r.watch {
			w.noteEffects(t.effects)
		}
	}

	e.usages.commit(b)
	first := len(b.effects)

	for i := range t.effects {
		e.view.note(&t.effects[i], b.sequence)
		switch t.effects[i].table {
		case inodestore.TableLock:
			e.locks.note(&t.effects[i])
		case inodestore.TableSnapshot:
			e.snapshots = e.snapshots.after(&t.effects[i])
		}
	}

	b.bytes += t.effectBytes()
	if first+len(t.effects) > cap(b.effects) {
		// Double the capacity; append would grow a long slice by only a quarter.
		b.effects = slices.Grow(b.effects, 2*first)
	}

	b.effects = append(b.effects, t.effects...)
	end := len(b.effects)
	b.after = append(b.after, t.after...)
	t.result.sequence = r.Sequence

	if r.Session != 0 && r.Sequence != 0 {
		s := b.results[r.Session]
		if s == nil {
			s = &sessionResults{session: r.Session, results: make([]result, 0, 1+r.More)}
			b.results[r.Session] = s
		}

		// A client cannot have received the result of the request that it is sending, so cap the
		// acknowledgment. Otherwise this result would be dropped from memory but stay in the inode
		// store.
		s.ackedBelow = max(s.ackedBelow, min(r.AckedBelow, r.Sequence))
		s.results = append(s.results, t.result)
		b.bytes += resultBytes
		e.pending[pendingKey{r.Session, r.Sequence}] = pendingResult{t.result, b}
	}

	if b.empty() {
		if e.idleLocked() {
			return &Proposal{result: t.result, e: e} // There is nothing to log or to wait for.
		}
		b.effects = append(b.effects, e.noopEffect())
	}

	if r.More == 0 {
		b.due.Set()
	}
	return &Proposal{batch: b, result: t.result, e: e, first: first, end: end, touched: t.touched}
}
