package nemesis

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func steps(t *testing.T, seed uint64, n int, only ...string) []Step {
	t.Helper()
	s, err := NewSchedule(seed, 3, only...)
	if err != nil {
		t.Fatal(err)
	}
	all := make([]Step, n)
	for i := range all {
		all[i] = s.Next()
	}
	return all
}

// TestSameSeedSameSchedule checks that the seed determines the schedule.
func TestSameSeedSameSchedule(t *testing.T) {
	if !slices.Equal(steps(t, 7, 200), steps(t, 7, 200)) {
		t.Error("the same seed produced two different schedules")
	}
	if slices.Equal(steps(t, 7, 20), steps(t, 8, 20)) {
		t.Error("two different seeds produced the same schedule")
	}
}

// TestSchedule checks that every kind occurs in the first round and that all durations are in
// range.
func TestSchedule(t *testing.T) {
	for seed := range uint64(20) {
		seen := map[string]bool{}
		for i, s := range steps(t, seed, 300) {
			if i < len(faults) {
				seen[s.Fault] = true
			}
			if s.After < 200*time.Millisecond || s.Duration < 100*time.Millisecond || s.Duration > 3*time.Second ||
				s.Delay <= 0 || s.Node < 0 || s.Node > 2 {
				t.Fatalf("seed %d: %+v", seed, s)
			}
		}

		if len(seen) != len(faults) {
			t.Errorf("seed %d begins with %v, want all %d faults", seed, seen, len(faults))
		}
	}
}

// TestSomeFaults checks that a restricted schedule has no other kinds, and that the error for an
// unknown kind lists the valid ones.
func TestSomeFaults(t *testing.T) {
	for _, s := range steps(t, 1, 50, Pause, Kill) {
		if s.Fault != Pause && s.Fault != Kill {
			t.Errorf("%+v", s)
		}
	}
	if _, err := NewSchedule(1, 3, "kil"); err == nil || !strings.Contains(err.Error(), "kill,pause") {
		t.Error(err)
	}
}
