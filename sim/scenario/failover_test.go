package scenario

import (
	"testing"
	"time"
)

// TestFailoverGap checks that the p99 latency of reads and writes stays below one virtual second
// while leaders crash repeatedly. It regresses to 1.4 s or more if clients replace their worker
// list with a new leader's empty one.
func TestFailoverGap(t *testing.T) {
	s, err := Load("leader-death")
	if err != nil {
		t.Fatal(err)
	}
	s.Duration = 50 * time.Second
	for seed := range uint64(3) {
		r, err := Run(t.Context(), s, Options{Seed: seed + 1})
		if err != nil {
			t.Fatal(err)
		}
		if r.Faults < 3 || r.ViolationCount > 0 {
			t.Errorf("seed %d: %d leaders died, violations %v", seed+1, r.Faults, r.Violations)
		}
		for _, name := range []string{"read", "write"} {
			if k := r.Kinds[name]; k.Count-k.Failed < 500 || k.P99 > time.Second {
				t.Errorf("seed %d: %d of %d %ss succeeded, p99 %v", seed+1, k.Count-k.Failed, k.Count, name, k.P99)
			}
		}
	}
}
