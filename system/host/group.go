package host

import (
	"context"
	"sync"
)

// Group runs goroutines, waits for them and keeps the first error. Unlike errgroup, it cancels
// nothing. It may be reused after Wait, and keeps its error.
type Group struct {
	h     Host
	limit *Semaphore

	mu      sync.Mutex
	running int
	err     error
	idle    Event // set when running drops to zero; replaced when it rises again
}

// NewGroup returns a group that runs at most limit goroutines at a time. Zero means no limit.
func NewGroup(h Host, limit int) *Group {
	g := &Group{h: h}
	if limit > 0 {
		g.limit = NewSemaphore(h, int64(limit))
	}
	return g
}

// Go runs fn in a new goroutine, blocking while the group is at its limit. If ctx ends during that
// wait, Go returns ctx.Err() and fn never runs. ctx has no effect on fn.
func (g *Group) Go(ctx context.Context, name string, fn func() error) error {
	if g.limit != nil {
		if err := g.limit.Acquire(ctx, 1); err != nil {
			return err
		}
	}

	g.add()
	g.h.Go(name, func() { g.finish(fn()) })
	return nil
}

// Track makes Wait wait until the result is called, for work that runs in another's goroutine. The
// group must have no limit.
func (g *Group) Track() (done func()) {
	g.add()
	return func() { g.finish(nil) }
}

func (g *Group) add() {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.running == 0 {
		g.idle = g.h.NewEvent()
	}
	g.running++
}

// finish records the end of a goroutine. The error is recorded before the slot is released, so that
// a goroutine that gets the slot cannot fail first. The slot is released before g.running drops, so
// that a blocked call of Go can proceed before Wait sees an idle group.
func (g *Group) finish(err error) {
	g.mu.Lock()
	if g.err == nil {
		g.err = err
	}
	g.mu.Unlock()

	if g.limit != nil {
		g.limit.Release(1)
	}

	g.mu.Lock()
	g.running--
	var idle Event
	if g.running == 0 {
		idle = g.idle
	}
	g.mu.Unlock()
	wake(idle)
}

// Wait blocks until no goroutine is running, including those started meanwhile, and returns the
// first error. If ctx ends first it returns ctx.Err(), and the goroutines keep running.
func (g *Group) Wait(ctx context.Context) error {
	for {
		g.mu.Lock()
		if g.running == 0 {
			defer g.mu.Unlock()
			return g.err
		}
		idle := g.idle
		g.mu.Unlock()
		if err := idle.Wait(ctx); err != nil {
			return err
		}
	}
}
