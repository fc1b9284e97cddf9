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

// Defaults of CoalescerConfig. Four batches in flight hide the round trip; more of them would be smaller ones, and it is
// the size of the batches that saves work. The queue's bound is far above what is in flight (2,048 operations): it leaves
// room for callers that wait out a failover.
const (
	DefaultBatchOperations = 512
	DefaultBatchesInFlight = 4
	DefaultQueueOperations = 16384
	DefaultCallTimeout     = 30 * time.Second
	DefaultProbeInterval   = time.Second
	DefaultIdleStream      = time.Second
)

// CoalescerConfig bounds a Coalescer. Zero values mean the defaults.
type CoalescerConfig struct {
	BatchOperations int           // operations in one batch
	BatchesInFlight int           // batches sent and not yet answered
	QueueOperations int           // operations waiting and in flight; further callers wait
	CallTimeout     time.Duration // what the server is told when a caller has no deadline
	ProbeInterval   time.Duration // of silence before the server is asked whether it lives; it has twice that to answer
	IdleStream      time.Duration // after which a stream that nobody uses is closed: it costs the server memory, and little to open
	// Replaced, if set, is asked while the server owes answers and gives none, several times in the first ProbeInterval: true when
	// another server has taken its place. What is in flight then fails at once.
	Replaced func(context.Context) bool
	// Linger, if set, is for how long at most mutations wait for those of other callers, who have just had their answers (gather.go). It is for
	// clients whose callers are programs' threads.
	Linger time.Duration
	// Observe, if set, sees every answer before its callers do, from any task. It must not wait, nor change the answer.
	Observe func(answer *pb.ResultBatch)
}

// withDefaults replaces what is zero or negative.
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

// Caller is on whose behalf operations are done. Operations of one Caller (the same pointer) share batches; those of
// different ones cannot, since a batch has one identity and one session.
type Caller struct {
	Identity *pb.Identity
	Session  uint64
	// AckedBelow, if set, is asked when a batch leaves; see OperationBatch.acked_below. It must not wait.
	AckedBelow func() uint64
	// Patience, if set, is all the time that the server is given for a batch. Callers wait for its word that this has run out.
	Patience time.Duration
	// Consistency is what this caller's reads rest on.
	Consistency pb.Consistency
	// AnyMaster lets a follower answer those of them that are ForAnyMaster.
	AnyMaster bool
}

// ForAnyMaster tells whether an operation asks for nothing but the replicated state. Where blocks are, and who was promised what, only the
// leader knows.
func ForAnyMaster(op *pb.Operation) bool {
	if status := op.GetGetStatus(); status != nil {
		return !status.Locations && status.StreamId == 0
	}
	list := op.GetListStatus()
	return list != nil && !list.Locations
}

// Coalescer is a group commit for calls: it packs concurrent callers' operations into batches on one stream to one
// master. A caller alone is not delayed: its operation leaves at once. Whatever arrives while a batch is being sent, or
// while BatchesInFlight are unanswered, goes into the next ones.
//
// INV-1: at most QueueOperations operations are queued or in flight. At the bound callers wait, in order.
// INV-2: at most BatchesInFlight batches are unanswered, of at most BatchOperations operations each.
// INV-3: every batch is finished exactly once: answered, or failed with its stream.
// INV-4: one task sends at a time, so that batches of one Caller leave in the order in which they were begun.
//
// When the stream breaks, all operations in flight fail as Unavailable, and the next batch opens a new stream. Whether
// their effects took place is then unknown; the caller may repeat a read, and a mutation with its sequence. A server that
// is silent while it owes answers is probed, and a paused or cut-off one makes the stream break in about four probe
// intervals, earlier than the connection's own keep-alive. An operation that cannot be encoded (text that is not UTF-8)
// breaks the stream too; it is refused then, and everything else that was in flight may be tried again. One slow operation
// holds up the answers of its whole batch, so that known slow ones belong in Call.
type Coalescer struct {
	h      host.Host
	master pb.MetadataClient
	cfg    CoalescerConfig
	room   *host.Semaphore // INV-1

	mu       sync.Mutex
	queue    []*callBatch           // not yet sent, oldest first
	forming  map[*Caller]*callBatch // those in queue that have room
	inFlight map[uint64]*callBatch  // sent on stream, by batch id
	stream   *callStream            // nil when there is none
	sending  bool                   // a sender task runs (INV-4)
	lastID   uint64
	// returning counts the callers that have their answer and have not run since. Most of them ask again at once: a batch
	// that left before them would be a small one, and whoever serves it pays for a sync of its own.
	returning int
	answers   uint64     // received so far
	patience  float64    // 1 to maxPatience: what silences are multiplied with; see lost
	begun     host.Event // set when a batch is sent; nil while no watch waits for one
	closed    bool
	gathering gathering

	idleSince time.Time          // when the last lone call ended, or the stream's last use; zero: it was never idle (lone.go)
	endLone   context.CancelFunc // of the lone call that is under way; nil: there is none
}

