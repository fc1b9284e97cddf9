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
// nondeterministic order. A virtualContext is canceled synchronously instead. It first wakes its
// waiting tasks, then runs its callbacks, and then cancels its children, each in the order in which
// they were added. The woken tasks do not run until the whole cancellation is complete.
type virtualContext struct {
	context.Context // the parent
	s               *Scheduler
	deadline        time.Time
	hasDeadline     bool
	done            chan struct{} // created lazily
	err             error
	timer           *Timer
	parent          *virtualContext
	children        []*virtualContext // in creation order, which is the order of cancellation
	// Canceled children and stopped callbacks are only counted at first, and are removed later in
	// batches. Removing each one immediately would scan the list once per request on a long-lived
	// context.
	ended       int // finished entries in children
	first, last *contextWaiter
	after       []*callback
	stopped     int // stopped entries in after
}

// callback holds a function passed to OnDone. Stopping it sets f to nil, which avoids searching the
// list.
type callback struct{ f func() }

// contextWaiter is a task's entry in a context's list of waiters. It is embedded in the Task, which
// waits on at most one context, so waiting does not allocate.
type contextWaiter struct {
	task        *Task
	generation  uint64
	on          *virtualContext
	left, right *contextWaiter
}

type virtualKey struct{}

// WithCancel is like context.WithCancel. The cancel function may be called repeatedly, from tasks
// or timer callbacks. A context that is never canceled stays referenced until its parent ends.
func (s *Scheduler) WithCancel(ctx Context) (Context, context.CancelFunc) {
	c := s.child(ctx)
	return c, func() { c.cancel(context.Canceled) }
}

// WithTimeout is like context.WithTimeout, in virtual time. now is the current time on the node's
// clock, and is used only to compute the value that Deadline returns. An earlier deadline of the
// parent takes precedence. Skewing the node's clock later does not change when the context ends.
func (s *Scheduler) WithTimeout(ctx Context, now time.Time, d time.Duration) (Context, context.CancelFunc) {
	c := s.child(ctx)
	at := now.Add(d)
	if outer, ok := ctx.Deadline(); !ok || at.Before(outer) {
		c.deadline, c.hasDeadline = at, true
		if c.err == nil {
			c.timer = s.After(d, func() { c.cancel(context.DeadlineExceeded) })
			c.timer.group = s.currentGroup()
		}
	}
	return c, func() { c.cancel(context.Canceled) }
}

// child creates a child of the virtual context underlying ctx, if there is one. The child of a
// canceled context starts out canceled.
func (s *Scheduler) child(ctx Context) *virtualContext {
	c := &virtualContext{Context: ctx, s: s}
	up := contextOf(ctx)
	switch {
	case up == nil:
	case up.err != nil:
		c.err = up.err
	default:
		c.parent = up
		up.children = append(up.children, c)
	}
	return c
}

// contextOf returns the virtual context underlying ctx, or nil if ctx can never be canceled. It
// panics if ctx can be canceled outside the scheduler's control.
func contextOf(ctx Context) *virtualContext {
	if c, ok := ctx.(*virtualContext); ok {
		return c
	}
	if ctx.Done() == nil { // context.Background or context.WithoutCancel
		return nil
	}

	c, _ := ctx.Value(virtualKey{}).(*virtualContext)
	switch {
	case c == nil:
		panic("sched: waiting on a context of package context: use the host's WithCancel or WithTimeout")
	case ctx.Done() != c.Done():
		// A standard cancelable context wraps the virtual one. Canceling that wrapper would not
		// wake the task.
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
func (c *virtualContext) Deadline() (time.Time, bool) {
	if c.hasDeadline {
		return c.deadline, true
	}
	return c.Context.Deadline()
}

// Done implements context.Context. The channel may be compared or polled, but a task that blocks on
// it hangs the process, because the scheduler cannot see the wait.
func (c *virtualContext) Done() <-chan struct{} {
	if c.done == nil {
		c.done = make(chan struct{})
		if c.err != nil {
			close(c.done)
		}
	}
	return c.done
}

// Err implements context.Context.
func (c *virtualContext) Err() error { return c.err }

// Value implements context.Context.
func (c *virtualContext) Value(key any) any {
	if _, ok := key.(virtualKey); ok {
		return c
	}
	return c.Context.Value(key)
}

// AfterFunc lets package context derive children without starting a goroutine. Unlike
// context.AfterFunc, it calls f synchronously on cancellation, or immediately if c is already
// canceled.
func (c *virtualContext) AfterFunc(f func()) (stop func() bool) {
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
		c.stopped++
		c.compactCallbacks()
		return true
	}
}

// compactCallbacks removes stopped callbacks once they make up half of the list.
func (c *virtualContext) compactCallbacks() {
	if c.stopped < compactThreshold || c.stopped < len(c.after)/2 {
		return
	}
	c.after = slices.DeleteFunc(c.after, func(b *callback) bool { return b.f == nil })
	c.stopped = 0
}

// add appends a task to the waiters. The task is removed on cancellation, or by unlink if its wait
// ends first.
func (c *virtualContext) add(t *Task) {
	w := &t.contextWait
	w.on = c
	w.generation = t.generation
	w.left = c.last
	w.right = nil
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

	w.on = nil
	w.left = nil
	w.right = nil
}

// cancel cancels the context and its descendants, in creation order.
func (c *virtualContext) cancel(err error) {
	// The deferred cancel calls of a killed task must not affect contexts that outlive it.
	if c.err != nil || (c.s.current != nil && c.s.current.killed) {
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
		task, generation := w.task, w.generation
		w.unlink()
		c.s.wake(task, generation)
	}

	for _, back := range c.after {
		if back.f != nil {
			back.f()
		}
	}

	for _, child := range c.children {
		child.cancel(err)
	}

	c.after, c.children = nil, nil
	c.detach()
}

// compactThreshold is the minimum number of finished children or stopped callbacks that triggers a
// compaction.
const compactThreshold = 16

// detach notifies the parent that c has ended. The parent removes finished children in batches and
// preserves the order of the others.
func (c *virtualContext) detach() {
	up := c.parent
	if up == nil || up.err != nil {
		return
	}

	up.ended++
	if up.ended < compactThreshold || up.ended < len(up.children)/2 {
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
