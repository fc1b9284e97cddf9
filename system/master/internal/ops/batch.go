package ops

import (
	"cmp"
	"context"
	"errors"
	"slices"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/bulk"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// readsInView limits the reads served under one lock of the state machine, which blocks Apply.
var readsInView = host.NewLimit("ops.readsInView", 64, 1)

var probeLeasedRead = host.NewProbe("a read relies on its client's lease")

// batch is the execution of one batch of operations. The operations come from independent callers
// and may take effect in any order. Each element of results is written by one goroutine at a time.
type batch struct {
	*Executor
	ctx         context.Context
	req         namespace.Request
	consistency proto.Consistency
	ops         []*proto.Operation
	results     []*proto.Result

	call      call              // reused by all handlers that run in the batch's own goroutine
	pending   []pendingMutation // mutations evaluated in the batch's own goroutine and not yet applied
	reads     []int
	tentative []int       // indexes of operations whose errors may depend on uncommitted changes
	blocking  *host.Group // nil until an operation needs its own goroutine
	notLeader error       // the NotLeader error that all failed operations share; set by fail

	spaceChecked bool
	noSpace      error // the result of checkSpace
}

// pendingMutation is a mutation that is waiting for its journal entry.
type pendingMutation struct {
	index    int
	proposal *namespace.Proposal
	build    replyBuilder
	early    bool
	result   *proto.Result // built before the entry is applied if early is set, and otherwise afterwards
}

// Execute runs a batch and returns one result per operation. If ctx ends, the unfinished operations
// fail with its error, but mutations among them may still take effect.
func (x *Executor) Execute(
	ctx context.Context, req namespace.Request, consistency proto.Consistency, ops []*proto.Operation,
) []*proto.Result {
	x.Sessions.Touch(req.Session)
	b := &batch{
		Executor: x, ctx: ctx, req: req, consistency: consistency, ops: ops, results: make([]*proto.Result, len(ops)),
		call: call{Executor: x, inline: true},
	}
	for i := range ops {
		b.dispatch(i)
	}

	b.awaitMutations()
	b.serveReads()
	b.confirmErrors()

	if b.blocking != nil {
		if err := b.blocking.Wait(context.WithoutCancel(ctx)); err != nil {
			panic(err) // The goroutines report errors in their results.
		}
	}

	b.addLocations()
	b.awaitGracePeriod()

	for i, result := range b.results {
		if result.GetError() == nil {
			x.continueBulkWork(ops[i])
		}
		if !req.Identity.Superuser(req.Superuser) && !IsRead(ops[i]) && // statusFor has already done this for reads.
			(result.GetStatus().GetFingerprint() != "" || len(result.GetEntries()) > 0) {
			b.results[i] = protobuf.CloneOf(result) // Retries of a blocking mutation share its result.
			for _, s := range append(b.results[i].Entries, b.results[i].Status) {
				hideFingerprint(&req, s)
			}
		}
	}
	return b.results
}

// continueBulkWork keeps the time that op has taken from counting as its program's pause, if it is one of
// the steps with which programs finish a new file.
func (x *Executor) continueBulkWork(op *proto.Operation) {
	path := cmp.Or(op.GetRename().GetTarget(), op.GetSetAttribute().GetPath())
	if path == "" {
		return
	}
	if p, err := dfs.ParsePath(path); err == nil && !x.Stores.OutsideMounts(p) {
		x.Stores.Bulk.Continue(bulk.NewNames, p)
	}
}

// dispatch starts operation i. A read is queued for serveReads. A mutation is evaluated in the
// current goroutine if possible, and otherwise gets its own goroutine.
func (b *batch) dispatch(i int) {
	op := b.ops[i]
	s := specOf(op)
	if s == nil {
		b.fail(i, dfs.Errorf(dfs.InvalidArgument, "execute operation", "",
			"operation %d of the batch is empty or unknown to this master", i))
		return
	}

	if err := cmp.Or(s.authorize(&b.req, op), checkFields(op)); err != nil {
		b.fail(i, err)
		return
	}
	if s.read != nil {
		b.reads = append(b.reads, i)
		return
	}
	if s.needsSpace && b.checkSpace() != nil && !b.isRetry(op) {
		b.fail(i, b.noSpace)
		return
	}

	contested, _ := b.contestedName(&b.req, s, op)
	blocks := s.blocks || b.nearSnapshot(s, op)
	if !blocks && contested == "" && len(b.entrySyncs(b.req, s, op)) == 0 && b.runInline(i, s) {
		return
	}

	req := b.req
	req.Sequence = op.Sequence
	b.spawn(i, "metadata-operation", b.mountOfMutation(req, s, op), func(ctx context.Context) *proto.Result {
		return b.runBlocking(ctx, req, s, op)
	})
}

// checkSpace returns an error if the master's disk is full. Clients retry it only if another master
// may take over.
func (b *batch) checkSpace() error {
	if b.spaceChecked || b.JournalStatus == nil {
		return b.noSpace
	}

	b.spaceChecked = true
	if status := b.JournalStatus(); dfs.IsKind(status.Fault, dfs.NoSpace) {
		kind := dfs.ResourceExhausted
		if status.NoSuccessor {
			kind = dfs.NoSpace
		}
		b.noSpace = dfs.Errorf(kind, "log the change", "", "on the leading master: %v", status.Fault)
	}
	return b.noSpace
}

// isRetry reports whether an earlier attempt of a mutation has begun or taken effect. Refusing the
// mutation would then misreport its outcome.
func (b *batch) isRetry(op *proto.Operation) bool {
	req := b.req
	req.Sequence = op.Sequence
	return b.isRunning(req) || b.Evaluator.HasResult(req)
}

// runInline calls a mutation's handler in the batch's goroutine. It returns false if the handler
// needs to block and must be called again in its own goroutine.
func (b *batch) runInline(i int, s *spec) bool {
	op := b.ops[i]
	req := b.req
	req.Sequence = op.Sequence
	req.Resolutions = s.assumeNoSymlink(op)
	req.More = len(b.ops) - 1 - i
	res, err := s.mutate(b.ctx, &b.call, req, op)
	switch {
	case err == nil && res != nil:
		b.results[i] = res
	case err == nil:
		m := pendingMutation{index: i, proposal: b.call.proposal, build: b.call.build, early: s.earlyReply}
		b.pending = append(slices.Grow(b.pending, 1+req.More), m)
	case errors.Is(err, errMustBlock), b.isRunning(req), b.failedAtSymlink(b.req, s, op, err):
		return false
	default:
		b.fail(i, err)
		b.tentative = append(b.tentative, i)
	}
	return true
}

// spawn computes an operation's result in a new goroutine, or in the current one if the batch has
// only that operation. mount is the under store for which the operation may wait.
func (b *batch) spawn(i int, name string, mount dfs.MountID, run func(context.Context) *proto.Result) {
	f := func() *proto.Result { return b.withoutDelaying(mount, run) }
	if len(b.ops) == 1 {
		b.results[i] = f()
		return
	}
	if b.blocking == nil {
		b.blocking = host.NewGroup(b.Host, 0)
	}
	if err := b.blocking.Go(b.ctx, name, func() error { b.results[i] = f(); return nil }); err != nil {
		b.fail(i, err)
	}
}

// fail sets an operation's error. It replaces a NotLeader error with one that names the new leader.
func (b *batch) fail(i int, err error) {
	if dfs.IsKind(err, dfs.NotLeader) {
		if b.notLeader == nil {
			b.notLeader = b.NotLeader("execute batch")
		}
		err = b.notLeader
	}
	b.results[i] = errorResult(err)
}

// awaitMutations proposes the mutations that were evaluated inline and waits until they are
// applied.
func (b *batch) awaitMutations() {
	for _, m := range b.pending {
		m.proposal.Propose()
	}

	for i := range b.pending {
		if m := &b.pending[i]; m.early && !m.proposal.Replayed {
			m.result = m.build(m.proposal)
		}
	}

	for _, m := range b.pending {
		if err := m.proposal.Wait(b.ctx); err != nil {
			b.fail(m.index, err)
			continue
		}
		if m.result == nil {
			m.result = m.build(m.proposal)
		}
		m.result.Position = m.proposal.Position()
		b.results[m.index] = m.result
	}
}

// confirmErrors waits until the pending changes that may have caused the evaluator's errors are
// committed. If the wait fails, its error replaces those errors, so that the client retries at the
// next leader.
func (b *batch) confirmErrors() {
	if len(b.tentative) == 0 {
		return
	}
	if err := b.Barrier(b.ctx); err != nil {
		for _, i := range b.tentative {
			b.fail(i, err)
		}
	}
}

// serveReads confirms leadership and then serves the batch's reads. Two reads may see different
// states, but each state includes everything committed before the leadership check.
func (b *batch) serveReads() {
	if len(b.reads) == 0 {
		return
	}

	check := b.consistency
	if b.leased() {
		probeLeasedRead.Reached(b.Host)
		check = proto.Consistency_STALE
	}

	if err := b.ReadIndex.Await(b.ctx, check); err != nil {
		for _, i := range b.reads {
			b.fail(i, err)
		}
		return
	}

	type unfinished struct {
		index   int
		sync    *syncRequest
		pending cachelease.Invalidations
	}

	type listing struct {
		metasync.Query
		miss bool
	}

	var rest []unfinished
	var expiring []metasync.Query
	var listings []listing
	for some := range slices.Chunk(b.reads, readsInView.On(b.Host)) {
		_ = b.State.View(func(r inodestore.Reader) error {
			v := b.newView(r, &b.req)
			for _, i := range some {
				b.results[i] = v.read(b.ops[i])
				if v.expiring != nil {
					expiring = append(expiring, *v.expiring)
				}
				if v.listing != nil {
					listings = append(listings, listing{*v.listing, v.sync != nil})
				}

				if b.Coherence.Table.Invalidating() && b.consistency == proto.Consistency_LINEARIZABLE {
					rest = append(rest, unfinished{i, v.sync, b.Coherence.Pending(r, v.reveals)})
				} else if v.sync != nil {
					rest = append(rest, unfinished{index: i, sync: v.sync})
				}
			}
			return nil
		})
	}

	for _, q := range expiring {
		b.Stores.RefreshAhead(q)
	}
	for _, l := range listings {
		b.Stores.ListAhead(l.Query, l.miss)
	}

	for _, u := range rest {
		if err := u.pending.Wait(b.ctx); err != nil {
			b.fail(u.index, err)
		}
	}

	for _, u := range rest {
		if u.sync != nil {
			b.spawn(u.index, "metadata-sync", u.sync.mount.ID, func(ctx context.Context) *proto.Result {
				return b.readSynced(ctx, b.req, b.ops[u.index], u.sync, b.results[u.index])
			})
		}
	}
}

// leased reports whether the client sent all reads of the batch while holding a valid callback
// stream lease from this leader. Such reads need no leadership check, because any newer leader
// waits for those leases to expire before it replies to anything. The client must state in each
// request that its lease was valid; the leader's own timer is unreliable if its process was paused.
func (b *batch) leased() bool {
	checked := uint64(0)
	for _, i := range b.reads {
		get := b.ops[i].GetGetStatus()
		if !get.GetLeased() || get.StreamId == 0 ||
			(get.StreamId != checked && !b.Coherence.Table.Leased(get.StreamId)) {
			return false
		}
		checked = get.StreamId
	}
	return true
}

// awaitGracePeriod holds back the results while clients may have cache leases from an earlier
// leader. A batch of non-linearizable reads need not wait.
func (b *batch) awaitGracePeriod() {
	weakReads := b.consistency != proto.Consistency_LINEARIZABLE && len(b.reads) == len(b.ops)
	if !b.Coherence.InGracePeriod() || weakReads {
		return
	}
	if err := b.Coherence.AwaitGracePeriod(b.ctx); err != nil {
		for i := range b.results {
			b.fail(i, err)
		}
	}
}
