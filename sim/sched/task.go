package sched

import (
	"fmt"
	"iter"
	"runtime"
	"runtime/debug"
	"time"
)

// Task is a simulated goroutine. Task values and their coroutines are reused.
//
// Invariants:
//   - At most one event wakes a task from a wait. Each event records the task's generation, which
//     is incremented whenever the task resumes, finishes or is killed.
//   - A task is in its group's list from Group.Go until the task finishes or the group is killed.
//   - debt, the time charged with Spend, is zero while the task is parked.
type Task struct {
	s          *Scheduler
	id         uint64
	name       string
	parent     string // name of the task that started it, or "" if none did
	group      *Group
	work       func()
	generation uint64 // events for an earlier generation are stale
	debt       int64  // nanoseconds by which the local clock is ahead of the scheduler's
	until      int64  // until is the task's local time when it last blocked. The task cannot resume before then.

	next  func() (struct{}, bool)
	stop  func()
	yield func(struct{}) bool

	parked      bool
	killed      bool
	sleeping    bool          // a Sleep event is still in the heap
	contextWait contextWaiter // a task waits on at most one context

	left, right *Task // links in the group's list
}

// Group is the set of tasks of one process, which can be killed together. A restarted node gets a
// new group.
type Group struct {
	s     *Scheduler
	name  string
	dead  bool
	first *Task
	tasks int

	paused  bool
	held    []event // events that became due while paused
	resumes int
}

// NewGroup returns an empty group.
func (s *Scheduler) NewGroup(name string) *Group {
	g := &Group{s: s, name: name}
	s.groups = append(s.groups, g)
	return g
}

// Dead reports whether Kill was called.
func (g *Group) Dead() bool { return g.dead }

// Tasks returns the number of unfinished tasks.
func (g *Group) Tasks() int { return g.tasks }

// Name returns the name passed to NewGroup.
func (g *Group) Name() string { return g.name }

// Go schedules a new task to start at the caller's local time. It does nothing in a dead group. The
// name appears in reports and traces, and need not be unique.
func (g *Group) Go(name string, work func()) {
	s := g.s
	if g.dead || (s.current != nil && s.current.killed) {
		return
	}

	t := s.coroutine()
	s.ids++
	t.id = s.ids
	t.name = name
	t.group = g
	t.work = work
	t.killed = false
	t.debt = 0
	t.until = 0
	t.parked, t.parent = true, ""
	if s.current != nil {
		t.parent = s.current.name
	}

	g.add(t)
	s.push(event{at: s.local(), task: t, generation: t.generation})
}

// add inserts t at the front of the group's list, so Kill and reports visit the newest task first.
func (g *Group) add(t *Task) {
	t.left, t.right = nil, g.first
	if g.first != nil {
		g.first.left = t
	}
	g.first = t
	g.tasks++
}

// remove unlinks t from the group's list in constant time.
func (g *Group) remove(t *Task) {
	if t.left != nil {
		t.left.right = t.right
	} else {
		g.first = t.right
	}
	if t.right != nil {
		t.right.left = t.left
	}
	t.left, t.right = nil, nil
	g.tasks--
}

// Kill terminates all tasks of the group, like a crash. Their deferred calls run, which releases
// in-memory locks, but cannot set events, send messages or start tasks. Kill must not be called
// from a task; call it from a timer callback or outside Run.
func (g *Group) Kill() {
	if g.s.current != nil {
		panic("sched: Kill called by a task: use After")
	}

	g.dead = true
	g.paused = false
	g.held = nil

	for g.first != nil {
		t := g.first
		g.remove(t)
		t.killed = true
		t.generation++
		t.contextWait.unlink()
		t.cancelSleep()
		g.s.current = t
		ended := make(chan struct{})
		go func() { // stop propagates the coroutine's Goexit to its caller, so use a separate goroutine
			defer close(ended)
			t.stop()
		}()
		<-ended
		g.s.current = nil
	}
}

// Retire removes a group from the scheduler, so that restarts do not accumulate groups. The group
// must be dead, because Teardown and deadlock reports no longer see it.
func (g *Group) Retire() {
	for i, other := range g.s.groups {
		if other == g {
			g.s.groups = append(g.s.groups[:i], g.s.groups[i+1:]...)
			return
		}
	}
}