// callBatch collects operations until it is sent, then its answer. Its fields up to done are guarded by
// Coalescer.mu; those below are written before done is set and only read afterwards.
//
// Its life: forming (callers may join), queued and full or taken by the sender (no longer), in flight, finished. Only the
// step into flight gives it an id.
type callBatch struct {
	caller     *Caller
	operations []*pb.Operation
	deadline   time.Time // the latest of the callers'; zero: none has one
	unbounded  bool      // a caller has no deadline
	callers    int       // those that wait for the answer; of a finished batch, those that have not run since
	held       bool      // it is not queued yet (gather.go)
	left       time.Time // when it was sent, if it may have been held
	finished   bool
	done       host.Event

	results []*pb.Result
	err     error
}

// callStream is one stream and what ends it. Only cancel is called by several tasks: the sender alone sends, the receiver
// alone receives, as gRPC wants it.
type callStream struct {
	pb.Metadata_StreamClient
	cancel  context.CancelFunc
	retired bool // closed for being idle, with nothing in flight; guarded by Coalescer.mu
}

// NewCoalescer makes a coalescer for one master. It opens its stream at first use.
func NewCoalescer(h host.Host, master pb.MetadataClient, cfg CoalescerConfig) *Coalescer {
	cfg = cfg.withDefaults()
	return &Coalescer{
		h: h, master: master, cfg: cfg,
		room:     host.NewSemaphore(h, int64(cfg.QueueOperations)),
		patience: 1,
		forming:  make(map[*Caller]*callBatch),
		inFlight: make(map[uint64]*callBatch),
	}
}

// Do executes one operation and returns its result, or the error in it. When ctx ends first the operation may still be
// done. operation must not change any more, even after Do returned. Errors: those of the operation; Unavailable when the
// stream broke, and the outcome is unknown; DeadlineExceeded and Canceled for ctx and Close; InvalidArgument for an operation
// that cannot be encoded.
func (c *Coalescer) Do(ctx context.Context, caller *Caller, operation *pb.Operation) (*pb.Result, error) {
	if err := ctx.Err(); err != nil { // room may be free: it would be sent although nobody waits
		return nil, FromStatus(err)
	}
	if err := c.room.Acquire(ctx, 1); err != nil {
		return nil, FromStatus(err)
	}
	if inner := c.beginLone(ctx); inner != nil {
		return c.doLone(ctx, inner, caller, operation)
	}
	b, position, err := c.join(ctx, caller, operation)
	if err != nil {
		c.room.Release(1)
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

// join puts the operation into the caller's forming batch and sees to it that a sender runs.
// A batch that is formed stays in the queue until it is sent or failed: a caller who gives up does not take its
// operation out, since the positions of the others would move.
func (c *Coalescer) join(ctx context.Context, caller *Caller, operation *pb.Operation) (*callBatch, int, error) {
	deadline, bounded := ctx.Deadline()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, 0, errClosed()
	}
	b := c.forming[caller]
	if b == nil {
		b = &callBatch{caller: caller, held: c.gathers(caller), done: c.h.NewEvent()}
		if c.forming[caller] = b; b.held {
			c.gathering.held = append(c.gathering.held, b)
		} else {
			c.queue = append(c.queue, b)
		}
	}
	b.callers++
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
	if c.gathers(caller) {
		c.cameLocked(b)
	}
	c.startSenderLocked()
	return b, position, nil
}

// leave notes that a caller of b runs again, with its answer or without.
func (c *Coalescer) leave(b *callBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b.callers--; c.gathers(b.caller) {
		c.gathering.present--
	}
	if b.finished {
		c.returning--
		c.startSenderLocked()
	}
}

// startSenderLocked starts a sender when there is something to send, room in flight for it, and no caller that is about to
// add to it. It is called at each change of these (join, leave, finish), so that no batch is left without one.
func (c *Coalescer) startSenderLocked() {
	if c.sending || len(c.queue) == 0 || len(c.inFlight) >= c.cfg.BatchesInFlight || c.returning > 0 {
		return
	}
	c.sending = true
	c.h.Go("metadata-send", c.send)
}

// send sends batches until there are none, or too many are unanswered.
// It ends by itself, with sending set to false under mu in the step that found nothing to do: who adds work after that step
// starts another.
func (c *Coalescer) send() {
	for more := true; more; more = c.sendNext() {
		// Let callers that are ready to run join the next batch. Nothing waits when there are none.
		runtime.Gosched()
	}
}

// sendNext sends the oldest batch. It is false when the sender's turn is over.
func (c *Coalescer) sendNext() bool {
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
		stream.cancel() // the receiver finds out why, and fails what is in flight
	}
	return true
}

