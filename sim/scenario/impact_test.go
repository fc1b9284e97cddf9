package scenario

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// newImpactRun returns a run without a cluster, and a function that advances it to a given time.
func newImpactRun(t *testing.T) (r *run, at func(time.Duration)) {
	r = &run{w: newWorld(t), report: &Report{}, sampler: &sampler{series: Series{Step: time.Second}}}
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
			Worst: 8 * time.Second,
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

// TestNextStep checks that nextStep returns the next sampling time, capped at the limit, except
// that it takes short steps while the cluster recovers from a leader fault.
func TestNextStep(t *testing.T) {
	r, at := newImpactRun(t)
	for _, tt := range []struct{ from, limit, want time.Duration }{
		{0, time.Minute, time.Second}, {time.Second, time.Minute, 2 * time.Second},
		{1500 * time.Millisecond, time.Minute, 2 * time.Second},
		{3 * time.Second, 3500 * time.Millisecond, 3500 * time.Millisecond},
	} {
		if got := r.nextStep(tt.from, tt.limit); got != tt.want {
			t.Errorf("from %v: to %v, want %v", tt.from, got, tt.want)
		}
	}
	at(time.Second)
	r.beginImpact(Fault{Kind: kindKillLeader, For: time.Second})
	at(time.Hour)
	if got := r.nextStep(time.Hour, 2*time.Hour); got != time.Hour+recoveryStep {
		t.Errorf("during recovery, the next step is at %v", got)
	}
	r.report.Impacts[0].recovered = true
	if got := r.nextStep(time.Hour, 2*time.Hour); got != time.Hour+time.Second || r.currentImpact() != nil {
		t.Errorf("after recovery, the next step is at %v", got)
	}
}
