package blockio

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Limits of a batcher.
const (
	maxBatchRequests = 64 // per call
	batchesInFlight  = 2  // per batchKey
)

// errRetryUnbatched means that a request must be retried in its own call, because its batch failed.
var errRetryUnbatched = errors.New("retry without batching")

// batchCall sends requests to a worker in one call, and returns their results in the same order.
type batchCall[Q, R any] func(ctx context.Context, stub pb.DataClient, key batchKey, requests []Q) ([]R, error)

// batcher combines concurrent requests to one worker into one call, because an RPC costs more than
// the work for a small file. A single caller is not delayed. A batcher is safe for concurrent use.
type batcher[Q, R any] struct {
	conn    *session.Conn
	timeout time.Duration // of a call
	call    batchCall[Q, R]

	mu     sync.Mutex
	queues map[batchKey]*batchQueue[Q, R]
}

// batchKey identifies the requests that may share a call. Each under store has its own calls, so
// one that hangs delays no other.
type batchKey struct {
	address string // of the worker
	mount   dfs.MountID

	readType dfs.ReadType // for reads of small files
}

// batchQueue holds the unsent requests for one batchKey.
type batchQueue[Q, R any] struct {
	waiting []*batchedRequest[Q, R]
	senders int
}

// batchedRequest is one caller's request, and its result once done is set.
type batchedRequest[Q, R any] struct {
	request Q
	done    host.Event
	result  R
	err     error
}

func newBatcher[Q, R any](conn *session.Conn, timeout time.Duration, call batchCall[Q, R]) *batcher[Q, R] {
	return &batcher[Q, R]{conn: conn, timeout: timeout, call: call, queues: map[batchKey]*batchQueue[Q, R]{}}
}

// do sends a request and returns its result. If ctx ends, the request may still take effect.
func (b *batcher[Q, R]) do(ctx context.Context, stub pb.DataClient, key batchKey, request Q) (result R, err error) {
	own := &batchedRequest[Q, R]{request: request, done: b.conn.Host.NewEvent()}
	b.mu.Lock()
	queue := b.queues[key]
	if queue == nil {
		queue = &batchQueue[Q, R]{}
		b.queues[key] = queue
	}

	queue.waiting = append(queue.waiting, own)
	if queue.senders < batchesInFlight {
		queue.senders++
		b.conn.Host.Go("send-batches", func() { b.drain(stub, key, queue) })
	}
	b.mu.Unlock()

	if err := own.done.Wait(ctx); err != nil {
		b.mu.Lock()
		queue.waiting = slices.DeleteFunc(queue.waiting, func(r *batchedRequest[Q, R]) bool { return r == own })
		b.mu.Unlock()
		return result, rpc.FromStatus(err)
	}
	return own.result, own.err
}

// drain makes calls until the queue is empty.
func (b *batcher[Q, R]) drain(stub pb.DataClient, key batchKey, queue *batchQueue[Q, R]) {
	for {
		runtime.Gosched() // Let runnable callers join the batch.
		b.mu.Lock()
		n := min(len(queue.waiting), maxBatchRequests)
		batch := queue.waiting[:n:n]
		queue.waiting = queue.waiting[n:]

		if n == 0 {
			queue.senders--
			if queue.senders == 0 {
				delete(b.queues, key)
			}
			b.mu.Unlock()
			return
		}
		b.mu.Unlock()
		b.send(stub, key, batch)
	}
}

// send makes one call. It uses the client's context, so that one caller's cancellation does not
// fail the others.
func (b *batcher[Q, R]) send(stub pb.DataClient, key batchKey, batch []*batchedRequest[Q, R]) {
	requests := make([]Q, len(batch))
	for i, r := range batch {
		requests[i] = r.request
	}

	ctx, cancel := b.conn.Host.WithTimeout(b.conn.Context, b.timeout)
	results, err := b.call(ctx, stub, key, requests)
	cancel()
	if err == nil && len(results) != len(batch) {
		err = dfs.Errorf(dfs.Corrupted, "call worker", key.address, "it returned %d results for %d requests",
			len(results), len(batch))
	}

	for i, r := range batch {
		switch {
		case err == nil:
			r.result = results[i]
		case len(batch) == 1:
			r.err = err
		default:
			r.err = errRetryUnbatched
		}
		r.done.Set()
	}
}
