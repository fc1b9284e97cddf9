package blockio

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// stallDetector cancels a data stream whose worker makes no progress although its connection is
// alive, for example because a disk hangs.
//
// The stream's user wraps each blocking send or receive, called a step, in the method during. A
// goroutine checks at intervals of half of Config.Timeout whether the same step is still in
// progress, and cancels the stream after limit such intervals. Polling is cheaper than a timer per
// chunk.
type stallDetector struct {
	h        host.Host
	interval time.Duration
	cancel   context.CancelFunc // cancels the stream

	steps   atomic.Uint64 // odd while a step is in progress
	limit   atomic.Int64  // the number of intervals that a step may take
	stalled atomic.Bool   // the stream was canceled for a stall
}

// newStallDetector starts monitoring a stream until ctx ends. cancel must cancel the stream.
func (c *engine) newStallDetector(ctx context.Context, cancel context.CancelFunc) *stallDetector {
	w := &stallDetector{h: c.Host, interval: max(c.Config.Timeout/2, time.Millisecond), cancel: cancel}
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
	before, silent := uint64(0), int64(0)
	for w.h.Sleep(ctx, w.interval) == nil {
		now := w.steps.Load()
		if now%2 == 0 || now != before {
			before, silent = now, 0
			continue
		}

		silent++
		if silent >= w.limit.Load() {
			w.stalled.Store(true)
			w.cancel()
			return
		}
	}
}

// stalledError returns the retryable error for a stalled worker.
func stalledError(op, address, did string, w *stallDetector) *dfs.Error {
	return dfs.Errorf(dfs.Unavailable, op, address,
		"it %s for %v: check whether it is paused, and check its disks and the under store",
		did, time.Duration(w.limit.Load())*w.interval)
}
