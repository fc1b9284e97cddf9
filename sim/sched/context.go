package sched

import (
	"context"
	"slices"
	"time"
)

// Context is an alias of context.Context. A context that a task waits on must be created by this
// package.
type Context = context.Context

// virtualContext is a context that ends at a virtual time or when it is canceled.
//
// A standard context may use goroutines and real timers, which would wake tasks in a
// nondeterministic order. Here cancellation walks the tree synchronously: waiters first, then
// callbacks, then children, each in the order in which they were added. Waiters are only scheduled;
// none runs until the walk is complete.
type virtual struct {
	context.Context // the parent
	s               *Scheduler
	deadline        time.Time
	bounded         bool
	done            chan struct{} // created lazily
	err             error
	timer           *Timer
	up              *virtual
	children        []*virtual // in creation order, which is the order of cancellation
	// Finished children and callbacks are removed in batches, because removing each one would cost
	// a scan per request on a long-lived context.
	ended       int // finished entries in children
	first, last *contextWaiter
	after       []*callback
	taken       int // stopped entries in after
}

// callback holds a function passed to OnDone. Stopping it sets f to nil, which avoids searching the
// list.
type callback struct{ f func() }

// contextWaiter is a task's entry in a context's list of waiters. It is embedded in the Task, which
// waits on at most one context, so waiting does not allocate.
type contextWaiter struct {
	task        *Task
	turn        uint64
	on          *virtual
	left, right *contextWaiter
}

type virtualKey struct{}

// WithCancel is like context.WithCancel. The cancel function may be called repeatedly, from tasks
// or timer callbacks. A context that is never canceled stays referenced until its parent ends.
func (s *Scheduler) WithCancel(ctx Context) (Context, context.CancelFunc) {
	c := s.child(ctx)
	return c, func() { c.end(context.Canceled) }
}

// WithTimeout is like context.WithTimeout, in virtual time. now is the reading of the node's clock,
// on which the deadline is based. An earlier deadline of the parent takes precedence. Skewing the
// node's clock later does not change when the context ends.
func (s *Scheduler) WithTimeout(ctx Context, now time.Time, d time.Duration) (Context, context.CancelFunc) {
	c := s.child(ctx)
	at := now.Add(d)
	if outer, ok := ctx.Deadline(); !ok || at.Before(outer) {
		c.deadline, c.bounded = at, true
		if c.err == nil {
			c.timer = s.After(d, func() { c.end(context.DeadlineExceeded) })
			c.timer.group = s.owner()
		}
	}
	return c, func() { c.end(context.Canceled) }
}

// child creates a child of the virtual context underlying ctx, if there is one. The child of a
// canceled context starts out canceled.
func (s *Scheduler) child(ctx Context) *virtual {
	c := &virtual{Context: ctx, s: s}
	up := contextOf(ctx)
	switch {
	case up == nil:
	case up.err != nil:
		c.err = up.err
	default:
		c.up = up
		up.children = append(up.children, c)
	}
	return c
}

// contextOf returns the virtual context underlying ctx, or nil if ctx can never be canceled. It
// panics if ctx can be canceled outside the scheduler's control.
func contextOf(ctx Context) *virtual {
	if c, ok := ctx.(*virtual); ok {
		return c
	}
	if ctx.Done() == nil { // context.Background or context.WithoutCancel
		return nil
	}
	c, _ := ctx.Value(virtualKey{}).(*virtual)
	switch {
	case c == nil:
		panic("sched: waiting on a context of package context: use the host's WithCancel or WithTimeout")
	case ctx.Done() != c.Done():
		// Canceling the standard context would not wake the task.
		panic("sched: a standard cancelable context wraps the host's context: use the host's WithCancel or WithTimeout")
	}
	return c
}

// OnDone arranges for f to be called synchronously when ctx is canceled, or immediately if it
// already is. f must not block. Calling stop unregisters f.
func OnDone(ctx Context, f func()) (stop func() bool) {
	if c := contextOf(ctx); c != nil {
		return c.AfterFunc(f)
	}
	return func() bool { return true }
}

