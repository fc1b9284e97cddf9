package rpc

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Defaults for CoalescerConfig. Four batches in flight are enough to hide the round-trip time, and
// more would only make each batch smaller. The queue is much larger, to hold callers during a
// failover.
const (
	DefaultBatchOperations = 512
	DefaultBatchesInFlight = 4
	DefaultQueueOperations = 16384
	DefaultCallTimeout     = 30 * time.Second
	DefaultProbeInterval   = 4 * time.Second
	DefaultIdleStream      = time.Second
)

// CoalescerConfig configures a Coalescer. Zero values select the defaults.
type CoalescerConfig struct {
	BatchOperations int           // BatchOperations limits the operations in one batch.
	BatchesInFlight int           // BatchesInFlight limits the batches awaiting a response.
	QueueOperations int           // QueueOperations limits queued and in-flight operations. Further callers block.
	CallTimeout     time.Duration // CallTimeout is the batch timeout when a caller has no deadline.
	// ProbeInterval is how long the server may be silent before it is probed. A probe times out
	// after twice as long.
	ProbeInterval time.Duration
	IdleStream    time.Duration // IdleStream is how long an unused stream stays open.
	// Replaced, if set, is called twice per ProbeInterval while the server is silent. If it
	// reports that another master has become the leader, in-flight operations fail immediately.
	Replaced func(context.Context) bool
	// Linger, if set, is the longest that a mutation waits for others to share its batch. It suits
	// clients that serve many application threads, such as a FUSE mount.
	Linger time.Duration
	// Background marks all batches as work for which no user waits.
	Background bool
	// Observe, if set, is called with every response before the callers see it. It must not block
	// or modify the response.
	Observe func(response *pb.ResultBatch)
	// MastersVersion, if set, returns the value for OperationBatch.MastersVersion.
	MastersVersion func() uint64
}

// withDefaults replaces zero and negative values with the defaults.
func (c CoalescerConfig) withDefaults() CoalescerConfig {
	if c.BatchOperations <= 0 {
		c.BatchOperations = DefaultBatchOperations
	}
	if c.BatchesInFlight <= 0 {
		c.BatchesInFlight = DefaultBatchesInFlight
	}
	if c.QueueOperations <= 0 {
		c.QueueOperations = DefaultQueueOperations
	}
	if c.CallTimeout <= 0 {
		c.CallTimeout = DefaultCallTimeout
	}
	if c.ProbeInterval <= 0 {
		c.ProbeInterval = DefaultProbeInterval
	}
	if c.IdleStream <= 0 {
		c.IdleStream = DefaultIdleStream
	}
	return c
}

// Caller is the identity and session of a group of operations. Only operations with the same
// *Caller share a batch.
type Caller struct {
	Identity *pb.Identity
	Session  uint64
	// AckedBelow, if set, supplies OperationBatch.acked_below when a batch is sent. It must not
	// block.
	AckedBelow func() uint64
	// MaxTimeout, if set, caps the timeout of a batch. The server enforces it.
	MaxTimeout time.Duration
	// Consistency is the consistency level of reads.
	Consistency pb.Consistency
	// AnyMaster lets a follower serve operations for which ForAnyMaster is true.
	AnyMaster bool
}

// ForAnyMaster reports whether op reads only replicated state, so that a follower can serve it.
// Block locations and cache leases exist only on the leader.
func ForAnyMaster(op *pb.Operation) bool {
	if status := op.GetGetStatus(); status != nil {
		return !status.Locations && status.StreamId == 0 && status.Route == 0
	}
	list := op.GetListStatus()
	return list != nil && !list.Locations && list.StreamId == 0
}

// Coalescer packs the operations of concurrent callers into batches on one stream to one master. A
// single caller is not delayed. Operations that arrive while a batch is being sent, or while
// BatchesInFlight batches are outstanding, go into later batches. Batches of one Caller are sent in
// order, and each finishes exactly once.
//
// If the stream breaks, all in-flight operations fail with Unavailable and their outcome is
// unknown. The next batch opens a new stream. A server that stops responding breaks the stream
// after about three probe intervals. The master fails an operation with DeadlineExceeded if it
// would delay its batch for long. Use Call to resend it, and for operations that are known to be
// slow.
type Coalescer struct {
	h      host.Host
	master pb.MetadataClient
	cfg    CoalescerConfig
	slots  *host.Semaphore // enforces QueueOperations
	pacer  *pacer

	mu       sync.Mutex
	queue    []*callBatch           // not yet sent, oldest first
	forming  map[*Caller]*callBatch // the batches in queue that are not full
	inFlight map[uint64]*callBatch  // by batch ID
	stream   *callStream            // nil when there is none
	sending  bool                   // a sender goroutine is running; there is at most one
	lastID   uint64
	// returning counts callers whose response has arrived but whose goroutines have not run yet.
	// Most of them will send another operation at once, so the sender waits for them rather than
	// sending a small batch.
	returning  int
	responses  uint64  // number received so far
	probeScale float64 // multiplies ProbeInterval; between 1 and maxProbeScale
	// batchSent is set when a batch is sent. It is nil unless the watchdog goroutine is waiting for
	// a batch.
	batchSent host.Event
	closed    bool
	lingering lingerState

	idleSince   time.Time          // end of the last unary call or stream use; zero if never idle
	cancelUnary context.CancelFunc // cancels the unary call in progress, if any
}

