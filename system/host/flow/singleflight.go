package flow

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/host"
)

// Singleflight runs at most one call per key at a time, and shares its result with the callers that
// arrive meanwhile. It is safe for concurrent use.
type Singleflight[K comparable, V any] struct {
	h host.Host

	mu    sync.Mutex
	calls map[K]*call[V]
}

type call[V any] struct {
	done  host.Event
	value V
	err   error
}

// NewSingleflight returns a Singleflight without calls in progress.
func NewSingleflight[K comparable, V any](h host.Host) *Singleflight[K, V] {
	return &Singleflight[K, V]{h: h, calls: make(map[K]*call[V])}
}

// Do runs fn in the calling goroutine and returns its result. If a call for key is already in
// progress, Do instead waits for that call and returns its result with shared set. If ctx ends
// during that wait, Do returns ctx.Err() with shared false.
func (s *Singleflight[K, V]) Do(ctx context.Context, key K, fn func() (V, error)) (value V, shared bool, err error) {
	s.mu.Lock()
	c, running := s.calls[key]
	if !running {
		c = &call[V]{done: s.h.NewEvent()}
		s.calls[key] = c
	}
	s.mu.Unlock()

	if running {
		if err := c.done.Wait(ctx); err != nil {
			return value, false, err
		}
		return c.value, true, c.err
	}

	c.value, c.err = fn()
	s.mu.Lock()
	delete(s.calls, key)
	s.mu.Unlock()

	c.done.Set()
	return c.value, false, c.err
}

// Len returns the number of calls in progress.
func (s *Singleflight[K, V]) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.calls)
}