// Deadline implements context.Context.
func (c *virtual) Deadline() (time.Time, bool) {
	if c.bounded {
		return c.deadline, true
	}
	return c.Context.Deadline()
}

// Done implements context.Context. The channel may be compared or polled, but a task that blocks on
// it hangs the process, because the scheduler cannot see the wait.
func (c *virtual) Done() <-chan struct{} {
	if c.done == nil {
		c.done = make(chan struct{})
		if c.err != nil {
			close(c.done)
		}
	}
	return c.done
}

// Err implements context.Context.
func (c *virtual) Err() error { return c.err }

// Value implements context.Context.
func (c *virtual) Value(key any) any {
	if _, ok := key.(virtualKey); ok {
		return c
	}
	return c.Context.Value(key)
}

// AfterFunc lets package context derive children without starting a goroutine. Unlike
// context.AfterFunc, it calls f synchronously on cancellation, or immediately if c is already
// canceled.
func (c *virtual) AfterFunc(f func()) (stop func() bool) {
	if c.err != nil {
		f()
		return func() bool { return false }
	}
	back := &callback{f}
	c.after = append(c.after, back)
	return func() bool {
		if c.err != nil || back.f == nil {
			return false
		}
		back.f = nil
		c.taken++
		c.tidy()
		return true
	}
}

// compactCallbacks removes stopped callbacks once they make up half of the list.
func (c *virtual) tidy() {
	if c.taken < worthwhile || c.taken < len(c.after)/2 {
		return
	}
	c.after = slices.DeleteFunc(c.after, func(b *callback) bool { return b.f == nil })
	c.taken = 0
}

// add appends a task to the waiters. The task is removed on cancellation, or by unlink if its wait
// ends first.
func (c *virtual) add(t *Task) {
	w := &t.waits
	w.on, w.turn, w.left, w.right = c, t.turn, c.last, nil
	if c.last != nil {
		c.last.right = w
	} else {
		c.first = w
	}
	c.last = w
}

// unlink removes a waiter from its context's list in constant time. It does nothing if the waiter
// is not in a list.
func (w *contextWaiter) unlink() {
	c := w.on
	if c == nil {
		return
	}
	if w.left != nil {
		w.left.right = w.right
	} else {
		c.first = w.right
	}
	if w.right != nil {
		w.right.left = w.left
	} else {
		c.last = w.left
	}
	w.on, w.left, w.right = nil, nil, nil
}

// cancel cancels the context and its descendants, in creation order.
func (c *virtual) end(err error) {
	// The deferred cancel calls of a killed task must not affect contexts that outlive it.
	if c.err != nil || c.s.current != nil && c.s.current.killed {
		return
	}
	c.err = err
	if c.timer != nil {
		c.timer.Stop()
	}
	if c.done != nil {
		close(c.done)
	}
	for c.first != nil {
		w := c.first
		task, turn := w.task, w.turn
		w.unlink()
		c.s.wake(task, turn)
	}
	for _, back := range c.after {
		if back.f != nil {
			back.f()
		}
	}
	for _, child := range c.children {
		child.end(err)
	}
	c.after, c.children = nil, nil
	c.leave()
}

// compactThreshold is the minimum number of finished children or stopped callbacks that triggers a
// compaction.
const worthwhile = 16

// detach notifies the parent that c has ended. The parent removes finished children in batches and
// preserves the order of the others.
func (c *virtual) leave() {
	up := c.up
	if up == nil || up.err != nil {
		return
	}
	if up.ended++; up.ended < worthwhile || up.ended < len(up.children)/2 {
		return
	}
	live := up.children[:0]
	for _, child := range up.children {
		if child.err == nil {
			live = append(live, child)
		}
	}
	clear(up.children[len(live):])
	up.children, up.ended = live, 0
}
