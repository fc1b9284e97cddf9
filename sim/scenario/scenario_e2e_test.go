//go:build e2e

package scenario

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
)

// TestSweep checks that a short sweep passes, covers the basic operations, is independent of
// concurrency, and finds an injected violation.
func TestSweep(t *testing.T) {
	const seeds = 40 // enough for every profile
	var told []uint64
	o := SweepOptions{First: 1, Count: seeds, Jobs: 2}
	w, err := RunSweep(t.Context(), o, func(one Outcome) { told = append(told, one.Seed) })
	if err != nil || len(told) != seeds || !slices.IsSorted(told) || len(w.Failed) > 0 {
		t.Errorf("%v, outcomes %d, failed %v (%s)", err, told, w.Failed, w.First)
	}

	// The few seeds of the general profile may all leave out an operation, or block it with faults.
	s := withBasicOperations()
	report := mustRunInTurn(t, s)
	w.add(Outcome{Scenario: s, Report: report})
	if report.ViolationCount > 0 {
		t.Errorf("violations %q", report.Violations)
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

// withBasicOperations returns a scenario without faults that has each operation of the general
// profile, except for the long ones.
func withBasicOperations() *spec.Scenario {
	s := &spec.Scenario{
		Name: "basic", Masters: 1, Workers: 2, Clients: 4, Duration: 30 * time.Second, Settle: spec.SwarmSettle,
		Traffic: spec.Traffic{Rate: 10, Mix: map[string]int{}},
		Data:    spec.Data{Files: 10, FileSize: 5000, LargeSize: 100 << 10, Registers: 2},
	}

	others := append([]string{"tenants", "snapshot", "broadcast"}, spec.LongOperations...)
	for _, name := range spec.SwarmOperations() {
		if !slices.Contains(others, name) {
			s.Mix[name] = 1
		}
	}
	return s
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

// TestLongOperationsFinish checks that, without faults, every multi-step operation completes with
// every write type. An operation that always failed early would never reach its later checks.
func TestLongOperationsFinish(t *testing.T) {
	for _, kind := range []dfs.WriteType{
		dfs.WriteMustCache, dfs.WriteCacheThrough, dfs.WriteAsyncThrough, dfs.WriteThrough,
	} {
		s := &spec.Scenario{
			Name: "stories", Masters: 1, Workers: 2, Clients: 4, Racks: 1, Duration: 2 * time.Minute,
			Traffic: spec.Traffic{Rate: 2, Mix: map[string]int{"write": 1}},
			Data:    spec.Data{Files: 3, FileSize: 5000, WriteTypes: map[string]int{kind.String(): 1}},
			Tuning:  spec.Tuning{MetadataCache: true},
		}

		for _, name := range spec.LongOperations {
			s.Mix[name] = 1
		}

		report := mustRunInTurn(t, s)
		for _, name := range spec.LongOperations {
			if k := report.Kinds[name]; k == nil || k.Failed > 0 {
				t.Errorf("%v: %s: %+v", kind, name, k)
			}
		}

		if len(report.Violations) > 0 {
			t.Errorf("%v: %v", kind, report.Violations)
		}
	}
}