// take moves the oldest batch into flight on stream. Without one it says whether the sender should go on, which is so
// when the stream broke meanwhile.
//
// The bound of batches in flight is looked at again here, since it was looked at for the first batch of a turn only
// (INV-2).
func (c *Coalescer) take(stream *callStream) (id uint64, b *callBatch, more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stream != stream {
		return 0, nil, true
	}
	if len(c.queue) == 0 || len(c.inFlight) >= c.cfg.BatchesInFlight {
		c.sending = false
		return 0, nil, false
	}
	b = c.queue[0]
	c.queue[0] = nil
	c.queue = c.queue[1:]
	if c.forming[b.caller] == b {
		delete(c.forming, b.caller)
	}
	if c.gathers(b.caller) {
		b.left = c.h.Now()
	}
	c.lastID++
	c.inFlight[c.lastID] = b
	if c.begun != nil {
		c.begun.Set()
		c.begun = nil
	}
	return c.lastID, b, true
}

// message is b as it is sent. b is in flight: nobody adds to it any more.
// Without a caller that has no deadline, the batch's time is that of the most patient one: the others give up on their own.
func (c *Coalescer) message(id uint64, b *callBatch) *pb.OperationBatch {
	m := &pb.OperationBatch{
		BatchId: id, Session: b.caller.Session, Identity: b.caller.Identity,
		TimeoutNs: int64(c.cfg.CallTimeout), Operations: b.operations, Consistency: b.caller.Consistency, AnyMaster: b.caller.AnyMaster,
	}
	if !b.unbounded {
		m.TimeoutNs = max(int64(b.deadline.Sub(c.h.Now())), 1) // 1: too late, but the form must be right
	}
	if b.caller.Patience > 0 {
		m.TimeoutNs = min(m.TimeoutNs, int64(b.caller.Patience))
	}
	if b.caller.AckedBelow != nil {
		m.AckedBelow = b.caller.AckedBelow()
	}
	return m
}

// Close fails what is queued and in flight with Canceled, and refuses what comes later. It does not wait for the tasks, which
// end by themselves. It may be called more than once.
//
// A stream that is being opened meanwhile is cancelled by ensureStream, which looks at closed again: one of the two always
// sees the other.
func (c *Coalescer) Close() {
	c.mu.Lock()
	c.closed = true
	stream, endLone := c.stream, c.endLone
	c.mu.Unlock()
	if endLone != nil {
		endLone()
	}
	if stream != nil {
		stream.cancel() // the receiver fails what is in flight
	}
	c.failQueue(errClosed())
}

// errClosed is what callers of a closed Coalescer get.
func errClosed() error {
	return dfs.Errorf(dfs.Canceled, "call master", "", "the client is closed")
}
