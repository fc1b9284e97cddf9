package load

import "testing"

// TestCovered checks that a run counts as covered only once every workload has had its actions.
func TestCovered(t *testing.T) {
	covered := make(chan struct{})
	f := &fileSubjects{covered: covered, owed: map[string]int{"create": 2, "swap": 1}}
	for i, workload := range []string{"swap", "swap", "create", "create", "create"} {
		f.count(workload)

		closed := false
		select {
		case <-covered:
			closed = true
		default:
		}

		if want := i >= 3; closed != want {
			t.Errorf("after action %d, covered is %t", i+1, closed)
		}
	}
}
