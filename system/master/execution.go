package master

import (
	"context"
	"errors"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/master/promise"
	"github.com/forebay/forebay/system/proto"
)

// execution is one batch under way. Its operations come from callers that do not wait for each other, so their order
// is free: fast mutations are evaluated first and commit together; reads share one proof of leadership; operations
// that ask an under store run as tasks beside them. An execution belongs to one leadership: when that ends, its
// operations fail with NotLeader or Unavailable, and the client asks the next.
// No lock guards results: each operation's place is written by one task at a time, the batch's own or the one that was
// spawned for it, and run returns only after all of them.
type execution struct {
	l       *leadership
	ctx     context.Context
	req     namespace.Request
	results []*proto.Result
	// consistency is that of the batch's reads.
	consistency proto.Consistency
	tickets     []waiting
	reads       []int
	verdict     []int // errors that may stem from pending proposals (INV-3 of package namespace)
	slow        *host.Group
	ended       error // the leadership's end, as clients are told
}

// waiting is a mutation that was evaluated: its ticket, and how its reply is built once it is applied.
type waiting struct {
	index  int
	ticket *namespace.Proposal
	answer answering
	result *proto.Result // made while the entry is on its way; nil: to be made once it is applied
}

// run goes through a batch in the order in which its parts stand in nobody's way: fast mutations are evaluated and
// slow ones started in one pass, then the fast are waited for, then reads are answered, so that a read sees the fast
// mutations of its own batch. It returns when every result is there.
// It is not cut off by ctx as a whole: every part that waits is given ctx and fails with its error, so that each
// operation has an answer of its own, also those that were done before ctx ended.
func (x *execution) run(ops []*proto.Operation) {
	for i, op := range ops {
		x.start(i, op, len(ops) == 1)
	}
	for _, w := range x.tickets {
		w.ticket.Propose()
	}
	x.prepareAnswers(ops)
	x.awaitMutations()
	x.answerReads(ops)
	x.settleVerdicts()
	if x.slow != nil {
		if err := x.slow.Wait(context.WithoutCancel(x.ctx)); err != nil {
			panic(err) // tasks put their errors into their results
		}
	}
	x.awaitFormer()
}

// start evaluates a fast mutation, queues a read, or starts a task for what may wait for an under store. A slow
// operation that is alone in its batch runs in the caller's own task: a task for it would gain nothing.
// An error of the evaluation is not told yet: it may rest on a proposal of somebody else that fails to commit, and is
// settled with all others of the batch (settleVerdicts).
func (x *execution) start(i int, op *proto.Operation, alone bool) {
	if hollow(op) {
		x.fail(i, dfs.Errorf(dfs.InvalidArgument, "execute operation", "", "operation %d of the batch says nothing to do", i))
		return
	}
	if isRead(op) {
		x.reads = append(x.reads, i)
		return
	}
	if f := op.NameHint; f != nil {
		x.l.promises.AddName(f.Filter, dfs.NameHash(f.Name))
	}
	itself, file := x.l.itself(&x.req, op)
	if f := x.l.fast(itself); f != nil {
		req := x.req
		req.Sequence, req.File, req.More = op.Sequence, file, len(x.results)-1-i
		ticket, answer, err := f(x.ctx, req)
		if err == nil {
			x.tickets = append(slices.Grow(x.tickets, 1+req.More), waiting{index: i, ticket: ticket, answer: answer})
			return
		}
		if !errors.Is(err, namespace.ErrNeedsStore) && !errors.Is(err, namespace.ErrPrimaryMoved) && !errors.Is(err, namespace.ErrPrimaryLink) && !x.l.runs(req) {
			x.fail(i, err)
			x.verdict = append(x.verdict, i)
			return
		}
	}
	x.startSlow(i, op, alone)
}

// startSlow is start for what may wait.
func (x *execution) startSlow(i int, op *proto.Operation, alone bool) {
	req := x.req
	req.Sequence = op.Sequence
	task := func() error {
		x.results[i] = x.l.runSlow(x.ctx, req, op)
		return nil
	}
	if alone {
		_ = task()
		return
	}
	x.spawn(i, "metadata-operation", task)
}

// spawn starts a task whose result run waits for. Its error is the operation's.
// It waits for nothing: the group has no limit of its own, and the leadership's semaphore is what bounds the work.
func (x *execution) spawn(i int, name string, task func() error) {
	if x.slow == nil {
		x.slow = host.NewGroup(x.l.m.h, 0)
	}
	if err := x.slow.Go(x.ctx, name, task); err != nil {
		x.fail(i, err)
	}
}

// fail sets an operation's error, in place of what it had. A leadership that has just ended knows neither who leads now nor what
// ended it: the master does, and is asked once for the whole batch.
func (x *execution) fail(i int, err error) {
	if dfs.IsKind(err, dfs.NotLeader) {
		if x.ended == nil {
			x.ended = x.l.m.notLeader("execute batch")
		}
		err = x.ended
	}
	x.results[i] = errorResult(err)
}

// hollow tells whether an operation or its message is missing. The wire cannot carry such a one, a caller in process can.
func hollow(op *proto.Operation) bool {
	if op == nil || op.Kind == nil {
		return true
	}
	switch k := op.Kind.(type) { // what comes by the thousand does without reflection
	case *proto.Operation_GetStatus:
		return k == nil || k.GetStatus == nil
	case *proto.Operation_CreateFile:
		return k == nil || k.CreateFile == nil
	case *proto.Operation_CompleteFile:
		return k == nil || k.CompleteFile == nil
	}
	m := op.ProtoReflect()
	set := m.WhichOneof(m.Descriptor().Oneofs().Get(0))
	return set == nil || !m.Get(set).Message().IsValid()
}

