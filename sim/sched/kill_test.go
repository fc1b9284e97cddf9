package sched

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// waits lists the ways in which a task can block, each for about an hour. begun is called just
// before it blocks.
var waits = []struct {
	name string
	wait func(s *Scheduler, g *Group, begun func())
}{
	{"sleep", func(s *Scheduler, _ *Group, begun func()) { begun(); _ = s.Sleep(background, time.Hour) }},
	{"sleep under a context", func(s *Scheduler, _ *Group, begun func()) {
		ctx, cancel := s.WithCancel(background)
		defer cancel()
		begun()
		_ = s.Sleep(ctx, time.Hour)
	}},
	{"sleep under a deadline", func(s *Scheduler, _ *Group, begun func()) {
		ctx, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Hour)
		defer cancel()
		begun()
		_ = s.Sleep(ctx, 2*time.Hour)
	}},
	{"event", func(s *Scheduler, _ *Group, begun func()) {
		e := s.NewEvent()
		s.After(time.Hour, e.Set)
		begun()
		_ = e.Wait(background)
	}},
	{"event under a context", func(s *Scheduler, _ *Group, begun func()) {
		ctx, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Hour)
		defer cancel()
		begun()
		_ = s.NewEvent().Wait(ctx)
	}},
	{"event after work", func(s *Scheduler, _ *Group, begun func()) {
		s.Spend(time.Hour)
		e := s.NewEvent()
		s.After(0, e.Set)
		begun()
		_ = e.Wait(background)
	}},
	{"sleep after work", func(s *Scheduler, _ *Group, begun func()) {
		s.Spend(30 * time.Minute)
		begun()
		_ = s.Sleep(background, 30*time.Minute)
	}},
	{"a second wait", func(s *Scheduler, _ *Group, begun func()) {
		_ = s.Sleep(background, 1)
		e := s.NewEvent()
		s.After(1, e.Set)
		_ = e.Wait(background)
		begun()
		_ = s.Sleep(background, time.Hour)
	}},
}

// TestKillAtEveryWait checks that Kill unwinds a task in every kind of wait and runs its deferred
// calls, without affecting another group's task.
func TestKillAtEveryWait(t *testing.T) {
	for _, w := range waits {
		t.Run(w.name, func(t *testing.T) {
			s := New(3)
			defer s.Teardown()

			victim, other := s.NewGroup("victim"), s.NewGroup("other")
			var unwound, resumed, survived bool
			victim.Go("task", func() {
				defer func() { unwound = true }()
				w.wait(s, victim, func() {})
				resumed = true
			})

			other.Go("task", func() {
				w.wait(s, other, func() {})
				survived = s.Elapsed() >= time.Hour && s.Elapsed() < time.Hour+time.Second
			})

			s.After(time.Minute, func() {
				victim.Kill()
				if !unwound || victim.Tasks() != 0 {
					t.Error("Kill returned before the task was unwound")
				}
			})

			if err := s.Run(3 * time.Hour); err != nil {
				t.Fatal(err)
			}
			if resumed || !survived {
				t.Errorf("victim resumed: %v; other task resumed: %v", resumed, survived)
			}
		})
	}
}

// TestSpendBeforeEveryWait checks that time charged with Spend delays every kind of wait exactly
// once, and does not delay other tasks.
func TestSpendBeforeEveryWait(t *testing.T) {
	for _, w := range waits {
		t.Run(w.name, func(t *testing.T) {
			var began, ended, second, bystander time.Duration
			s := New(5)
			defer s.Teardown()

			g := s.NewGroup("g")
			g.Go("worker", func() {
				s.Spend(10 * time.Minute)
				w.wait(s, g, func() { began = s.Elapsed() })
				ended = s.Elapsed()
				_ = s.Sleep(background, time.Minute)
				second = s.Elapsed()
			})

			g.Go("bystander", func() {
				_ = s.Sleep(background, time.Second)
				bystander = s.Elapsed()
			})
			if err := s.Run(4 * time.Hour); err != nil {
				t.Fatal(err)
			}

			// Timeouts are measured from the task's local time.
			if began < 10*time.Minute || ended < 70*time.Minute || ended > 70*time.Minute+time.Second ||
				second != ended+time.Minute || bystander != time.Second {
				t.Errorf("blocked at %v, resumed at %v and %v; the bystander resumed at %v",
					began, ended, second, bystander)
			}
		})
	}
}

// TestContextEndsDuringWork checks that cancellation does not wake a task before the time that it
// charged with Spend has passed.
func TestContextEndsDuringWork(t *testing.T) {
	run(t, 1, func(s *Scheduler, g *Group) {
		for _, wait := range []func(Context) error{
			func(ctx Context) error { return s.Sleep(ctx, time.Hour) },
			func(ctx Context) error { return s.NewEvent().Wait(ctx) },
		} {
			began := s.Elapsed()
			ctx, cancel := s.WithCancel(background)
			s.After(time.Second, cancel)
			s.Spend(time.Minute)
			if err := wait(ctx); !errors.Is(err, context.Canceled) || s.Elapsed() != began+time.Minute {
				t.Errorf("%v after %v", err, s.Elapsed()-began)
			}
		}
	})
}

