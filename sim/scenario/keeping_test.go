package scenario

import (
	"testing"
)

// TestKeepingClients: under all faults, clients that keep statuses break none of the promises that a cluster makes to those that ask each
// time. The seeds are two that notice when changes do not wait for them; `forebay-lab sim sweep --metadata-cache` runs more.
func TestKeepingClients(t *testing.T) {
	told := func(o Outcome) {
		if o.Failure != (Failure{}) {
			t.Errorf("seed %d: %s", o.Seed, o.Failure.What)
		}
	}
	if _, err := RunSweep(t.Context(), SweepOptions{First: 80, Count: 2, Jobs: 2, KeepStatuses: true}, told); err != nil {
		t.Error(err)
	}
}