// isRead tells what is answered from the applied state, without a sequence and as often as it is asked.
func isRead(op *proto.Operation) bool {
	switch op.Kind.(type) {
	case *proto.Operation_GetStatus, *proto.Operation_ListStatus, *proto.Operation_LocateBlocks,
		*proto.Operation_ListMounts, *proto.Operation_ListWorkers, *proto.Operation_ListLocks, *proto.Operation_NoteAccess:
		return true
	}
	return false
}

// prepareAnswers makes the statuses of new files while the disk syncs their entry: nobody waits for that work then. They are told
// only once the entry is applied. Other answers may lie in the applied state, which does not have them yet.
func (x *execution) prepareAnswers(ops []*proto.Operation) {
	for i := range x.tickets {
		w := &x.tickets[i]
		if _, creates := ops[w.index].Kind.(*proto.Operation_CreateFile); creates && !w.ticket.Replayed {
			w.result = w.reply()
		}
	}
}

// reply is what the mutation's caller is told once it took effect.
func (w *waiting) reply() *proto.Result {
	res, err := w.answer(w.ticket)
	if err != nil {
		return errorResult(err)
	}
	return res
}

// awaitMutations answers the fast mutations once they are applied (INV-3 of package namespace).
// They were evaluated in order, and entries apply in order, so waiting for them one by one costs no more than waiting
// for the last. When ctx ends, the remaining ones fail with its error although they may still take effect: the client
// asks again with the same sequence and gets the first answer.
func (x *execution) awaitMutations() {
	for _, w := range x.tickets {
		if err := w.ticket.Wait(x.ctx); err != nil {
			x.fail(w.index, err)
			continue
		}
		if w.result == nil {
			w.result = w.reply()
		}
		w.result.Position = w.ticket.Position()
		x.results[w.index] = w.result
	}
}

// settleVerdicts makes sure that errors describe committed state at a leader that still leads.
// One wait serves all of them. When it fails, its error replaces the verdicts: the client is to ask the next leader,
// whose state may judge otherwise.
func (x *execution) settleVerdicts() {
	if len(x.verdict) == 0 {
		return
	}
	if err := x.l.settle(x.ctx); err != nil {
		for _, i := range x.verdict {
			x.fail(i, err)
		}
	}
}

// answerReads answers what the applied state can answer; paths that must first be compared with their under store run as
// tasks.
// The proof of leadership comes before the state is read, and after the batch's fast mutations: what they changed is
// seen. Reads are taken in chunks of readsInView, so that Apply gets its turn between them; two reads of one batch may
// therefore see different states, each of them at least as new as the proof.
func (x *execution) answerReads(ops []*proto.Operation) {
	if len(x.reads) == 0 {
		return
	}
	proof := x.consistency
	if x.leased(ops) {
		stateLeasedRead.Reached(x.l.m.h)
		proof = proto.Consistency_STALE
	}
	if err := x.l.reads.Await(x.ctx, proof); err != nil {
		for _, i := range x.reads {
			x.fail(i, err)
		}
		return
	}
	var stale []int
	var recalls []recalled
	for some := range slices.Chunk(x.reads, readsInView) {
		_ = x.l.m.machine.View(func(r inodestore.Reader) error { // the closure answers into results
			for _, i := range some {
				res, sync := x.l.read(r, &x.req, ops[i])
				x.results[i] = res
				if sync {
					stale = append(stale, i)
				}
				if x.l.promises.Invalidating() && x.consistency == proto.Consistency_LINEARIZABLE {
					recalls = append(recalls, recalled{i, x.l.recalls(r, ops[i])})
				}
			}
			return nil
		})
	}
	for _, r := range recalls {
		if err := r.Wait(x.ctx); err != nil {
			x.fail(r.index, err)
		}
	}
	for _, i := range stale {
		task := func() error {
			x.results[i] = x.l.readSynced(x.ctx, x.req, ops[i], x.results[i])
			return nil
		}
		if len(ops) == 1 {
			_ = task()
			continue
		}
		x.spawn(i, "metadata-sync", task)
	}
}

var stateLeasedRead = host.NewProbe("a read rests on its client's lease")

// leased tells whether all reads were asked for under a lease that this leadership gave. That is their proof: at that moment no later leader had
// answered anybody (former), so whatever anybody had seen is in the applied state here. It is the client's clocks that say so, and only they
// can: here a lease is counted for longer, and not while the process stands still.
func (x *execution) leased(ops []*proto.Operation) bool {
	checked := uint64(0)
	for _, i := range x.reads {
		get := ops[i].GetGetStatus()
		if !get.GetLeased() || get.StreamId == 0 || get.StreamId != checked && !x.l.promises.Leased(get.StreamId) {
			return false
		}
		checked = get.StreamId
	}
	return true
}

// recalled is a read whose answer has to wait until others do not know better.
type recalled struct {
	index int
	promise.Invalidations
}

// awaitFormer holds the answers back while sessions of an earlier leader may still go by what they were promised. Reads that may miss changes
// need not wait for those who miss them too.
func (x *execution) awaitFormer() {
	if x.l.former.over.IsSet() || x.consistency != proto.Consistency_LINEARIZABLE && len(x.reads) == len(x.results) {
		return
	}
	if err := x.l.former.over.Wait(x.ctx); err != nil {
		for i := range x.results {
			x.fail(i, err)
		}
	}
}
