package measure

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
)

// newImpactRun returns a run without nodes, and a function that advances it to a given time.
func newImpactRun(t *testing.T) (r *Meter, at func(time.Duration)) {
	w := world.New(1)
	t.Cleanup(w.Close)
	r = &Meter{State: &state.State{World: w, Cluster: &cluster.Cluster{}}, Report: &Report{}}
	return r, func(to time.Duration) {
		t.Helper()
		r.World.Sched.After(to-r.World.Sched.Elapsed(), func() {})
		if err := r.World.Sched.Run(to); err != nil || r.World.Sched.Elapsed() != to {
			t.Fatalf("at %v, want %v: %v", r.World.Sched.Elapsed(), to, err)
		}
	}
}

// TestFaultImpacts checks that operations are attributed to the most recent fault until a minute
// after it ends, and otherwise to none.
func TestFaultImpacts(t *testing.T) {
	r, at := newImpactRun(t)
	broken := dfs.Errorf(dfs.Unavailable, "test", "", "x")
	at(time.Second)
	r.recordImpact(0, broken)
	at(5 * time.Second)
	r.beginImpact(spec.Fault{Kind: "cut-zone", For: 10 * time.Second})
	at(7 * time.Second)
	r.recordImpact(6*time.Second, broken)
	at(16 * time.Second)
	r.recordImpact(8*time.Second, nil)
	at(75 * time.Second)
	r.recordImpact(75*time.Second, broken)
	at(75*time.Second + 1)
	r.recordImpact(0, broken)

	if got, want := *r.Report.Impacts[0],
		(FaultImpact{
			Kind: "cut-zone", At: 5 * time.Second, For: 10 * time.Second, Failed: 2, LastFailure: 70 * time.Second,
			Worst: 8 * time.Second, deposed: -1,
		}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}

	r.beginImpact(spec.Fault{Kind: "drift"})
	r.beginImpact(spec.Fault{Kind: "pause-worker"})
	r.recordImpact(75*time.Second, broken)
	if a, b := r.Report.Impacts[1].Failed, r.Report.Impacts[2].Failed; a != 0 || b != 1 {
		t.Errorf("the earlier of two faults has %d failures, the later %d", a, b)
	}

	for range 2 * maxImpacts {
		r.beginImpact(spec.Fault{Kind: "drift"})
	}

	if n := len(r.Report.Impacts); n != maxImpacts {
		t.Errorf("%d impacts are kept", n)
	}
}

// TestImpactLastsUntilRecovery checks that a leader fault is measured for as long as its recovery
// takes. TestFailureDetection checks the measurement.
func TestImpactLastsUntilRecovery(t *testing.T) {
	r, at := newImpactRun(t)
	r.beginImpact(spec.Fault{Kind: spec.KindKillLeader, For: time.Second})
	at(time.Hour)
	if r.currentImpact() == nil {
		t.Error("the measurement ended during the recovery")
	}
	r.Report.Impacts[0].recovered = true
	if r.currentImpact() != nil {
		t.Error("the measurement continues after the recovery")
	}
}
