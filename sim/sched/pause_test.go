package sched

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"
)

// TestPauseDelaysWakeups checks that no kind of wait ends during a pause, and that a wait that
// outlasts the pause is unaffected.
func TestPauseDelaysWakeups(t *testing.T) {
	for _, tc := range waits {
		for _, resume := range []time.Duration{time.Minute, 3 * time.Hour} {
			t.Run(fmt.Sprint(tc.name, " ", resume), func(t *testing.T) {
				s := New(1)
				defer s.Teardown()

				g, other := s.NewGroup("paused"), s.NewGroup("other")
				var at, otherAt time.Duration
				g.Go("task", func() {
					tc.wait(s, g, func() {})
					at = s.Elapsed()
				})
				other.Go("task", func() { _ = s.Sleep(background, time.Hour); otherAt = s.Elapsed() })
				s.After(time.Second, g.Pause)
				s.After(resume, g.Resume)
				if err := s.Run(10 * time.Hour); err != nil {
					t.Fatal(err)
				}

				want := max(resume, time.Hour)
				if at < want || at > want+time.Second {
					t.Errorf("the task resumed at %v, want %v", at, want)
				}

				if otherAt != time.Hour {
					t.Errorf("another group's task resumed at %v", otherAt)
				}
			})
		}
	}
}

// TestPauseDelaysDeadlines checks that a pause delays the group's context deadlines but not plain
// timers.
func TestPauseDelaysDeadlines(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	g := s.NewGroup("paused")
	var ended, fired time.Duration
	g.Go("task", func() {
		ctx, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Hour)
		defer cancel()
		OnDone(ctx, func() { ended = s.Elapsed() })
		s.After(time.Hour, func() { fired = s.Elapsed() })
		_ = s.Sleep(background, 3*time.Hour)
	})

	s.After(time.Minute, g.Pause)
	s.After(2*time.Hour, g.Resume)
	if err := s.Run(10 * time.Hour); err != nil {
		t.Fatal(err)
	}
	if ended != 2*time.Hour || fired != time.Hour {
		t.Errorf("the context ended at %v, want 2h; the timer fired at %v, want 1h", ended, fired)
	}
}

// TestStartsWhilePaused checks that tasks created in a paused group all start on Resume.
func TestStartsWhilePaused(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	g := s.NewGroup("paused")
	g.Pause()

	var got []string
	for i := range 20 {
		g.Go("task", func() { got = append(got, fmt.Sprint(i, " at ", s.Elapsed())) })
	}

	if err := s.Run(time.Hour); err != nil || len(got) != 0 || s.Elapsed() != time.Hour {
		t.Fatalf("paused, at %v: %v, %v", s.Elapsed(), got, err)
	}

	g.Resume()
	if err := s.Run(2 * time.Hour); err != nil {
		t.Fatal(err)
	}

	slices.Sort(got)
	if len(got) != 20 || got[0] != "0 at 1h0m0s" {
		t.Errorf("%d: %v", len(got), got)
	}
}

// TestKillWhilePaused checks that Kill terminates a paused group, and that a later Resume has no
// effect.
func TestKillWhilePaused(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	g := s.NewGroup("paused")
	resumed, unwound := 0, 0
	for range 5 {
		g.Go("task", func() {
			defer func() { unwound++ }()
			ctx, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Minute)
			defer cancel()
			_ = s.Sleep(ctx, time.Hour)
			resumed++
		})
	}

	s.After(time.Second, g.Pause)
	s.After(2*time.Hour, g.Kill)
	s.After(3*time.Hour, g.Resume)
	s.After(3*time.Hour, g.Pause) // no effect on a dead group
	if err := s.Run(10 * time.Hour); err != nil {
		t.Fatal(err)
	}
	if resumed != 0 || unwound != 5 || g.Paused() || g.Tasks() != 0 {
		t.Errorf("%d resumed, %d unwound, paused %v, %d tasks", resumed, unwound, g.Paused(), g.Tasks())
	}
}

// TestStoppedWhilePaused checks that a timer that becomes due during a pause, and is then stopped,
// does not fire on Resume.
func TestStoppedWhilePaused(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	g := s.NewGroup("paused")
	var err error
	canceled := func() {}
	g.Go("task", func() {
		ctx, cancel := s.WithTimeout(background, time.Unix(Epoch, 0), time.Minute)
		canceled = cancel
		_ = s.Sleep(background, time.Hour)
		err = ctx.Err()
	})

	s.After(time.Second, g.Pause)
	s.After(2*time.Minute, func() { canceled() })
	s.After(2*time.Hour, g.Resume)
	if runErr := s.Run(10 * time.Hour); runErr != nil {
		t.Fatal(runErr)
	}
	if err == nil || err.Error() != "context canceled" || s.events.stale != 0 {
		t.Errorf("%v; %d stale events are counted on an empty heap", err, s.events.stale)
	}
}

// TestDeadlockAfterResume checks that a deadlock is not reported while a paused group has pending
// events, but is reported after Resume.
func TestDeadlockAfterResume(t *testing.T) {
	s := New(1)
	defer s.Teardown()

	g := s.NewGroup("paused")
	g.Go("waits", func() { _ = s.NewEvent().Wait(background) })
	g.Pause()
	if err := s.Run(time.Hour); err != nil {
		t.Fatalf("while paused: %v", err)
	}

	g.Resume()
	var d *Deadlock
	if err := s.Run(2 * time.Hour); !errors.As(err, &d) {
		t.Errorf("resumed: %v", err)
	}
}

// TestPausesFollowTheSeed checks that the seed determines the order in which the events delayed by
// a pause run.
func TestPausesFollowTheSeed(t *testing.T) {
	run := func(seed uint64) (history uint64, order string) {
		s := New(seed)
		defer s.Teardown()

		g := s.NewGroup("paused")
		for i := range 8 {
			g.Go("task", func() { _ = s.Sleep(background, time.Minute); order += fmt.Sprint(i) })
		}

		s.After(time.Second, g.Pause)
		s.After(time.Hour, g.Resume)
		if err := s.Run(2 * time.Hour); err != nil {
			t.Error(err)
		}
		return s.History(), order
	}

	h, o := run(1)
	for range 3 {
		if h2, o2 := run(1); h2 != h || o2 != o {
			t.Errorf("the same seed gave %x %s and %x %s", h, o, h2, o2)
		}
	}

	if _, o2 := run(2); o2 == o {
		t.Errorf("two seeds gave the same order %s", o)
	}
}