// coroutine returns an idle coroutine or creates one. Reuse avoids creating millions of goroutines
// for short requests. The most recently idle one is preferred, because its stack is already grown
// and in the CPU cache.
func (s *Scheduler) coroutine() *Task {
	if n := len(s.idle); n > 0 {
		t := s.idle[n-1]
		s.idle = s.idle[:n-1]
		return t
	}

	t := &Task{s: s}
	t.contextWait.task = t

	t.next, t.stop = iter.Pull(func(yield func(struct{}) bool) {
		t.yield = yield
		for s.perform(t) && yield(struct{}{}) {
		}
	})
	return t
}

// perform runs a task to completion and reports whether its coroutine can be reused. If the task
// panics, perform records the fault and returns false. It skips the cleanup in that case, because
// the run is over.
func (s *Scheduler) perform(t *Task) bool {
	defer func() {
		if cause := recover(); cause != nil { // recover here, because iter.Pull would lose the stack
			s.fault = &Fault{
				At: time.Duration(s.now), Group: t.group.name, Task: t.name, Reason: fmt.Sprint("panic: ", cause),
				Stack: string(debug.Stack()),
			}
		}
	}()

	t.work()
	t.group.remove(t)
	t.work = nil
	t.generation++
	s.idle = append(s.idle, t)
	return true
}

// resume runs a task until it blocks or finishes. Incrementing the generation makes all other
// wakeups for this wait stale.
func (s *Scheduler) resume(t *Task) {
	s.current = t
	t.generation++
	t.parked = false
	t.debt = 0
	// This atomic store also makes the writes above visible to the watchdog's goroutine.
	s.watchdog.beat(s.count)
	t.next()
	s.current = nil
}

// running returns the calling task. It panics outside a task, and terminates the caller if it was
// killed.
func (s *Scheduler) running() *Task {
	switch {
	case s.current == nil:
		panic("sched: waiting outside of a task (in a timer callback, or on a goroutine that the scheduler " +
			"did not start)")
	case s.current.killed:
		runtime.Goexit()
	}
	return s.current
}

// park blocks the task until an event for its current generation is executed. The task does not
// resume before the time that it has charged with Spend.
func (t *Task) park() {
	t.parked = true
	t.until = t.s.now + t.debt
	t.debt = 0

	for t.yield(struct{}{}) {
		if !t.parked {
			return
		}
		// stackTrace switched to this coroutine only to get its stack, so yield again.
		t.s.stack = debug.Stack()
	}
	runtime.Goexit() // The task was killed. Use Goexit, because the task's code could recover from a panic.
}

// wake schedules a parked task to resume if it is still in the given generation. If it is woken
// twice, the second event is stale.
func (s *Scheduler) wake(t *Task, generation uint64) {
	if t.generation == generation && t.parked {
		s.push(event{at: max(s.local(), t.until), task: t, generation: generation})
	}
}

// InTask reports whether the caller is a task that has not been killed, and so may block.
func (s *Scheduler) InTask() bool { return s.current != nil && !s.current.killed }

// Spend advances the running task's local clock by d without blocking, which delays everything that
// the task does next. It does nothing outside a task.
//
// Use Spend for work under a sync.Mutex, where a task must not block. Other tasks may see that
// work's in-memory effects early, but the task's later messages and wakeups are delayed correctly.
func (s *Scheduler) Spend(d time.Duration) {
	if s.current != nil && d > 0 {
		s.current.debt += int64(d)
	}
}

// Sleep blocks for d, or until ctx is done, in which case it returns ctx.Err(). A zero duration
// still yields to other tasks. Sleep panics in a timer callback.
func (s *Scheduler) Sleep(ctx Context, d time.Duration) error {
	t := s.running()
	if err := ctx.Err(); err != nil {
		return err
	}

	c := contextOf(ctx)
	s.push(event{at: s.local() + max(int64(d), 0), task: t, generation: t.generation, sleep: true})
	t.sleeping = true
	if c == nil {
		t.park()
		return nil
	}

	c.add(t)
	t.park()
	t.contextWait.unlink()
	t.cancelSleep()
	return c.err
}

// cancelSleep counts the event of an interrupted Sleep as stale, for heap compaction.
func (t *Task) cancelSleep() {
	if t.sleeping {
		t.sleeping = false
		t.s.events.stale++
	}
}

// Teardown kills all tasks and releases their coroutines. It must be called outside a task, even
// after a fault, or the goroutines leak. The scheduler must not be used afterwards.
func (s *Scheduler) Teardown() {
	for _, g := range s.groups {
		g.Kill()
	}
	for _, t := range s.idle {
		t.stop()
	}
	s.idle = nil
}