// TestSpendOutside checks that Spend does nothing outside a task or with a nonpositive duration.
func TestSpendOutside(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	s.Spend(time.Hour)
	s.After(time.Second, func() { s.Spend(time.Hour) })

	s.NewGroup("g").Go("task", func() {
		s.Spend(0)
		s.Spend(-time.Hour)
		if s.Elapsed() != 0 {
			t.Errorf("at %v", s.Elapsed())
		}
		_ = s.Sleep(background, 2*time.Second)
		if s.Elapsed() != 2*time.Second {
			t.Errorf("at %v", s.Elapsed())
		}
	})

	if err := s.Run(time.Hour); err != nil {
		t.Error(err)
	}
}

// TestKilledTaskHasNoEffects checks that the deferred calls of a killed task cannot set events,
// cancel contexts, or start timers or tasks.
func TestKilledTaskHasNoEffects(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	victim, other := s.NewGroup("victim"), s.NewGroup("other")
	shared, cancelShared := s.WithCancel(background)
	event := s.NewEvent()
	var effects []string
	victim.Go("task", func() {
		defer func() {
			event.Set()
			cancelShared()
			s.After(time.Second, func() { effects = append(effects, "timer") }).Stop()
			s.After(time.Second, func() { effects = append(effects, "timer") })
			_, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Second)
			cancel()
			other.Go("ghost", func() { effects = append(effects, "task") })
			s.Spend(time.Hour)
		}()
		_ = s.Sleep(background, time.Hour)
	})

	other.Go("waiter", func() {
		ctx, cancel := s.WithTimeout(shared, time.Unix(Epoch, 0), time.Minute)
		defer cancel()
		if err := event.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) || s.Elapsed() != time.Minute {
			t.Errorf("Wait returned %v at %v", err, s.Elapsed())
		}
	})

	s.After(time.Second, victim.Kill)
	if err := s.Run(time.Hour); err != nil {
		t.Error(err)
	}
	if len(effects) > 0 || event.IsSet() || shared.Err() != nil {
		t.Errorf("effects %v, event set %v, context error %v", effects, event.IsSet(), shared.Err())
	}
}

// TestKillBeforeStart checks that killing a task that has not started does not run it, on both new
// and reused coroutines.
func TestKillBeforeStart(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	first := s.NewGroup("first")
	for range 3 {
		first.Go("gone soon", func() {})
	}

	if err := s.Run(time.Second); err != nil || len(s.idle) != 3 {
		t.Fatalf("%v, %d coroutines are idle, want 3", err, len(s.idle))
	}

	victim := s.NewGroup("victim")
	ran := false
	for range 5 { // Three of the five tasks reuse the idle coroutines.
		victim.Go("task", func() { ran = true })
	}

	victim.Kill()
	victim.Go("late", func() { ran = true })
	if err := s.Run(time.Minute); err != nil || ran || victim.Tasks() != 0 {
		t.Errorf("%v, ran %v, %d tasks", err, ran, victim.Tasks())
	}
}

// TestPanicDuringKill checks that a panic in a deferred call during Kill ends the run with the
// task's name.
func TestPanicDuringKill(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	g := s.NewGroup("w1")
	g.Go("task", func() {
		defer func() { panic("in the end") }()
		_ = s.Sleep(background, time.Hour)
	})
	s.After(time.Second, g.Kill)
	var f *Fault
	if err := s.Run(time.Minute); !errors.As(err, &f) || f.Task != "task" ||
		!strings.Contains(f.Reason, "in the end") || f.At != time.Second {
		t.Errorf("%v", err)
	}
	if err := s.Run(time.Hour); !errors.As(err, &f) {
		t.Errorf("Run after a fault = %v, want the fault", err)
	}
}

// TestCoroutinesAreReused checks that the number of coroutines is bounded by the number of
// concurrent tasks.
func TestCoroutinesAreReused(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	g := s.NewGroup("g")
	g.Go("main", func() {
		for range 1000 {
			for range 3 {
				g.Go("short", func() {})
			}
			_ = s.Sleep(background, time.Second)
		}
	})

	before := runtime.NumGoroutine()
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
	if len(s.idle) > 4 || runtime.NumGoroutine() > before+8 || g.Tasks() != 0 {
		t.Errorf("%d idle coroutines, %d goroutines more, %d tasks",
			len(s.idle), runtime.NumGoroutine()-before, g.Tasks())
	}
}

