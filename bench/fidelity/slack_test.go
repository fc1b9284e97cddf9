//go:build e2e

package fidelity

import (
	"math"
	"testing"
)

// TestSlack checks that Model.Slack is derived from the time that real cores sat idle under full
// load, and that simulated cores then sit idle for the same fraction of the time.
func TestSlack(t *testing.T) {
	for cores, want := range map[int]float64{2: 0.25, 16: 0} {
		f := &fitter{m: initialModel(cores)}
		for _, w := range calibration() {
			f.samples = append(f.samples,
				Sample{Workload: w, Throughput: 1000 * float64(cores), ClientCPU: 300, WorkerCPU: 400, Others: 0.1})
		}
		f.slack()
		if math.Abs(f.m.Slack-want) > 1e-9 {
			t.Errorf("%d cores that were 80%% busy: slack %v, want %v", cores, f.m.Slack, want)
		}
	}

	m := initialModel(1)
	m.Slack = 0.25
	s, err := simulate(m, Workload{Op: opList, Callers: 16, Entries: 10, Workers: 1, Ops: 300}, 0, 1)
	if busy := (s.ClientCPU + s.MasterCPU + s.WorkerCPU) * s.Throughput / 1e6; err != nil || math.Abs(busy-0.8) > 0.02 {
		t.Errorf("a core with slack 0.25 was %.2f busy, want 0.8: %v", busy, err)
	}
}

// TestSlackWithBackgroundLoad checks that a simulation finishes when both Model.Slack and the
// background load are high. Together they would need more than the whole machine, so predict must
// reduce the background load.
func TestSlackWithBackgroundLoad(t *testing.T) {
	m := initialModel(2)
	m.Slack = 0.9
	if _, err := simulate(m, Workload{Op: opMkdir, Callers: 1, Workers: 1, Ops: 10}, 0.88, 1); err != nil {
		t.Error(err)
	}
}
