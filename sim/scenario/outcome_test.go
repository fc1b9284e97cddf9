package scenario

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestCovered checks that an operation counts as covered only if it succeeded, and a fault only if
// it started before the workload ended.
func TestCovered(t *testing.T) {
	o := Outcome{
		Scenario: &spec.Scenario{
			Duration: 10 * time.Second,
			Faults:   []spec.Fault{{Kind: "early", At: 9 * time.Second}, {Kind: "late", At: 10 * time.Second}},
		},
		Report: &measure.Report{
			Kinds: map[string]*measure.OperationStats{
				"read": {Count: 5, Failed: 4}, "write": {Count: 3, Failed: 3}, "list": {},
			},
			Probes: map[string]int{"s": 1}, Buggify: map[string]int{"p": 2},
		},
	}

	want := map[string]bool{
		"operation read": true, someFailure: true, "fault early": true, "probe s": true, "buggify p": true,
	}
	if got := o.covered(); !reflect.DeepEqual(got, want) {
		t.Errorf("%v, want %v", got, want)
	}

	o.Report.Kinds = map[string]*measure.OperationStats{"read": {Count: 1}}
	if o.covered()[someFailure] {
		t.Error("a failure is covered although no operation failed")
	}
}

// TestSweepCounts checks that a sweep counts seeds that failed to start, keeps the first failure,
// and lists the operations and faults that no seed exercised.
func TestSweepCounts(t *testing.T) {
	w := &Sweep{Coverage: map[string]int{}}
	s := &spec.Scenario{Duration: time.Second}
	ran := &measure.Report{Kinds: map[string]*measure.OperationStats{"read": {Count: 5}}, Faults: 2,
		Simulated: time.Minute}
	w.add(Outcome{Seed: 1, Scenario: s, Report: ran})
	w.add(Outcome{Seed: 2, Scenario: s, Failure: Failure{"error", "could not begin"}})
	w.add(Outcome{Seed: 3, Scenario: s, Report: ran, Failure: Failure{"contents", "wrong bytes"}})

	if w.Seeds != 3 || w.Operations != 10 || w.Faults != 4 || w.Simulated != 2*time.Minute ||
		!slices.Equal(w.Failed, []uint64{2, 3}) || w.First != "could not begin" ||
		w.Coverage["operation read"] != 2 {
		t.Errorf("%+v", w)
	}

	missed := w.Missed(SweepOptions{Kinds: []string{"drift"}})
	if slices.Contains(missed, "operation read") || !slices.Contains(missed, "operation write") ||
		!slices.Contains(missed, "fault drift") || slices.Contains(missed, "fault kill-all") {
		t.Errorf("missed %q", missed)
	}
}
