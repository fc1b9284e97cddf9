package host

import (
	"context"
	"errors"
	"sync"
)

// ErrQueueClosed is returned by Send after Close, and by Recv once a closed queue is empty.
var ErrQueueClosed = errors.New("queue closed")

// Queue is a bounded FIFO queue that takes the place of a channel. It is safe for concurrent use.
type Queue[T any] struct {
	h        Host
	capacity int

	mu        sync.Mutex
	items     []T
	closed    bool
	receivers waiters
	senders   waiters
}

// NewQueue returns a queue that holds up to capacity items, and at least one.
func NewQueue[T any](h Host, capacity int) *Queue[T] {
	return &Queue[T]{h: h, capacity: max(capacity, 1)}
}

// TrySend appends v, or returns false when the queue is full or closed.
func (q *Queue[T]) TrySend(v T) bool {
	q.mu.Lock()
	if q.closed || len(q.items) >= q.capacity {
		q.mu.Unlock()
		return false
	}
	q.items = append(q.items, v)
	e := q.receivers.pop()
	q.mu.Unlock()
	wake(e)
	return true
}

// Send appends v, blocking while the queue is full. If it returns ErrQueueClosed or ctx.Err(), v
// was not appended.
func (q *Queue[T]) Send(ctx context.Context, v T) error {
	for {
		q.mu.Lock()
		if q.closed {
			q.mu.Unlock()
			return ErrQueueClosed
		}

		if len(q.items) < q.capacity {
			q.items = append(q.items, v)
			e := q.receivers.pop()
			q.mu.Unlock()
			wake(e)
			return nil
		}

		e := q.senders.add(q.h)
		q.mu.Unlock()

		if err := q.park(ctx, e, &q.senders); err != nil {
			return err
		}
	}
}

// Recv removes and returns the oldest item, blocking while the queue is empty. An available item is
// returned even if ctx has ended.
func (q *Queue[T]) Recv(ctx context.Context) (T, error) {
	var zero T
	for {
		q.mu.Lock()
		if v, ok, e := q.takeLocked(); ok {
			q.mu.Unlock()
			wake(e)
			return v, nil
		}

		if q.closed {
			q.mu.Unlock()
			return zero, ErrQueueClosed
		}

		e := q.receivers.add(q.h)
		q.mu.Unlock()

		if err := q.park(ctx, e, &q.receivers); err != nil {
			return zero, err
		}
	}
}

// TryRecv removes and returns the oldest item, if there is one.
func (q *Queue[T]) TryRecv() (T, bool) {
	q.mu.Lock()
	v, ok, e := q.takeLocked()
	q.mu.Unlock()
	wake(e)
	return v, ok
}

// Len returns the number of items in the queue.
func (q *Queue[T]) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.items)
}

// Close fails all present and future senders. Receivers can still drain the queue. It may be called
// more than once.
func (q *Queue[T]) Close() {
	q.mu.Lock()
	q.closed = true
	all := append(q.receivers.events, q.senders.events...)
	q.receivers.events, q.senders.events = nil, nil
	q.mu.Unlock()
	for _, e := range all {
		e.Set()
	}
}

// takeLocked removes the oldest item. It also returns one blocked sender, if any, for the caller to
// wake.
func (q *Queue[T]) takeLocked() (v T, ok bool, sender Event) {
	if len(q.items) == 0 {
		return v, false, nil
	}

	v = q.items[0]
	var zero T
	q.items[0] = zero
	q.items = q.items[1:]
	if len(q.items) == 0 {
		q.items = nil
	}
	return v, true, q.senders.pop()
}

// park blocks until e is set or ctx ends. If ctx ends just as e is set, the caller will not use the
// wake-up, so park passes it on to the next waiter in list.
func (q *Queue[T]) park(ctx context.Context, e Event, list *waiters) error {
	err := e.Wait(ctx)
	if err == nil {
		return nil
	}

	q.mu.Lock()
	var next Event
	if !list.remove(e) {
		next = list.pop()
	}
	q.mu.Unlock()

	wake(next)
	return err
}
