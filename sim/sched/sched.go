// Package sched is a deterministic discrete-event scheduler. Its virtual clock jumps from event to
// event, and it runs exactly one task at a time. The same seed gives the same sequence of events on
// any machine and with any GOMAXPROCS. Package world builds hosts, networks and disks on top of it.
//
// A task is a simulated goroutine, implemented as a coroutine (iter.Pull). It runs until it blocks
// in Sleep or Event.Wait, and then the scheduler pops the next event. Simultaneous events are
// ordered by the seed, so different seeds explore different interleavings. Callers that need an
// order, such as the messages of one connection, must use distinct times.
//
// Work that takes time but cannot block, such as a file read under a sync.Mutex, is charged with
// Spend. The task's local clock then runs ahead of the scheduler's until the task next blocks.
//
// The package enforces these rules:
//   - A task must not block outside the scheduler. Holding a sync.Mutex across a wait can hang the
//     process; the watchdog then exits and names the tasks involved.
//   - A task may wait only on contexts from this package's WithCancel and WithTimeout. Waiting on a
//     standard cancelable context panics.
//   - A panic in a task ends the run with the task's name, the virtual time and the stack.
package sched

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/forebay/forebay/sim/random"
)

// Epoch is the Unix time, in seconds, that corresponds to virtual time zero.
const Epoch = 1_700_000_000

// Scheduler runs tasks in virtual time. It may be used only by one goroutine and the tasks that it
// runs.
//
// It is deterministic because events are totally ordered, tasks are never stored in maps, and only
// the watchdog reads the real clock.
type Scheduler struct {
	now     int64 // nanoseconds since the start of the run
	events  eventHeap
	order   *rand.Rand // breaks ties between simultaneous events
	current *Task
	idle    []*Task // coroutines available for reuse
	groups  []*Group
	ids     uint64
	hash    uint64
	count   uint64
	fault   error
	stopped bool
	// The fields below are for observation only and do not affect the run.
	trace    Tracer
	watchdog *watchdog
	stack    []byte // the stack most recently captured by Task.stackTrace
}

// Tracer is called each time a task is about to run; see Scheduler.Trace.
type Tracer func(now time.Duration, group, task string)

// New returns a scheduler whose event order is determined by seed.
func New(seed uint64) *Scheduler {
	return &Scheduler{order: random.New(seed, "order of events"), hash: seed ^ 0x9e3779b97f4a7c15}
}

// Elapsed returns the virtual time since the start, including the time that the running task has
// charged with Spend.
func (s *Scheduler) Elapsed() time.Duration { return time.Duration(s.local()) }

// EventTime returns the time of the current event. Unlike Elapsed, it excludes the time that the
// running task has charged with Spend. The models of cores, disks and NICs use it to queue work.
func (s *Scheduler) EventTime() time.Duration { return time.Duration(s.now) }

// local returns the running task's local time, or the scheduler's time if no task is running.
func (s *Scheduler) local() int64 {
	if s.current != nil {
		return s.now + s.current.debt
	}
	return s.now
}

// History returns a hash of the times and tasks of all events so far, and of the values passed to
// Mix. Runs with equal hashes executed the same events in the same order.
func (s *Scheduler) History() uint64 { return s.hash }

// Events returns the number of events executed so far.
func (s *Scheduler) Events() uint64 { return s.count }

// Mix adds v to the history hash without affecting the run. Use it for results that could differ
// between two runs with identical event times.
func (s *Scheduler) Mix(v uint64) {
	s.hash = (s.hash ^ v) * 0x9e3779b97f4a7c15
	s.hash ^= s.hash >> 29
}

// MixText adds text to the history hash. It uses FNV-1a, because the runtime's hash differs between
// processes.
func (s *Scheduler) MixText(text string) {
	h := uint64(14695981039346656037)
	for i := range len(text) {
		h = (h ^ uint64(text[i])) * 1099511628211
	}
	s.Mix(h)
}

