package host

import (
	"context"
	"sync"
)

// Mutex is a FIFO lock that may be held while blocking, and whose Lock can be canceled.
type Mutex struct{ s Semaphore }

// NewMutex returns an unlocked mutex.
func NewMutex(h Host) *Mutex {
	m := new(Mutex)
	m.Init(h)
	return m
}

// Init prepares a Mutex that is part of another value.
func (m *Mutex) Init(h Host) { m.s.h, m.s.capacity = h, 1 }

// Lock blocks until it has the lock, or returns ctx.Err(). A free lock is acquired even if ctx has
// ended.
func (m *Mutex) Lock(ctx context.Context) error { return m.s.Acquire(ctx, 1) }

// TryLock acquires the lock if it is free, and reports whether it did.
func (m *Mutex) TryLock() bool { return m.s.TryAcquire(1) }

// Unlock passes the lock to the first waiter. Any goroutine may call it. It panics if the mutex is
// not locked.
func (m *Mutex) Unlock() { m.s.Release(1) }

// Semaphore is a weighted FIFO semaphore: a small request never overtakes a large one.
type Semaphore struct {
	h        Host
	capacity int64

	mu    sync.Mutex
	held  int64
	queue []*semaphoreWaiter
}

type semaphoreWaiter struct {
	weight int64
	ready  Event
}

// NewSemaphore returns a semaphore with the given capacity.
func NewSemaphore(h Host, capacity int64) *Semaphore { return &Semaphore{h: h, capacity: capacity} }

// Acquire blocks until weight is available, or returns ctx.Err() with nothing held. A weight above
// the capacity is treated as the capacity. Available weight is acquired even if ctx has ended.
func (s *Semaphore) Acquire(ctx context.Context, weight int64) error {
	weight = min(weight, s.capacity)
	s.mu.Lock()
	if len(s.queue) == 0 && s.held+weight <= s.capacity {
		s.held += weight
		s.mu.Unlock()
		return nil
	}

	w := &semaphoreWaiter{weight: weight, ready: s.h.NewEvent()}
	s.queue = append(s.queue, w)
	s.mu.Unlock()

	err := w.ready.Wait(ctx)
	if err == nil {
		return nil
	}

	s.mu.Lock()
	granted := true
	for i, x := range s.queue {
		if x == w {
			s.queue = append(s.queue[:i], s.queue[i+1:]...)
			granted = false
			break
		}
	}
	s.mu.Unlock()

	if granted { // The weight was granted just as ctx ended, so give it back.
		s.Release(weight)
	} else {
		s.grant()
	}
	return err
}

// TryAcquire acquires weight if it is available and there are no waiters, and reports whether it
// did.
func (s *Semaphore) TryAcquire(weight int64) bool {
	weight = min(weight, s.capacity)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) > 0 || s.held+weight > s.capacity {
		return false
	}
	s.held += weight
	return true
}

// Release returns weight to the semaphore. It panics if more is released than is held.
func (s *Semaphore) Release(weight int64) {
	s.mu.Lock()
	s.held -= min(weight, s.capacity)
	if s.held < 0 {
		s.mu.Unlock()
		panic("host: semaphore released more than was acquired")
	}
	s.mu.Unlock()
	s.grant()
}

// Held returns the weight currently held.
func (s *Semaphore) Held() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held
}

// grant admits waiters in order until one does not fit. It sets their events after unlocking s.mu,
// because Event.Set may run a waiter immediately.
func (s *Semaphore) grant() {
	s.mu.Lock()
	var ready []Event
	for len(s.queue) > 0 && s.held+s.queue[0].weight <= s.capacity {
		s.held += s.queue[0].weight
		ready = append(ready, s.queue[0].ready)
		s.queue = s.queue[1:]
	}
	s.mu.Unlock()

	for _, e := range ready {
		e.Set()
	}
}