// callBatch is a batch of operations and its response. Coalescer.mu guards the fields that precede
// the field done. The remaining fields are written before done is set.
type callBatch struct {
	caller     *Caller
	operations []*pb.Operation
	bytes      int       // the encoded size of operations
	deadline   time.Time // the latest of the callers' deadlines
	unbounded  bool      // a caller has no deadline
	callers    int       // callers that have not returned yet
	held       bool      // waiting for more mutations to join, and not yet in the queue
	sentAt     time.Time // recorded only for batches that are subject to CoalescerConfig.Linger
	finished   bool
	done       host.Event

	results []*pb.Result
	err     error
}

// callStream is an open stream. Only the sender calls Send and only the receiver calls Recv.
type callStream struct {
	pb.Metadata_StreamClient
	cancel  context.CancelFunc
	retired bool // closed for being idle, with nothing in flight; guarded by Coalescer.mu
}

// NewCoalescer returns a Coalescer for one master. It opens its stream on first use.
func NewCoalescer(h host.Host, master pb.MetadataClient, cfg CoalescerConfig) *Coalescer {
	cfg = cfg.withDefaults()
	c := &Coalescer{
		h: h, master: master, cfg: cfg,
		slots:      host.NewSemaphore(h, int64(cfg.QueueOperations)),
		probeScale: 1,
		forming:    make(map[*Caller]*callBatch),
		inFlight:   make(map[uint64]*callBatch),
	}
	c.pacer = newPacer(h, c.watchedProbe)
	return c
}

// Do executes one operation and returns its result, or the error in the result. The caller must not
// modify operation, even after Do returns.
//
// Do returns Unavailable if the stream broke, DeadlineExceeded or Canceled if ctx ended or the
// Coalescer was closed, and InvalidArgument if the operation is too large or cannot be encoded.
// Except in the last case, the operation may still take effect.
func (c *Coalescer) Do(ctx context.Context, caller *Caller, operation *pb.Operation) (*pb.Result, error) {
	if err := ctx.Err(); err != nil { // Check first, because Acquire ignores ctx if the queue has space.
		return nil, FromStatus(err)
	}

	size := operation.SizeVT()
	if size > uncheckedBytes {
		alone := &pb.OperationBatch{Identity: caller.Identity, Operations: []*pb.Operation{operation}}
		if err := checkRequestSize(alone); err != nil {
			return nil, err
		}
	}

	if err := c.slots.Acquire(ctx, 1); err != nil {
		return nil, FromStatus(err)
	}

	if !c.pacer.congested() {
		if inner := c.beginUnary(ctx); inner != nil {
			return c.doUnary(ctx, inner, caller, operation)
		}
	}

	b, position, err := c.join(ctx, caller, operation, size)
	if err != nil {
		c.slots.Release(1)
		return nil, err
	}

	err = b.done.Wait(ctx)
	c.leave(b)
	if err != nil {
		return nil, FromStatus(err)
	}
	if b.err != nil {
		return nil, b.err
	}

	result := b.results[position]
	return result, ErrorFromProto(result.Error)
}

// join adds operation to the unsent batch of caller, and starts a sender goroutine if necessary. It
// returns the batch and the operation's index in it. An operation stays in its batch even if its
// context ends, because results are matched by index. size is the operation's encoded size.
func (c *Coalescer) join(
	ctx context.Context, caller *Caller, operation *pb.Operation, size int,
) (*callBatch, int, error) {
	deadline, bounded := ctx.Deadline()
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		return nil, 0, errClosed()
	}

	b := c.forming[caller]
	if b == nil || b.bytes+size > maxBatchBytes {
		b = &callBatch{caller: caller, held: c.lingers(caller), done: c.h.NewEvent()}
		c.forming[caller] = b
		if b.held {
			c.lingering.held = append(c.lingering.held, b)
		} else {
			c.queue = append(c.queue, b)
		}
	}

	b.callers++
	b.bytes += size
	position := len(b.operations)
	b.operations = append(b.operations, operation)
	if len(b.operations) >= c.cfg.BatchOperations {
		delete(c.forming, caller)
	}

	if !bounded {
		b.unbounded = true
	} else if deadline.After(b.deadline) {
		b.deadline = deadline
	}

	if c.lingers(caller) {
		c.arrivedLocked(b)
	}

	c.startSenderLocked()
	return b, position, nil
}

