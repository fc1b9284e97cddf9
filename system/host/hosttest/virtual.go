// Package hosttest provides a minimal host with a virtual clock, which makes tests of waiting code
// fast and deterministic. The simulator in sim has a complete host with a network and faults.
package hosttest

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/host"
)

// Virtual is a host whose clock advances only when every goroutine is blocked. One goroutine runs
// at a time, in the order in which they became ready.
//
// Each blocked goroutine waits on its own channel, its baton. The running goroutine closes the next
// baton when it blocks or ends. If it blocks on anything other than this host, such as a channel,
// the whole test hangs.
//
// mu guards the fields below it, and the fields of events and cancellations.
type Virtual struct {
	rng *rand.Rand
	fs  vfs.FS

	mu    sync.Mutex
	now   time.Time
	order uint64
	// ready holds the wake-up channels of the runnable goroutines in FIFO order.
	ready  []chan struct{}
	timers timerHeap
	idle   chan struct{} // closed when no goroutine can run again
	// live counts the goroutines that have not ended.
	live int
}

// timer is a function that is scheduled for a virtual time. Timers for the same time are sorted by
// the field order. A stopped timer stays in the heap, but its function does nothing.
type timer struct {
	at    time.Time
	order uint64
	fire  func()
}

// timerHeap implements heap.Interface, with the earliest timer first.
type timerHeap []*timer

func (h timerHeap) Len() int { return len(h) }
func (h timerHeap) Less(i, j int) bool {
	if !h[i].at.Equal(h[j].at) {
		return h[i].at.Before(h[j].at)
	}
	return h[i].order < h[j].order
}
func (h timerHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *timerHeap) Push(x any)   { *h = append(*h, x.(*timer)) }
func (h *timerHeap) Pop() any {
	old := *h
	t := old[len(old)-1]
	*h = old[:len(old)-1]
	return t
}

// NewVirtual returns a host whose random source is seeded with seed.
func NewVirtual(seed uint64) *Virtual {
	return &Virtual{
		rng: rand.New(rand.NewPCG(seed, seed)), fs: vfs.NewMem(), now: time.Unix(1_700_000_000, 0),
		idle: make(chan struct{}),
	}
}

// Run runs main until it and all goroutines that it starts have ended. It returns an error on
// deadlock, and leaks the blocked goroutines. It may be called only once.
func (v *Virtual) Run(main func()) error {
	v.mu.Lock()
	v.startLocked(main)
	v.mu.Unlock()

	v.pass()
	<-v.idle

	v.mu.Lock()
	defer v.mu.Unlock()

	if v.live > 0 {
		return fmt.Errorf("deadlock: %d goroutines are blocked", v.live)
	}
	return nil
}

// pass resumes the next runnable goroutine. The clock advances to the next timer only if no
// goroutine is runnable, so a goroutine that polls without sleeping never sees a deadline expire.
func (v *Virtual) pass() {
	v.mu.Lock()
	defer v.mu.Unlock()

	for len(v.ready) == 0 {
		if v.timers.Len() == 0 {
			close(v.idle)
			return
		}
		t := heap.Pop(&v.timers).(*timer)
		if t.at.After(v.now) {
			v.now = t.at
		}
		t.fire()
	}

	next := v.ready[0]
	v.ready = v.ready[1:]
	close(next)
}

// startLocked makes fn runnable. It does not start before the caller blocks.
func (v *Virtual) startLocked(fn func()) {
	baton := make(chan struct{})
	v.live++
	v.ready = append(v.ready, baton)

	go func() {
		<-baton
		defer func() { // This also runs when t.Fatal ends the goroutine.
			v.mu.Lock()
			v.live--
			v.mu.Unlock()
			v.pass()
		}()
		fn()
	}()
}

// afterLocked schedules fire to be called after d, with v.mu held.
func (v *Virtual) afterLocked(d time.Duration, fire func()) *timer {
	v.order++
	t := &timer{at: v.now.Add(d), order: v.order, fire: fire}
	heap.Push(&v.timers, t)
	return t
}

// Now implements host.Host.
func (v *Virtual) Now() time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.now
}

// Sleep implements host.Host.
func (v *Virtual) Sleep(ctx context.Context, d time.Duration) error {
	e := &event{v: v}
	v.mu.Lock()
	t := v.afterLocked(d, e.setLocked)
	v.mu.Unlock()
	err := e.Wait(ctx)
	v.mu.Lock()
	t.fire = func() {}
	v.mu.Unlock()
	return err
}

// Go implements host.Host.
func (v *Virtual) Go(_ string, fn func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.startLocked(fn)
}

// NewEvent implements host.Host.
func (v *Virtual) NewEvent() host.Event { return &event{v: v} }

// Rand implements host.Host. It needs no lock, because only one goroutine runs at a time.
func (v *Virtual) Rand() *rand.Rand { return v.rng }

// Locality implements host.Host.
func (*Virtual) Locality() (machine, zone string) { return "virtual", "" }

// FileSystem implements host.Host. The file system is in memory and initially empty.
func (v *Virtual) FileSystem() host.FileSystem { return v.fs }

