package rpc

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// ensureStream returns the stream, opening one if necessary. Only the sender calls it. The stream's
// context is independent of any caller's.
func (c *Coalescer) ensureStream() (*callStream, error) {
	c.mu.Lock()
	stream, closed := c.stream, c.closed
	c.mu.Unlock()

	if closed {
		return nil, errClosed()
	}
	if stream != nil {
		return stream, nil
	}

	ctx, cancel := c.h.WithCancel(context.Background())
	connecting := c.watch(ctx, new(1.0), cancel) // Stream blocks until there is a connection.
	opened, err := c.master.Stream(ctx)
	connecting.stop()
	if err != nil {
		cancel()
		return nil, c.streamError(err)
	}

	stream = &callStream{Metadata_StreamClient: opened, cancel: cancel}
	c.mu.Lock()
	c.stream = stream
	closed = c.closed
	c.mu.Unlock()

	if closed { // Close ran before c.stream was set.
		cancel()
	}

	c.h.Go("metadata-receive", func() { c.receive(stream) })
	c.h.Go("metadata-watch", func() { c.watchdog(ctx, stream) })
	return stream, nil
}

// receive finishes batches as their responses arrive, until the stream ends. No other goroutine
// fails in-flight batches, so each batch finishes exactly once.
func (c *Coalescer) receive(stream *callStream) {
	defer stream.cancel()
	for {
		response, err := stream.Recv()
		if err == nil {
			err = c.handleResponse(response)
		}
		if err != nil {
			c.failStream(stream, err)
			return
		}
	}
}

// handleResponse finishes the batch that response belongs to. It returns an error, which breaks the
// stream, if there is no such batch.
func (c *Coalescer) handleResponse(response *pb.ResultBatch) error {
	c.mu.Lock()
	b := c.inFlight[response.BatchId]
	delete(c.inFlight, response.BatchId)
	c.responses++
	c.mu.Unlock()

	if b == nil {
		return dfs.Errorf(dfs.Unavailable, "call master", "", "received a response to unknown batch %d",
			response.BatchId)
	}

	c.pacer.observe(response)
	c.notifyObserver(response)
	c.finish(b, response.Results, batchError(response, len(b.operations)))
	return nil
}

// batchError returns the error that applies to all operations of a batch, if any.
func batchError(response *pb.ResultBatch, operations int) error {
	err := ErrorFromProto(response.Error)
	if err == nil && len(response.Results) != operations {
		return dfs.Errorf(dfs.Unknown, "call master", "", "received %d results for %d operations: see its log",
			len(response.Results), operations)
	}
	return err
}

func (c *Coalescer) mastersVersion() uint64 {
	if c.cfg.MastersVersion == nil {
		return 0
	}
	return c.cfg.MastersVersion()
}

func (c *Coalescer) notifyObserver(response *pb.ResultBatch) {
	if c.cfg.Observe != nil {
		c.cfg.Observe(response)
	}
}

// watchdog cancels the stream if batches are in flight, no response arrives, and the server does
// not respond to a probe either. It also closes the stream after IdleStream without use, so that
// idle clients need no timer and no server memory.
func (c *Coalescer) watchdog(ctx context.Context, stream *callStream) {
	for {
		c.mu.Lock()
		before, pending := c.responses, len(c.inFlight) > 0
		if !pending && c.batchSent == nil {
			c.batchSent = c.h.NewEvent()
		}

		begun := c.batchSent
		c.mu.Unlock()

		if !pending {
			inner, cancel := c.h.WithTimeout(ctx, c.cfg.IdleStream)
			idle := begun.Wait(inner) != nil
			cancel()
			if idle && (ctx.Err() != nil || c.retire(stream)) {
				return
			}
			continue
		}

		silent := func() bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			return len(c.inFlight) > 0 && c.responses == before
		}
		if !c.unresponsive(ctx, &c.probeScale, silent) {
			continue
		}

		stream.cancel()
		return
	}
}

// retire closes an idle stream. It returns false, and does nothing, if the stream is in use again.
func (c *Coalescer) retire(stream *callStream) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stream != stream || c.sending || len(c.inFlight) > 0 {
		return false
	}
	c.stream, stream.retired, c.idleSince = nil, true, c.h.Now().Add(-c.cfg.IdleStream)
	stream.cancel()
	return true
}

// maxProbeScale limits how far the probe interval grows for a slow server.
const maxProbeScale = 4

// checksPerInterval is how often CoalescerConfig.Replaced is called in a probe interval. By
// default, the first call comes just after the other masters would have replaced a hung leader.
const checksPerInterval = 2

