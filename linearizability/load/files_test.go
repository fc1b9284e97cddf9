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

// TestExtraActions checks that a workload is owed extra actions until each essential action has
// succeeded.
func TestExtraActions(t *testing.T) {
	f := &fileSubjects{
		owed:     map[string]int{"swap": 5 + maxExtraActions},
		unproven: map[string][]action{"swap": {doRead, doSwap}},
	}
	for _, step := range []struct {
		succeeded action
		owed      int
	}{{doRead, 5 + maxExtraActions}, {doPut, 5 + maxExtraActions}, {doSwap, 5}, {doSwap, 5}} {
		f.noteSuccess("swap", step.succeeded)
		if f.owed["swap"] != step.owed {
			t.Errorf("after action %d, %d actions are owed, want %d", step.succeeded, f.owed["swap"], step.owed)
		}
	}
}
