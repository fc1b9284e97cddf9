package transfer

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/host"
)

// bufferPatience is how long a writer waits for memory that only idle writers hold.
const bufferPatience = time.Second

// Reservation is memory for data that waits to be uploaded. It is safe for concurrent use.
type Reservation struct {
	s     *Scheduler
	bytes atomic.Int64
}

// Reserve waits until an upload may hold the given number of bytes in memory.
//
// Memory that belongs to idle writers may never return, as when one thread writes many files in
// turn. So a reservation exceeds the budget if it has waited while no buffer was sent or freed.
func (s *Scheduler) Reserve(ctx context.Context, bytes int64) (*Reservation, error) {
	h := s.budget.h
	r := &Reservation{s: s}
	bytes = min(bytes, host.MemoryBytes(h)/bufferMemoryShare)
	if s.budget.buffers.TryAcquire(s, bytes) {
		r.bytes.Store(bytes)
		return r, nil
	}

	waiting, stop := h.WithCancel(ctx)
	defer stop()
	h.Go("reserve", func() {
		s.awaitIdleBuffers(waiting)
		stop()
	})

	if s.budget.buffers.Acquire(waiting, s, bytes) == nil {
		r.bytes.Store(bytes)
	} else if err := ctx.Err(); err != nil {
		return nil, err
	}
	return r, nil
}

// awaitIdleBuffers returns once no buffer has been sent or freed for bufferPatience, or ctx has ended.
func (s *Scheduler) awaitIdleBuffers(ctx context.Context) {
	for {
		releases := s.releases.Load()
		if s.budget.h.Sleep(ctx, bufferPatience) != nil || s.sending.Load() == 0 && s.releases.Load() == releases {
			return
		}
	}
}

// Sending makes other reservations wait while the data of r is being sent, until done is called. A
// Task says so with Reserved instead. r may be nil.
func (r *Reservation) Sending() (done func()) {
	if r == nil {
		return func() {}
	}

	r.s.sending.Add(1)
	return func() { r.s.sending.Add(-1) }
}

// Shrink releases what r holds beyond the given number of bytes. r may be nil.
func (r *Reservation) Shrink(bytes int64) {
	for r != nil {
		held := r.bytes.Load()
		if held <= bytes {
			return
		}
		if r.bytes.CompareAndSwap(held, bytes) {
			r.s.releases.Add(1)
			r.s.budget.buffers.Release(r.s, held-bytes)
		}
	}
}