// unresponsive waits for one probe interval and then probes the server. It skips the probe if the
// function silent returns false, which means that a response has arrived. unresponsive returns true
// if the probe times out, another master has become the leader, or ctx has ended.
//
// The interval is ProbeInterval times *scale. Probes add load to a server that is already slow, so
// each probe doubles *scale, and timely responses shrink it again. c.mu guards *scale. The interval
// also exceeds the master's queueing delay, so that a fleet that waits for admission sends no
// probes.
func (c *Coalescer) unresponsive(ctx context.Context, scale *float64, silent func() bool) bool {
	c.mu.Lock()
	interval := time.Duration(*scale * float64(c.cfg.ProbeInterval))
	c.mu.Unlock()

	interval = max(interval, 3*checksPerInterval*c.pacer.queueDelay())
	for range checksPerInterval {
		jitter := 0.85 + 0.3*c.h.Rand().Float64()
		if c.h.Sleep(ctx, time.Duration(jitter*float64(interval/checksPerInterval))) != nil {
			return true
		}

		if !silent() {
			c.adapt(scale, 7./8)
			return false
		}
		if c.cfg.Replaced != nil && c.cfg.Replaced(ctx) {
			return true
		}
	}

	alive := c.alive(ctx, 2*interval)
	// Lengthen the interval even after a failed probe, so that the next stream to an overloaded
	// server is not abandoned as quickly.
	c.adapt(scale, 2)
	return !alive
}

// adapt multiplies *scale by times, keeping it between 1 and maxProbeScale.
func (c *Coalescer) adapt(scale *float64, times float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*scale = min(max(*scale*times, 1), maxProbeScale)
}

// alive reports whether the server responds to a probe in time, even with an error.
func (c *Coalescer) alive(ctx context.Context, timeout time.Duration) bool {
	return !dfs.IsKind(c.Probe(ctx, timeout), dfs.DeadlineExceeded)
}

// Probe sends an empty batch as a unary call. It returns nil if the master is the leader. A
// NotLeader error names the leader if the master knows it.
func (c *Coalescer) Probe(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := c.h.WithTimeout(ctx, timeout)
	defer cancel()

	probe := &pb.OperationBatch{TimeoutNs: int64(timeout), MastersVersion: c.mastersVersion()}
	response, err := c.master.Execute(ctx, probe)
	if err != nil {
		return FromStatus(err)
	}

	if response.Masters != nil {
		c.notifyObserver(response)
	}
	return ErrorFromProto(response.Error)
}

// watchedProbe is like Probe, but waits for as long as a call would. It returns only the errors
// that every other call would get too: NotLeader and Unavailable.
func (c *Coalescer) watchedProbe() error {
	ctx, cancel := c.h.WithCancel(context.Background())
	defer cancel() // This stops the watch too.

	c.watch(ctx, new(1.0), cancel)
	err := c.Probe(ctx, max(c.cfg.CallTimeout, DefaultCallTimeout))
	switch dfs.KindOf(err) {
	case dfs.NotLeader, dfs.Unavailable:
		return err
	case dfs.Canceled, dfs.DeadlineExceeded:
		return errUnresponsive()
	}
	return nil
}

func errUnresponsive() error {
	return dfs.Errorf(dfs.Unavailable, "call master", "",
		"it is unresponsive or has been replaced as the leader: it may be paused or cut off")
}

// failStream fails all batches that were in flight on a broken stream. No new stream is opened
// until it has been called.
func (c *Coalescer) failStream(stream *callStream, cause error) {
	err := c.streamError(cause)
	c.mu.Lock()
	if stream.retired {
		c.mu.Unlock()
		return // Nothing was in flight.
	}
	if c.stream != stream {
		c.mu.Unlock()
		panic("rpc: a second stream was opened before the first one ended")
	}

	c.stream = nil
	failed := c.inFlight
	c.inFlight = make(map[uint64]*callBatch)
	c.startSenderLocked()
	c.mu.Unlock()

	for _, id := range slices.Sorted(maps.Keys(failed)) { // Sorted, to keep simulations deterministic.
		c.finishBroken(failed[id], err)
	}
}

// finishBroken fails a batch whose stream broke. Operations that cannot be encoded fail with
// InvalidArgument, because retrying them would break the next stream too.
func (c *Coalescer) finishBroken(b *callBatch, cause error) {
	if malformed(&pb.OperationBatch{Identity: b.caller.Identity, Operations: b.operations}) == nil {
		c.finish(b, nil, cause)
		return
	}

	results := make([]*pb.Result, len(b.operations))
	for i, operation := range b.operations {
		err := malformed(&pb.OperationBatch{Identity: b.caller.Identity, Operations: []*pb.Operation{operation}})
		if err == nil {
			err = cause
		}
		results[i] = &pb.Result{Error: ErrorToProto(err)}
	}
	c.finish(b, results, nil)
}

// malformed returns an error if batch cannot be encoded. It is expensive, so call it only after a
// failure.
func malformed(batch *pb.OperationBatch) error {
	if _, err := proto.Marshal(batch); err != nil {
		return dfs.Errorf(dfs.InvalidArgument, "call master", "",
			"the request cannot be encoded: %v; names and values must be UTF-8", err)
	}
	return nil
}

