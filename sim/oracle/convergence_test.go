package oracle

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

func convergence() Convergence {
	return Convergence{&Log{Now: func() time.Duration { return 0 }, Mix: func(string) {}}}
}

// TestJobsConverge checks that a failed job is acceptable in a run with faults, and that a job that
// never finishes is always a violation.
func TestJobsConverge(t *testing.T) {
	for _, test := range []struct {
		state            string
		ended, faultFree bool
		violations       int
	}{
		{"done", true, true, 0},
		{"failed", true, false, 0},
		{"failed", true, true, 1},
		{"running", false, false, 1},
		{"not submitted", false, false, 1},
	} {
		o := convergence()
		o.CheckJob("load /x", test.state, test.ended, test.faultFree)
		if o.Log.Count != test.violations {
			t.Errorf("%+v: %v", test, o.Log.Recorded)
		}
	}
}

// TestReplicasConverge checks that every block is counted, including a one-byte last block, and
// that the required replicas are capped at the number of workers.
func TestReplicasConverge(t *testing.T) {
	s := &dfs.FileStatus{Path: "/f", ID: 7, Version: 1, Length: 101, BlockSize: 100, ReplicationMin: 3}
	for _, test := range []struct{ first, last, workers, violations int }{
		{3, 4, 5, 0},
		{3, 2, 5, 1},
		{0, 3, 5, 1},
		{2, 2, 2, 0},
	} {
		o := convergence()
		o.CheckReplicas([]*dfs.FileStatus{s},
			map[dfs.BlockID]int{{File: s.File()}: test.first, {File: s.File(), Index: 1}: test.last}, test.workers)
		if o.Log.Count != test.violations {
			t.Errorf("%+v: %v", test, o.Log.Recorded)
		}
	}
}