// TestStaleEventsAreCounted checks that the count of stale events, which triggers compaction, is
// exact for stopped timers and interrupted sleeps.
func TestStaleEventsAreCounted(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	g := s.NewGroup("g")
	for i := range 200 {
		g.Go("sleeper", func() {
			ctx, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Duration(i)*time.Second)
			defer cancel()
			_ = s.Sleep(ctx, 100*time.Second)
			timer := s.After(time.Hour, func() { t.Error("a stopped timer fired") })
			timer.Stop()
			timer.Stop() // The second Stop must not count the timer as stale again.
		})

		e := s.NewEvent()
		g.Go("waiter", func() {
			ctx, cancel := s.WithCancel(background)
			s.After(time.Second, func() { e.Set(); cancel() }) // woken twice
			if err := e.Wait(ctx); err != nil {
				t.Error("Wait returned the context's error although the event was set first")
			}
		})
	}

	killed := s.NewGroup("killed")
	for range 50 {
		killed.Go("sleeper", func() { _ = s.Sleep(background, 1000*time.Second) })
	}

	s.After(time.Minute, killed.Kill)
	for at := time.Duration(0); at < 2*time.Hour; at += 7 * time.Second {
		if err := s.Run(at); err != nil {
			t.Fatal(err)
		}

		stale := 0
		for i := range s.events.heap {
			if e := &s.events.heap[i]; e.stale() && (e.timer != nil || e.sleep) {
				stale++
			}
		}

		if s.events.stale != stale {
			t.Fatalf("at %v: %d stale events are counted, there are %d", at, s.events.stale, stale)
		}
	}

	if len(s.events.heap) != 0 || s.events.stale != 0 {
		t.Errorf("%d events, %d stale", len(s.events.heap), s.events.stale)
	}
}

// TestHeapCompaction checks that interrupted sleeps and stopped timers do not make the heap grow
// without bound.
func TestHeapCompaction(t *testing.T) {
	run(t, 1, func(s *Scheduler, _ *Group) {
		most := 0
		for range 50_000 {
			ctx, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Millisecond)
			_ = s.Sleep(ctx, 1000*time.Hour)
			cancel()
			s.After(500*time.Hour, func() {}).Stop()
			most = max(most, len(s.events.heap))
		}

		if most > 4*compactMinStale {
			t.Errorf("%d events were on the heap", most)
		}
	})
}

// TestCallbacksAreBounded checks that a long-lived context drops stopped callbacks and keeps the
// others in order.
func TestCallbacksAreBounded(t *testing.T) {
	run(t, 1, func(s *Scheduler, _ *Group) {
		ctx, cancel := s.WithCancel(background)
		var got []int
		for i := range 10_000 {
			stop := OnDone(ctx, func() { got = append(got, i) })
			if i%1000 != 0 && (!stop() || stop()) {
				t.Fatalf("stop of callback %d did not succeed exactly once", i)
			}
		}

		if n := len(contextOf(ctx).after); n > 64 {
			t.Errorf("%d callbacks are kept", n)
		}

		late := OnDone(ctx, func() { got = append(got, -1) })
		cancel()
		if late() {
			t.Error("stop succeeded after the callback ran")
		}
		if len(got) != 11 || got[1] != 1000 || got[10] != -1 {
			t.Errorf("callbacks %v", got)
		}

		ran := false
		if stop := OnDone(ctx, func() { ran = true }); !ran || stop() {
			t.Error("a callback on a canceled context did not run immediately")
		}
		if stop := OnDone(background, func() { t.Error("background ended") }); !stop() {
			t.Error("stop failed on a context that is never canceled")
		}
	})
}

// TestEventDropsStaleWaiters checks that an event that is never set does not accumulate waiters
// that timed out.
func TestEventDropsStaleWaiters(t *testing.T) {
	run(t, 1, func(s *Scheduler, g *Group) {
		e := s.NewEvent()
		woken := 0
		for range 3 {
			g.Go("waiter", func() {
				if e.Wait(background) == nil {
					woken++
				}
			})
		}

		for range 5000 {
			ctx, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Second)
			_ = e.Wait(ctx)
			cancel()
		}

		if len(e.more) > 16 {
			t.Errorf("%d entries are kept", len(e.more))
		}

		e.Set()
		_ = s.Sleep(background, time.Second)
		if woken != 3 {
			t.Errorf("%d of the 3 remaining waiters were woken", woken)
		}
	})
}

