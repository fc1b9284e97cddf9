package scenario

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/system/dfs"
)

// newImpactRun returns a run without nodes, and a function that advances it to a given time.
func newImpactRun(t *testing.T) (r *run, at func(time.Duration)) {
	r = &run{w: newWorld(t), report: &Report{}, cluster: &cluster.Cluster{}}
	return r, func(to time.Duration) {
		t.Helper()
		r.w.Sched.After(to-r.w.Sched.Elapsed(), func() {})
		if err := r.w.Sched.Run(to); err != nil || r.w.Sched.Elapsed() != to {
			t.Fatalf("at %v, want %v: %v", r.w.Sched.Elapsed(), to, err)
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
	r.beginImpact(Fault{Kind: "cut-zone", For: 10 * time.Second})
	at(7 * time.Second)
	r.recordImpact(6*time.Second, broken)
	at(16 * time.Second)
	r.recordImpact(8*time.Second, nil)
	at(75 * time.Second)
	r.recordImpact(75*time.Second, broken)
	at(75*time.Second + 1)
	r.recordImpact(0, broken)
	if got, want := *r.report.Impacts[0],
		(FaultImpact{
			Kind: "cut-zone", At: 5 * time.Second, For: 10 * time.Second, Failed: 2, LastFailure: 70 * time.Second,
			Worst: 8 * time.Second, deposed: -1,
		}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	r.beginImpact(Fault{Kind: "drift"})
	r.beginImpact(Fault{Kind: "pause-worker"})
	r.recordImpact(75*time.Second, broken)
	if a, b := r.report.Impacts[1].Failed, r.report.Impacts[2].Failed; a != 0 || b != 1 {
		t.Errorf("the earlier of two faults has %d failures, the later %d", a, b)
	}
	for range 2 * maxImpacts {
		r.beginImpact(Fault{Kind: "drift"})
	}
	if n := len(r.report.Impacts); n != maxImpacts {
		t.Errorf("%d impacts are kept", n)
	}
}

// TestImpactLastsUntilRecovery checks that a leader fault is measured for as long as its recovery
// takes. TestFailureDetection checks the measurement.
func TestImpactLastsUntilRecovery(t *testing.T) {
	r, at := newImpactRun(t)
	r.beginImpact(Fault{Kind: kindKillLeader, For: time.Second})
	if at(time.Hour); r.currentImpact() == nil {
		t.Error("the measurement ended during the recovery")
	}
	if r.report.Impacts[0].recovered = true; r.currentImpact() != nil {
		t.Error("the measurement continues after the recovery")
	}
}
