package sched

// Event is a one-shot latch. All other blocking primitives, such as host.Mutex, semaphores and RPC
// completion, are built on it. Waiters resume in an order chosen by the seed, not in FIFO order.
type Event struct {
	s     *Scheduler
	set   bool
	first waiter // first is stored inline, because most events have only one waiter.
	more  []waiter
}

// waiter identifies one wait of a task. The generation distinguishes it from later waits that use
// the same Task.
type waiter struct {
	task       *Task
	generation uint64
}

// NewEvent returns an event that is not set.
func (s *Scheduler) NewEvent() *Event { return &Event{s: s} }

// IsSet reports whether the event is set.
func (e *Event) IsSet() bool { return e.set }

// Set releases all current and future waiters. It does nothing when called by a killed task,
// because the deferred calls of a crashed process must have no effect.
func (e *Event) Set() {
	if e.set || (e.s.current != nil && e.s.current.killed) {
		return
	}

	e.set = true
	if e.first.task != nil {
		e.s.wake(e.first.task, e.first.generation)
	}

	for _, w := range e.more {
		e.s.wake(w.task, w.generation)
	}
	e.first, e.more = waiter{}, nil
}

// Wait blocks until the event is set, and returns nil, or until ctx is done, and returns ctx.Err().
// If both happen before the task resumes, Wait returns nil, so that a lock or other resource handed
// to the task is not lost. Wait panics if it is called outside a task or with a standard cancelable
// context.
func (e *Event) Wait(ctx Context) error {
	t := e.s.running()
	if e.set {
		return nil
	}
	if err := ctx.Err(); err != nil {
		return err
	}

	e.add(waiter{t, t.generation})
	c := contextOf(ctx)
	if c == nil {
		t.park()
		return nil
	}

	c.add(t)
	t.park()
	t.contextWait.unlink()
	if e.set {
		return nil
	}
	return c.err
}

// add registers a waiter. It removes stale waiters before the list grows, so that memory stays
// proportional to the number of tasks still waiting.
func (e *Event) add(w waiter) {
	if e.first.task == nil || e.first.task.generation != e.first.generation {
		e.first = w
		return
	}

	if len(e.more) == cap(e.more) { // append would reallocate
		kept := e.more[:0]
		for _, old := range e.more {
			if old.task.generation == old.generation {
				kept = append(kept, old)
			}
		}
		e.more = kept
	}
	e.more = append(e.more, w)
}