// Trace makes the scheduler call t each time a task is about to run; nil disables tracing. Timer
// callbacks are not traced. t must not block or modify the simulation.
func (s *Scheduler) Trace(t Tracer) { s.trace = t }

// Stop makes Run return after the current event. A later Run continues from there.
func (s *Scheduler) Stop() { s.stopped = true }

// Timer is a scheduled callback. It belongs to no task, so it still fires after the task that
// created it is killed.
type Timer struct {
	s     *Scheduler
	fire  func() // nil once fired or stopped
	group *Group // if not nil, pausing this group delays the timer
}

// Stop cancels the timer. It does nothing if the timer has already fired.
func (t *Timer) Stop() {
	if t.fire != nil {
		t.fire = nil
		t.s.events.stale++
	}
}

// After schedules f to run after d, measured from the caller's local time. f runs on the
// scheduler's stack and must not block. After does nothing when called by a killed task.
func (s *Scheduler) After(d time.Duration, f func()) *Timer {
	if s.current != nil && s.current.killed {
		return &Timer{s: s}
	}
	t := &Timer{s: s, fire: f}
	s.push(event{at: s.local() + max(int64(d), 0), timer: t})
	return t
}

// push schedules an event. It draws a random tiebreaker for every event, even if no other has the
// same time. Otherwise the random sequence would depend on which stale events are still in the
// heap, and compaction would change the run.
func (s *Scheduler) push(e event) {
	e.tie = s.order.Uint32()
	s.ids++
	e.id = s.ids
	s.events.push(e)
}

// Run executes events until none is left, Stop is called, or the next event is later than limit. It
// returns a *Fault if a task panicked, and a *Deadlock if tasks are blocked and nothing can wake
// them.
//
// Run may be called again after reaching limit or a Stop; after an error, only Teardown is allowed.
// It must not be called from a task or a callback.
func (s *Scheduler) Run(limit time.Duration) error {
	s.stopped = false
	s.watchdog = s.startWatchdog()
	defer s.watchdog.end()

	for len(s.events.heap) > 0 && !s.stopped {
		if s.events.heap[0].at > int64(limit) {
			// Later events stay in the heap for the next Run.
			s.now = max(s.now, int64(limit))
			return s.fault
		}
		s.step(s.events.pop())
		if s.fault != nil {
			return s.fault
		}
	}

	if !s.stopped && s.hasHeldEvents() {
		s.now = max(s.now, int64(limit))
		return s.fault
	}
	if !s.stopped {
		return s.deadlock()
	}
	return nil
}

// step executes one event. A stale event does not affect the event count, the clock or the history
// hash, so it makes no difference whether compaction removed the event earlier.
func (s *Scheduler) step(e event) {
	if e.stale() {
		if e.timer != nil || e.sleep {
			s.events.stale--
		}
		return
	}

	if s.hold(e) {
		return
	}

	s.now = max(s.now, e.at)
	s.count++
	if e.timer != nil {
		s.watchdog.beat(s.count)
		s.Mix(uint64(e.at))
		// Mark the timer as fired first, so that a callback that stops its own timer does not count
		// it as stale.
		fire := e.timer.fire
		e.timer.fire = nil
		fire()
		return
	}

	s.Mix(uint64(e.at) ^ e.task.id<<40)
	if s.trace != nil {
		s.trace(time.Duration(s.now), e.task.group.name, e.task.name)
	}
	if e.sleep {
		e.task.sleeping = false
	}
	s.resume(e.task)
}

// Fault is the error that ends a run when a task panics. The simulation's state may be inconsistent
// afterwards.
type Fault struct {
	At          time.Duration
	Group, Task string
	Reason      string
	Stack       string
}

// Error returns the time, the task, the reason and the stack.
func (f *Fault) Error() string {
	return fmt.Sprintf("at %v, task %q of %s: %s\n%s", f.At, f.Task, f.Group, f.Reason, f.Stack)
}