// Call executes a batch as a unary call, for operations that may take long. Like the stream, it
// fails with Unavailable after about three probe intervals if the master is unresponsive. A slow
// Call does not change the probe interval of other operations.
//
// While the master is overloaded, Call waits for the client's earlier calls. It does not count
// toward QueueOperations and is not canceled by Close. Its errors are those of
// Do, except that errors of individual operations are left in the response.
func (c *Coalescer) Call(ctx context.Context, batch *pb.OperationBatch) (*pb.ResultBatch, error) {
	if err := checkRequestSize(batch); err != nil {
		return nil, err
	}

	if !IsUrgent(batch) {
		slot, err := c.pacer.acquire(ctx)
		if err != nil {
			return nil, err
		}
		defer c.pacer.release(slot)
	}

	c.mu.Lock()
	scale := c.probeScale
	c.mu.Unlock()

	batch.Background = batch.Background || c.cfg.Background
	return c.call(ctx, batch, &scale)
}

// IsUrgent reports whether a batch is exempt from admission control: a probe, or the renewal of a
// session. Delaying either would turn an overload into lost leaders or lost locks.
func IsUrgent(batch *pb.OperationBatch) bool {
	return len(batch.Operations) == 0 || (len(batch.Operations) == 1 && batch.Operations[0].GetKeepAlive() != nil)
}

// silenceWatch watches the master during one blocking call.
type silenceWatch struct {
	stop   context.CancelFunc
	silent host.Event // set if the watch has aborted the call
}

// watch calls abort if the master becomes unresponsive before ctx ends or the watch is stopped.
func (c *Coalescer) watch(ctx context.Context, scale *float64, abort func()) silenceWatch {
	ctx, stop := c.h.WithCancel(ctx)
	w := silenceWatch{stop, c.h.NewEvent()}
	c.h.Go("metadata-watch-call", func() {
		for ctx.Err() == nil {
			if c.unresponsive(ctx, scale, func() bool { return true }) && ctx.Err() == nil {
				w.silent.Set()
				abort()
			}
		}
	})
	return w
}

func (c *Coalescer) call(ctx context.Context, batch *pb.OperationBatch, scale *float64) (*pb.ResultBatch, error) {
	inner, cancel := c.h.WithCancel(ctx)
	defer cancel()

	watch := c.watch(inner, scale, cancel)
	defer watch.stop()

	batch.MastersVersion = c.mastersVersion()
	response, err := c.master.Execute(inner, batch)
	switch {
	case err == nil:
		if !IsUrgent(batch) { // An urgent batch has not seen the master's queue.
			c.pacer.observe(response)
		}
		c.notifyObserver(response)
		return response, nil
	case watch.silent.IsSet() && ctx.Err() == nil:
		if c.pacer.silent() { // Otherwise the master still answers other calls.
			c.pacer.failWaiting(errUnresponsive())
		}
		return nil, errUnresponsive()
	}

	if bad := malformed(batch); bad != nil {
		return nil, bad
	}
	return nil, FromStatus(err)
}

// failQueue fails all unsent batches and marks the sender as stopped.
func (c *Coalescer) failQueue(err error) {
	c.mu.Lock()
	c.releaseLocked()
	failed := c.queue
	c.queue = nil
	clear(c.forming)
	c.sending = false
	c.mu.Unlock()
	for _, b := range failed {
		c.finish(b, nil, err)
	}
}

// finish delivers the outcome of a batch to its callers. The batch's operations then no longer
// count toward QueueOperations.
func (c *Coalescer) finish(b *callBatch, results []*pb.Result, err error) {
	b.results, b.err = results, err
	c.mu.Lock()
	b.finished = true
	if c.lingers(b.caller) {
		c.respondedLocked(b)
	}

	c.returning += b.callers
	c.startSenderLocked()
	c.mu.Unlock()

	b.done.Set()
	c.slots.Release(int64(len(b.operations)))
}

// streamError converts the error that ended a stream into the error for its callers. Unknown,
// Canceled and DeadlineExceeded become Unavailable, because the callers' own contexts may still be
// live. ResourceExhausted also becomes Unavailable, because callers would assume that nothing took
// effect. Other kinds, such as PermissionDenied, are passed on.
func (c *Coalescer) streamError(cause error) error {
	c.mu.Lock()
	closed := c.closed
	c.mu.Unlock()

	if closed {
		return errClosed()
	}
	if errors.Is(cause, io.EOF) {
		return dfs.Errorf(dfs.Unavailable, "call master", "", "the server closed the stream; it is probably stopping")
	}

	err := FromStatus(cause)
	switch dfs.KindOf(err) {
	case dfs.Unknown, dfs.Canceled, dfs.DeadlineExceeded, dfs.ResourceExhausted:
		return &dfs.Error{Kind: dfs.Unavailable, Op: "call master", Err: err,
			Detail: "the stream broke: " + dfs.DetailOf(err)}
	}
	return dfs.Wrap(err, "call master", "")
}
