package sched

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Deadlock is the error that ends a run when tasks are blocked and no event is left to wake them.
// It usually indicates a lost wakeup or an unreleased lock. A periodic background task hides a
// deadlock, because it always has an event pending.
type Deadlock struct {
	At      time.Duration
	Waiting []string // sorted "group/task" names, with counts
	Stacks  []string // Stacks has one stack trace per distinct task name, up to maxStacks.
}

const maxStacks = 20

// stackTrace returns the stack of a blocked task and the name of the task that started it. It
// briefly switches to the coroutine to capture the stack; the task stays blocked.
func (t *Task) stackTrace() string {
	t.next()
	return fmt.Sprintf("\n\n%s/%s, started by %s: %s", t.group.name, t.name, cmp.Or(t.parent, "no task"), t.s.stack)
}

// Error lists the blocked tasks.
func (d *Deadlock) Error() string {
	return fmt.Sprintf("at %v, %d kinds of tasks are blocked forever: %s",
		d.At, len(d.Waiting), strings.Join(d.Waiting, ", ")) + strings.Join(d.Stacks, "")
}

// deadlock returns a *Deadlock that lists the remaining tasks, or nil if there are none.
func (s *Scheduler) deadlock() error {
	if s.fault != nil {
		return s.fault
	}

	d := &Deadlock{At: time.Duration(s.now)}
	counts := map[string]int{}
	for _, g := range s.groups {
		for t := g.first; t != nil; t = t.right {
			name := g.name + "/" + t.name
			counts[name]++
			if counts[name] == 1 && len(d.Stacks) < maxStacks {
				d.Stacks = append(d.Stacks, t.stackTrace())
			}
		}
	}

	if len(counts) == 0 {
		return nil
	}

	for name, n := range counts {
		if n > 1 {
			name += fmt.Sprintf(" (%d)", n)
		}
		d.Waiting = append(d.Waiting, name)
	}

	slices.Sort(d.Waiting)
	return d
}

// StuckAfter is how long, in real time, one task may run before the watchdog considers the process
// hung.
var StuckAfter = time.Minute

// onStuck prints the watchdog's report and exits, because a hung goroutine cannot be killed. Tests
// replace it.
var onStuck = func(report string) {
	fmt.Fprintln(os.Stderr, report)
	os.Exit(2)
}

// watchdog detects a scheduler that makes no progress. It runs on the only goroutine that is
// concurrent with tasks and reads the real clock. To avoid data races, it reads nothing but the
// counter beats until it has detected a hang.
type watchdog struct {
	beats atomic.Uint64
	done  chan struct{}
}

// beat signals progress. It is called before each task resumption and each callback.
func (w *watchdog) beat(n uint64) { w.beats.Store(n) }

func (w *watchdog) end() { close(w.done) }

// checksPerTimeout is the number of watchdog checks within StuckAfter. The watchdog counts checks
// instead of measuring time, so that suspending the whole machine does not trigger it.
const checksPerTimeout = 20

// startWatchdog starts a watchdog for one call of Run. Its end method stops it without waiting.
func (s *Scheduler) startWatchdog() *watchdog {
	w, timeout := &watchdog{done: make(chan struct{})}, StuckAfter
	go func() {
		tick := time.NewTicker(timeout / checksPerTimeout)
		defer tick.Stop()

		last := w.beats.Load()
		same := 0
		for {
			select {
			case <-w.done:
				return
			case <-tick.C:
			}

			if now := w.beats.Load(); now != last {
				last, same = now, 0
				continue
			}
			same++
			if same > checksPerTimeout {
				onStuck(s.stuckReport())
				return
			}
		}
	}()
	return w
}

// stuckReport names the hung task and the other tasks of its node, one of which may hold the mutex
// that it needs. The scheduler is not making progress, so reading its state without synchronization
// is acceptable.
func (s *Scheduler) stuckReport() string {
	var b strings.Builder
	t := s.current
	if t == nil {
		b.WriteString("sched: stuck in a timer callback\n")
	} else {
		fmt.Fprintf(&b, "sched: stuck at %v: task %q of %s has run for %v without waiting. If its stack ends in "+
			"sync.Mutex.Lock,\n"+
			"a blocked task holds that mutex (use host.Mutex), one of:\n", time.Duration(s.now), t.name,
			t.group.name, StuckAfter)
		for other := t.group.first; other != nil; other = other.right {
			if other != t {
				fmt.Fprintf(&b, "  %s\n", other.name)
			}
		}
	}

	// Dumping all goroutines is the only way to get the hung task's stack.
	stacks := make([]byte, 4<<20)
	b.Write(stacks[:runtime.Stack(stacks, true)])
	return b.String()
}