// leave records that a caller of b has stopped waiting.
func (c *Coalescer) leave(b *callBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b.callers--
	if c.lingers(b.caller) {
		c.lingering.active--
	}
	if b.finished {
		c.returning--
		c.startSenderLocked()
	}
}

// startSenderLocked starts a sender goroutine if none is running, a batch is queued, fewer than
// BatchesInFlight are outstanding, and no caller is about to add another operation. It must be
// called whenever one of these conditions changes.
func (c *Coalescer) startSenderLocked() {
	if c.sending || len(c.queue) == 0 || c.fullLocked() || c.returning > 0 {
		return
	}
	c.sending = true
	c.h.Go("metadata-send", c.send)
}

// fullLocked reports whether no more batches may be in flight. An overloaded master gets one at a
// time, so that the operations that wait meanwhile share a batch.
func (c *Coalescer) fullLocked() bool {
	return len(c.inFlight) >= c.cfg.BatchesInFlight || (len(c.inFlight) > 0 && c.pacer.congested())
}

// send sends batches until the queue is empty or too many are in flight.
func (c *Coalescer) send() {
	for more := true; more; more = c.sendNext() {
		// Let runnable callers join the next batch.
		runtime.Gosched()
	}
}

// sendNext sends the oldest batch. It returns false when the sender should exit.
func (c *Coalescer) sendNext() bool {
	if pause := c.pacer.pause(); pause > 0 {
		_ = c.h.Sleep(context.Background(), pause) // The context never ends.
	}

	stream, err := c.ensureStream()
	if err != nil {
		c.failQueue(err)
		return false
	}

	id, b, more := c.take(stream)
	if b == nil {
		return more
	}

	if err := stream.Send(c.message(id, b)); err != nil {
		stream.cancel() // The receiver will fail the in-flight batches.
	}
	return true
}

// take removes the oldest batch from the queue and records it as in flight on stream. If it returns
// no batch, the result more is true if stream has broken; the sender should then continue with a
// new stream.
func (c *Coalescer) take(stream *callStream) (id uint64, b *callBatch, more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.stream != stream {
		return 0, nil, true
	}
	if len(c.queue) == 0 || c.fullLocked() {
		c.sending = false
		return 0, nil, false
	}

	b = c.queue[0]
	c.queue[0] = nil
	c.queue = c.queue[1:]
	if c.forming[b.caller] == b {
		delete(c.forming, b.caller)
	}
	if c.lingers(b.caller) {
		b.sentAt = c.h.Now()
	}

	c.lastID++
	c.inFlight[c.lastID] = b
	if c.batchSent != nil {
		c.batchSent.Set()
		c.batchSent = nil
	}
	return c.lastID, b, true
}

// message returns the request for b, to which no more operations may be added. The request's
// timeout is that of the caller with the latest deadline. id is 0 for a unary call.
func (c *Coalescer) message(id uint64, b *callBatch) *pb.OperationBatch {
	m := &pb.OperationBatch{
		BatchId: id, Session: b.caller.Session, Identity: b.caller.Identity,
		TimeoutNs: int64(c.cfg.CallTimeout), Operations: b.operations, Consistency: b.caller.Consistency,
		AnyMaster: b.caller.AnyMaster, Background: c.cfg.Background, ResendsSlow: id != 0,
		MastersVersion: c.mastersVersion(),
	}

	if !b.unbounded {
		m.TimeoutNs = max(int64(b.deadline.Sub(c.h.Now())), 1) // The server rejects a timeout of zero.
	}
	if b.caller.MaxTimeout > 0 {
		m.TimeoutNs = min(m.TimeoutNs, int64(b.caller.MaxTimeout))
	}
	if b.caller.AckedBelow != nil {
		m.AckedBelow = b.caller.AckedBelow()
	}
	return m
}

// Close fails queued, in-flight and future operations with Canceled. It does not wait for
// goroutines to exit, and may be called more than once.
func (c *Coalescer) Close() {
	c.mu.Lock()
	c.closed = true
	stream, cancelUnary := c.stream, c.cancelUnary
	c.mu.Unlock()

	if cancelUnary != nil {
		cancelUnary()
	}
	if stream != nil {
		stream.cancel() // The receiver will fail the in-flight batches.
	}
	c.failQueue(errClosed())
}

func errClosed() error {
	return dfs.Errorf(dfs.Canceled, "call master", "", "the client is closed")
}
