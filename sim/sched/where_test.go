package sched

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

func waitsInVain(s *Scheduler) { _ = s.NewEvent().Wait(context.Background()) }

// TestDeadlockStacks checks that a deadlock report has the parent and the stack of one task per
// name, and that capturing them resumes no task.
func TestDeadlockTellsWhere(t *testing.T) {
	s := New(1)
	defer s.Teardown()
	g := s.NewGroup("node")
	g.Go("mother", func() {
		for range 3 {
			g.Go("child", func() {
				waitsInVain(s)
				t.Error("a blocked task resumed")
			})
		}
	})
	var d *Deadlock
	if err := s.Run(time.Second); !errors.As(err, &d) || len(d.Stacks) != 1 {
		t.Fatalf("want a deadlock with one stack: %v", err)
	}
	for _, want := range []string{"node/child, started by mother", "sched.waitsInVain"} {
		if !strings.Contains(d.Error(), want) {
			t.Errorf("no %q in %v", want, d)
		}
	}
}
