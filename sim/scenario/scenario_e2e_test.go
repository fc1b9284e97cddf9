//go:build e2e

package scenario

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestSweep checks that a short sweep passes, covers the basic operations, is independent of
// concurrency, and finds an injected violation.
func TestSweep(t *testing.T) {
	// Only seeds of the general profile can have every operation, and each leaves out a third.
	const seeds = 32
	var told []uint64
	o := SweepOptions{First: 1, Count: seeds, Jobs: 2}
	w, err := RunSweep(t.Context(), o, func(one Outcome) { told = append(told, one.Seed) })
	if err != nil || len(told) != seeds || !slices.IsSorted(told) || len(w.Failed) > 0 {
		t.Errorf("%v, outcomes %d, failed %v (%s)", err, told, w.Failed, w.First)
	}

	missed := w.Missed(o)
	for _, name := range spec.SwarmOperations() {
		if slices.Contains(missed, "operation "+name) && !slices.Contains(spec.LongOperations, name) {
			// TestLongOperationsFinish covers the long operations.
			t.Errorf("no %s ever succeeded", name)
		}
	}

	if slices.Contains(missed, "probe a time to live ends") ||
		!slices.Contains(SweepOptions{}.coverageTargets(), "buggify a master response is lost") {
		t.Errorf("missed %q", missed)
	}

	alone, err := RunSweep(t.Context(), SweepOptions{First: 1, Count: 3}, nil)
	together, err2 := RunSweep(t.Context(), SweepOptions{First: 1, Count: 3, Jobs: 3}, nil)
	if alone.History == w.History {
		t.Errorf("3 seeds and %d have the history %q", seeds, w.History)
	}

	alone.Wall, together.Wall = 0, 0
	if err != nil || err2 != nil || !reflect.DeepEqual(alone, together) {
		t.Errorf("one at a time %+v, %v; three at a time %+v, %v", alone, err, together, err2)
	}

	remove := addTestFault(func(r *faults.Injector, _ spec.Fault, _ int) func() {
		r.Violations.Report("test", "planted")
		return func() {}
	})
	defer remove()

	seed, planted := uint64(1), []string{"test"}
	for len(spec.Swarm(seed, planted).Faults) == 0 { // Not every seed draws a fault.
		seed++
	}

	w, err = RunSweep(t.Context(), SweepOptions{First: seed, Count: 1, Kinds: planted}, nil)
	if err != nil || len(w.Failed) == 0 || w.First == "" {
		t.Errorf("%v, a planted violation was not found: %+v", err, w)
	}
}

// TestFailoverGap checks that the p99 latency of reads and writes stays below one virtual second
// while leaders crash repeatedly. The latency rises to 1.4 s or more if clients accept the empty
// worker list of a new leader with which no worker has registered yet.
func TestFailoverGap(t *testing.T) {

	s, err := spec.Load("leader-death")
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
