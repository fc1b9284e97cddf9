package ops

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/tracing"
)

type runKey struct {
	session  dfs.SessionID
	sequence uint64
}

// run is an attempt of a blocking mutation that is in progress. Retries of the mutation wait for
// its result. res is valid once done is set.
type run struct {
	done host.Event
	res  *proto.Result
	// mount is the under-store mount whose slot the attempt holds.
	mount dfs.MountID
	// advancing is set while an object store works on a rename without errors, and while the
	// mutation waits for uploads.
	advancing atomic.Bool
}

// abandoned reports whether an attempt ended because its own caller gave up.
func abandoned(res *proto.Result) bool {
	k := dfs.Kind(res.GetError().GetKind())
	return k == dfs.Canceled || k == dfs.DeadlineExceeded
}

// runOf returns the running attempt of r, or nil.
func (x *Executor) runOf(r namespace.Request) *run {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.running[runKey{r.Session, r.Sequence}]
}

// isRunning reports whether an earlier attempt of r is running, and so may still succeed.
func (x *Executor) isRunning(r namespace.Request) bool { return x.runOf(r) != nil }

// setAdvancing sets run.advancing for the running attempt of r, if there is one.
func (x *Executor) setAdvancing(r namespace.Request, advancing bool) {
	if run := x.runOf(r); run != nil {
		run.advancing.Store(advancing)
	}
}

// enter returns the attempt of mutation r that is already running, if there is one. Otherwise it
// registers a new attempt and returns mine = true; the caller must then run it and call leave.
func (x *Executor) enter(r namespace.Request) (_ *run, mine bool) {
	run := &run{done: x.Host.NewEvent()}
	if r.Session == 0 || r.Sequence == 0 {
		return run, true
	}

	key := runKey{r.Session, r.Sequence}
	x.mu.Lock()
	defer x.mu.Unlock()

	if first := x.running[key]; first != nil {
		return first, false
	}

	x.running[key] = run
	return run, true
}

// leave publishes the result of an attempt and unregisters it.
func (x *Executor) leave(r namespace.Request, run *run, res *proto.Result) {
	x.mu.Lock()
	if key := (runKey{r.Session, r.Sequence}); x.running[key] == run {
		delete(x.running, key)
	}
	x.mu.Unlock()
	run.res = res
	run.done.Set()
}

// runBlocking runs a mutation that may block, or joins a running attempt of it.
func (x *Executor) runBlocking(ctx context.Context, r namespace.Request, s *spec, op *proto.Operation) *proto.Result {
	if s.unqueued {
		res, err := s.mutate(ctx, x.background(), r, op)
		if err != nil {
			return errorResult(err)
		}
		return res
	}

	for {
		run, mine := x.enter(r)
		if mine {
			x.start(ctx, r, s, op, run)
		}

		if err := run.done.Wait(ctx); err != nil {
			timeout := dfs.Errorf(dfs.KindOf(err), "wait for the under store", s.path(op), "%v", err)
			if run.advancing.Load() {
				timeout.RetryAfter = time.Millisecond // This asks the client to keep waiting.
			}
			return errorResult(timeout)
		}

		if mine || !abandoned(run.res) {
			return run.res
		}
	}
}

// start waits for a slot of the mutation's under store, and then runs one attempt of the
// mutation. A mutation that must continue after its caller gives up runs in its own goroutine.
func (x *Executor) start(ctx context.Context, r namespace.Request, s *spec, op *proto.Operation, run *run) {
	mount := x.mountOfMutation(r, s, op)
	if op.GetUnmount() != nil || op.GetChangeMount() != nil { // These repair a store that holds all its slots.
		mount = 0
	}
	if err := x.slots.Acquire(ctx, mount, 1); err != nil {
		x.leave(r, run, errorResult(dfs.Wrap(err, "wait for other under-store operations", s.path(op))))
		return
	}

	run.mount = mount
	work := func(ctx context.Context) {
		host.GrowStack()
		res := x.attempt(ctx, r, s, op)
		x.slots.Release(mount, 1)
		x.leave(r, run, res)
	}

	if s.detached == nil || !s.detached(op) {
		work(ctx)
		return
	}

	x.Go("under-store-operation", func() {
		ctx, cancel := x.Host.WithTimeout(tracing.Continue(x.Ctx, ctx), timeoutOf(op))
		defer cancel()
		work(ctx)
	})
}

// attempt runs a blocking mutation once and returns its result.
func (x *Executor) attempt(ctx context.Context, r namespace.Request, s *spec, op *proto.Operation) *proto.Result {
	res, paths, err := x.runFollowing(ctx, r, s, op)
	if err != nil {
		res = x.failure(ctx, err)
	}
	res.Resolved = paths
	return res
}

// failure returns the result of an attempt that has failed with err.
func (x *Executor) failure(ctx context.Context, err error) *proto.Result {
	if x.Ctx.Err() != nil { // The next leader continues the mutation.
		return errorResult(x.NotLeader("execute operation"))
	}

	if k := dfs.KindOf(err); k == dfs.Canceled || k == dfs.DeadlineExceeded {
		// Skip Barrier. It would fail too, and its error would hide err, which says how far the
		// mutation got.
		return errorResult(err)
	}
	return errorResult(cmp.Or(x.Barrier(ctx), err))
}

// replayOrRun returns a mutation's recorded result if there is one, and otherwise calls its
// handler. Calling the handler for a retry would be wrong, because the handler would find the under
// store already changed.
func (x *Executor) replayOrRun(
	ctx context.Context, r namespace.Request, s *spec, op *proto.Operation,
) (*proto.Result, error) {
	if res, err := x.replay(ctx, r, s, op); res != nil || err != nil {
		return res, err
	}

	r.Operation = op
	c := x.background()
	if r.Lock == nil && x.nearSnapshot(s, op) {
		if res, err := c.runInSnapshot(ctx, r, s, op); res != nil || err != nil {
			return res, err
		}
	}

	if err := x.syncEntries(ctx, r, s, op); err != nil {
		return nil, err
	}

	if err := x.Evaluator.CheckResolutions(r); err != nil { // The sync may have found a link.
		return nil, err
	}
	if s.isMultiStep(op) {
		r.Resolutions = nil
	}

	return s.mutate(ctx, c, r, op)
}

// replay returns a mutation's recorded result, or nil if there is none.
func (x *Executor) replay(
	ctx context.Context, r namespace.Request, s *spec, op *proto.Operation,
) (*proto.Result, error) {
	p, err := x.Evaluator.Replay(r)
	if p == nil || err != nil {
		return nil, err
	}
	if err := p.Wait(ctx); err != nil {
		return nil, err
	}

	res := x.background().statusReply(namespace.Outcome{}, s.path(op))(p)
	res.Snapshots = x.recordOf(r, op)
	return res, nil
}

// Running returns the number of blocking client mutations in progress.
func (x *Executor) Running() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.running)
}
