package master

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// A write-through mutation changes the under store and then the namespace, and its client may time
// out and retry between the two steps. Three rules make it take effect exactly once:
//
//   - Only one attempt per session and sequence number runs at a time. A retry waits for the
//     running attempt and shares its result.
//   - An attempt that changes the store continues after its caller gives up, and keeps its path
//     lock until its entry is applied or the epoch ends.
//   - A new attempt first looks for a recorded result.
//
// intent.go handles a leader that fails between the steps.

// OperationTimeout limits an under-store operation that has no caller waiting, so that a hung store
// cannot hold a slot and a path lock forever. Removing a large tree can take minutes.
const slowLimit = 10 * time.Minute

type runKey struct {
	session  dfs.SessionID
	sequence uint64
}

// run is a running attempt. res is valid once done is set.
type slowRun struct {
	done host.Event
	res  *proto.Result
}

// runSlow runs a mutation that may wait for an under store or walk a tree, or joins the run of its first try.
func (l *leadership) runSlow(ctx context.Context, r namespace.Request, op *proto.Operation) *proto.Result {
	if _, ok := op.Kind.(*proto.Operation_KeepAlive); ok { // must not queue behind stores that hang
		res, err := l.keepSession(ctx, r)
		if err != nil {
			return errorResult(err)
		}
		return res
	}
	for {
		run, mine := l.enter(r)
		if mine {
			l.start(ctx, r, op, run)
		}
		if err := run.done.Wait(ctx); err != nil {
			return errorResult(dfs.Wrap(err, "wait for the under store", pathIn(op)))
		}
		if mine || !gaveUp(run.res) {
			return run.res
		}
	}
}

// abandoned reports whether an attempt ended because its own caller gave up.
func gaveUp(res *proto.Result) bool {
	k := dfs.Kind(res.GetError().GetKind())
	return k == dfs.Canceled || k == dfs.DeadlineExceeded
}

// isRunning reports whether an earlier attempt of r is running, and so may still succeed.
func (l *leadership) runs(r namespace.Request) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.running[runKey{r.Session, r.Sequence}] != nil
}

// enter returns the running attempt of r, or registers a new one that the caller must finish with
// leave.
func (l *leadership) enter(r namespace.Request) (run *slowRun, mine bool) {
	run = &slowRun{done: l.m.h.NewEvent()}
	if r.Session == 0 || r.Sequence == 0 {
		return run, true
	}
	key := runKey{r.Session, r.Sequence}
	l.mu.Lock()
	defer l.mu.Unlock()
	if first := l.running[key]; first != nil {
		return first, false
	}
	l.running[key] = run
	return run, true
}

// start runs op, in a task of its own when it must outlive its caller. It returns when the place is taken and the run
// has begun, or is over. A caller who gives up while it waits for a place ends the run for all who joined, who then
// try for themselves (gaveUp).
func (l *leadership) start(ctx context.Context, r namespace.Request, op *proto.Operation, run *slowRun) {
	if err := l.slow.Acquire(ctx, 1); err != nil {
		l.leave(r, run, errorResult(dfs.Wrap(err, "wait for a place among under-store operations", pathIn(op))))
		return
	}
	work := func(ctx context.Context) {
		res := l.attempt(ctx, r, op)
		l.slow.Release(1)
		l.leave(r, run, res)
	}
	if !outlives(op) {
		work(ctx)
		return
	}
	err := l.m.tasks.Go(l.ctx, "under-store-operation", func() error {
		ctx, cancel := l.m.h.WithTimeout(l.ctx, slowLimitOf(op))
		defer cancel()
		work(ctx)
		return nil
	})
	if err != nil {
		panic(err) // the group has no limit of its own, so there is nothing to wait for
	}
}

// outlives tells whether op changes a store before the namespace. The others can be cut off anywhere.
func outlives(op *proto.Operation) bool {
	switch k := op.Kind.(type) {
	case *proto.Operation_CreateFile:
		return k.CreateFile.Symlink != ""
	case *proto.Operation_CompleteFile, *proto.Operation_MakeDirectory, *proto.Operation_Rename, *proto.Operation_Remove,
		*proto.Operation_Mount, *proto.Operation_Unmount, *proto.Operation_ChangeMount:
		return true
	}
	return false
}

// leave publishes the result of an attempt and unregisters it.
func (l *leadership) leave(r namespace.Request, run *slowRun, res *proto.Result) {
	l.mu.Lock()
	if key := (runKey{r.Session, r.Sequence}); l.running[key] == run {
		delete(l.running, key)
	}
	l.mu.Unlock()
	run.res = res
	run.done.Set()
}

// attempt runs op once. Its errors are answered after what they may rest on is applied (INV-3 of package namespace).
func (l *leadership) attempt(ctx context.Context, r namespace.Request, op *proto.Operation) *proto.Result {
	res, err := l.slowly(ctx, r, op)
	if err == nil {
		return res
	}
	if l.ctx.Err() != nil { // cut off by the end of this leadership, not by the caller: the next leader goes on
		return errorResult(l.m.notLeader("execute operation"))
	}
	if k := dfs.KindOf(err); k == dfs.Canceled || k == dfs.DeadlineExceeded {
		return errorResult(err) // says how far it came, which a failure to settle would hide
	}
	if settled := l.settle(ctx); settled != nil {
		err = settled
	}
	return errorResult(err)
}
