package blockio

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// stallDetector cancels a data stream whose worker makes no progress although its connection is
// alive, for example because a disk hangs.
//
// The stream's user wraps each blocking send or receive, called a step, in the method during. A
// goroutine checks at intervals of half of Config.Timeout whether the same step is still in
// progress, and cancels the stream after limit such intervals. Polling is cheaper than a timer per
// chunk.
//
// A stream that needs an under store may be silent because that store is away, so the detector asks
// the worker. Such a stream waits for Config.Timeout. If its caller waits for longer, it then moves
// to another worker, or else stays.
type stallDetector struct {
	c        *engine
	store    storeUser
	interval time.Duration
	cancel   context.CancelFunc // cancels the stream

	steps   atomic.Uint64 // odd while a step is in progress
	limit   atomic.Int64  // the number of intervals that a step may take
	stalled atomic.Bool   // the stream was canceled for a stall
	// storeAway is set before stalled, if the stream has waited too long for its under store.
	storeAway   atomic.Bool
	stays       atomic.Bool // no other worker can take the stream over
	hasDeadline bool
}

// storeUser names the worker of a stream, and the under-store mount that it may need, or 0.
type storeUser struct {
	worker pb.DataClient
	mount  uint64
}

// checkStoreTimeout is how long a worker may take to say whether its under store is away.
const checkStoreTimeout = 5 * time.Second

var errStoreAway = dfs.Errorf(dfs.StoreUnavailable, "reach the under store", "",
	"it fails or does not respond: see 'forebay admin doctor'")

// newStallDetector starts monitoring a stream until ctx ends. cancel must cancel the stream.
func (c *engine) newStallDetector(ctx context.Context, cancel context.CancelFunc, store storeUser) *stallDetector {
	w := &stallDetector{c: c, store: store, interval: max(c.Config.Timeout/2, time.Millisecond), cancel: cancel}
	_, w.hasDeadline = ctx.Deadline()
	w.limit.Store(1)
	c.Host.Go("stall-detector", func() { w.run(ctx) })
	return w
}

// during runs step, a send or receive that waits for the worker, and marks it as in progress for
// the detector.
func (w *stallDetector) during(step func() error) error {
	w.steps.Add(1)
	defer w.steps.Add(1)
	return step()
}

// run polls until ctx ends, and cancels the stream if the same operation stays in progress for
// w.limit intervals.
func (w *stallDetector) run(ctx context.Context) {
	var before uint64
	var silent, failing int64 // in intervals
	for w.c.Host.Sleep(ctx, w.interval) == nil {
		now := w.steps.Load()
		if now%2 == 0 || now != before {
			before = now
			silent = 0
			failing = 0
			continue
		}

		store := w.checkStore(ctx)
		switch away := store.GetFailing() || store.GetSilent(); {
		case w.steps.Load() != now:
		case away && w.waits() && w.stays.Load():
			w.c.NoteStoreOutage(errStoreAway)
			silent = -1 // The stream gets a whole interval after the store's return.
		case store.GetFailing() || (away && w.waits()):
			failing++
		default:
			silent++
		}

		timedOut := time.Duration(failing)*w.interval >= w.c.Config.Timeout
		if timedOut || silent >= w.limit.Load() {
			w.storeAway.Store(timedOut)
			w.stalled.Store(true)
			w.cancel()
			return
		}
	}
}

// waits reports whether the caller waits for an under store beyond Config.Timeout.
func (w *stallDetector) waits() bool { return w.hasDeadline || w.c.Hard.Load() }

// checkStore returns nil if the stream needs no under store, or the worker does not respond.
func (w *stallDetector) checkStore(ctx context.Context) *pb.CheckStoreResponse {
	if w.store.mount == 0 {
		return nil
	}

	ctx, cancel := w.c.Host.WithTimeout(ctx, min(checkStoreTimeout, w.interval))
	defer cancel()
	response, _ := w.store.worker.CheckStore(ctx, &pb.CheckStoreRequest{MountId: w.store.mount})
	return response
}

// stalledError returns the error for a canceled stream. It is retryable unless its caller has
// waited long enough for an under store.
func stalledError(op, address, did string, w *stallDetector) error {
	if w.storeAway.Load() && w.waits() {
		return errStoreAway
	} else if w.storeAway.Load() {
		return session.GaveUp(context.DeadlineExceeded, errStoreAway)
	}
	return dfs.Errorf(dfs.Unavailable, op, address,
		"it %s for %v: check whether it is paused, and check its disks and the under store",
		did, time.Duration(w.limit.Load())*w.interval)
}