var errNoNetwork = errors.New("the minimal virtual host has no network")

// Dial implements host.Host; there is no network.
func (v *Virtual) Dial(string, ...grpc.DialOption) (host.Conn, error) { return nil, errNoNetwork }

// Listen implements host.Host; there is no network.
func (v *Virtual) Listen(string, ...grpc.ServerOption) (host.Server, error) { return nil, errNoNetwork }

// event implements host.Event. Virtual.mu guards it.
type event struct {
	v       *Virtual
	set     bool
	waiting []chan struct{}
}

// setLocked makes all waiters runnable in arrival order.
func (e *event) setLocked() {
	e.set = true
	e.v.ready = append(e.v.ready, e.waiting...)
	e.waiting = nil
}

func (e *event) Set() {
	e.v.mu.Lock()
	defer e.v.mu.Unlock()
	e.setLocked()
}

func (e *event) IsSet() bool {
	e.v.mu.Lock()
	defer e.v.mu.Unlock()
	return e.set
}

// Wait implements host.Event. Only contexts created by this host can interrupt it.
func (e *event) Wait(ctx context.Context) error {
	e.v.mu.Lock()
	if e.set {
		e.v.mu.Unlock()
		return nil
	}
	if err := ctx.Err(); err != nil {
		e.v.mu.Unlock()
		return err
	}

	baton := make(chan struct{})
	e.waiting = append(e.waiting, baton)
	if c := cancellationOf(ctx); c != nil {
		c.waiting = append(c.waiting, waiter{e, baton})
	}
	e.v.mu.Unlock()

	e.v.pass()
	<-baton
	if e.IsSet() {
		return nil
	}
	return ctx.Err()
}

// cancellation tracks the goroutines that are blocked under a context and its child contexts, so
// that the scheduler can wake them when the context ends. Its lists only grow, which is acceptable
// in a test.
type cancellation struct {
	v        *Virtual
	cancel   context.CancelCauseFunc
	waiting  []waiter
	children []*cancellation
	done     bool
}

// waiter is a goroutine that is blocked on an event.
type waiter struct {
	e     *event
	baton chan struct{}
}

type canceledKey struct{}

// virtualContext is a context with a deadline in virtual time. Its Err returns the cancellation's
// cause, so that an expired virtual deadline is reported as context.DeadlineExceeded.
type virtualContext struct {
	context.Context
	deadline time.Time // zero means that the parent's deadline applies
}

// Deadline returns the earlier of this context's deadline and its parent's.
func (c virtualContext) Deadline() (time.Time, bool) {
	outer, bounded := c.Context.Deadline()
	if c.deadline.IsZero() || (bounded && outer.Before(c.deadline)) {
		return outer, bounded
	}
	return c.deadline, true
}

func (c virtualContext) Err() error { return context.Cause(c.Context) }

// endLocked ends the context and its descendants, and wakes the goroutines still blocked under
// them.
func (c *cancellation) endLocked(cause error) {
	if c.done {
		return
	}

	c.done = true
	c.cancel(cause)

	for _, w := range c.waiting {
		for i, b := range w.e.waiting {
			if b == w.baton {
				w.e.waiting = append(w.e.waiting[:i], w.e.waiting[i+1:]...)
				c.v.ready = append(c.v.ready, b)
				break
			}
		}
	}

	for _, child := range c.children {
		child.endLocked(cause)
	}
}

// cancellationOf returns the state that ends ctx, or nil if there is none. Derive from a detached
// context only with the host's methods: context.WithCancel would expose the old parent again.
func cancellationOf(ctx context.Context) *cancellation {
	if ctx.Done() == nil { // context.WithoutCancel keeps the values of its parent.
		return nil
	}

	c, _ := ctx.Value(canceledKey{}).(*cancellation)
	return c
}

// withLocked returns a child of ctx that the scheduler can end. The cancellation state is stored as
// a context value, so it is also found through ordinary contexts derived from the result.
func (v *Virtual) withLocked(ctx context.Context) (virtualContext, *cancellation) {
	inner, cancel := context.WithCancelCause(ctx)
	c := &cancellation{v: v, cancel: cancel}
	if up := cancellationOf(ctx); up != nil {
		up.children = append(up.children, c)
		if up.done {
			c.endLocked(ctx.Err())
		}
	}
	return virtualContext{Context: context.WithValue(inner, canceledKey{}, c)}, c
}

// WithCancel implements host.Host.
func (v *Virtual) WithCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	v.mu.Lock()
	defer v.mu.Unlock()
	inner, c := v.withLocked(ctx)
	return inner, func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		c.endLocked(context.Canceled)
	}
}

// WithTimeout implements host.Host.
func (v *Virtual) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	v.mu.Lock()
	defer v.mu.Unlock()

	inner, c := v.withLocked(ctx)
	inner.deadline = v.now.Add(d)
	t := v.afterLocked(d, func() { c.endLocked(context.DeadlineExceeded) })
	return inner, func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		t.fire = func() {}
		c.endLocked(context.Canceled)
	}
}