// TestDeadlineValues checks that deadlines, values and errors propagate through context.WithValue
// wrappers.
func TestDeadlineValues(t *testing.T) {
	type key struct{}
	run(t, 1, func(s *Scheduler, _ *Group) {
		now := time.Unix(Epoch, 0)
		above := context.WithValue(background, key{}, "v")
		ctx, cancel := s.WithTimeout(above, now, time.Minute)
		defer cancel()

		below := context.WithValue(ctx, key{}, "w")
		if ctx.Value(key{}) != "v" || below.Value(key{}) != "w" || contextOf(below) != contextOf(ctx) {
			t.Error("values")
		}

		free, end := s.WithCancel(background)
		defer end()

		if _, ok := free.Deadline(); ok {
			t.Error("unexpected deadline")
		}
		if free.Err() != nil {
			t.Error(free.Err())
		}

		// Waiting on a value wrapper is the same as waiting on the underlying context.
		if err := s.Sleep(below, time.Hour); !errors.Is(err, context.DeadlineExceeded) || s.Elapsed() != time.Minute {
			t.Errorf("%v at %v", err, s.Elapsed())
		}
		if err := s.NewEvent().Wait(below); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a wait under an ended context: %v", err)
		}

		expired, end2 := s.WithTimeout(background, now, -time.Second)
		defer end2()

		if err := s.Sleep(expired, time.Hour); !errors.Is(err, context.DeadlineExceeded) || s.Elapsed() != time.Minute {
			t.Errorf("under a deadline in the past: %v at %v", err, s.Elapsed())
		}
	})
}

// TestWatchdogIgnoresProgress checks that the watchdog does not fire while events are executed, and
// that it exits with the run. Package synctest fails a test that leaks a goroutine.
func TestWatchdogIgnoresProgress(t *testing.T) { synctest.Test(t, testWatchdogIgnoresProgress) }

func testWatchdogIgnoresProgress(t *testing.T) {
	before, beforeStuck := StuckAfter, onStuck
	defer func() { StuckAfter, onStuck = before, beforeStuck }()

	StuckAfter = 40 * time.Millisecond
	reports := make(chan string, 100)
	onStuck = func(r string) { reports <- r }
	s := New(1)
	g := s.NewGroup("g")
	g.Go("busy", func() {
		for range 8 {
			time.Sleep(StuckAfter / 2) // The watchdog does not use the simulated clock.
			_ = s.Sleep(background, time.Second)
		}
	})

	if err := s.Run(1 << 60); err != nil {
		t.Error(err)
	}

	s.Teardown()
	if len(reports) > 0 {
		t.Errorf("a run that made progress was reported as stuck:\n%.300s", <-reports)
	}
}

// TestStuckInACallback checks the watchdog's report when no task is running.
func TestStuckInACallback(t *testing.T) {
	s := New(1)
	defer s.Teardown()
	if r := s.stuckReport(); !strings.Contains(r, "timer callback") {
		t.Errorf("%.100s", r)
	}
}

// TestMix checks that the history hash depends on the seed, the mixed values and their order.
func TestMix(t *testing.T) {
	seen := map[uint64]string{}
	for name, mix := range map[string]func(s *Scheduler){
		"nothing":     func(*Scheduler) {},
		"1":           func(s *Scheduler) { s.Mix(1) },
		"1, 2":        func(s *Scheduler) { s.Mix(1); s.Mix(2) },
		"2, 1":        func(s *Scheduler) { s.Mix(2); s.Mix(1) },
		"ab":          func(s *Scheduler) { s.MixText("ab") },
		"ba":          func(s *Scheduler) { s.MixText("ba") },
		"a, b":        func(s *Scheduler) { s.MixText("a"); s.MixText("b") },
		"empty":       func(s *Scheduler) { s.MixText("") },
		"0":           func(s *Scheduler) { s.Mix(0) },
		"another run": func(s *Scheduler) { *s = *New(2) },
	} {
		s := New(1)
		mix(s)
		if other, ok := seen[s.History()]; ok {
			t.Errorf("%q and %q have the same history", name, other)
		}
		seen[s.History()] = name
	}
}

// TestEmptyRun checks that Run returns immediately if no events are pending, and that a deadlock is
// not reported by a Run that ends with Stop, but by the next one.
func TestEmptyRun(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	if err := s.Run(time.Hour); err != nil || s.Elapsed() != 0 || s.Events() != 0 {
		t.Errorf("%v at %v after %d events", err, s.Elapsed(), s.Events())
	}

	s.After(time.Second, func() {}).Stop()
	if err := s.Run(time.Hour); err != nil || s.Events() != 0 || s.Elapsed() != 0 {
		t.Errorf("a stopped timer moved the clock to %v: %v", s.Elapsed(), err)
	}

	s.NewGroup("g").Go("forever", func() {
		s.Stop()
		_ = s.NewEvent().Wait(background)
	})
	if err := s.Run(time.Hour); err != nil {
		t.Errorf("stopped run with a blocked task: %v", err)
	}

	var d *Deadlock
	if err := s.Run(time.Hour); !errors.As(err, &d) || !strings.Contains(err.Error(), "g/forever") {
		t.Errorf("next Run = %v, want a deadlock", err)
	}
}
