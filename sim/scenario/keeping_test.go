package scenario

import (
	"testing"
)

// TestMetadataCacheConsistency checks that the metadata cache breaks no guarantee under faults. The
// two seeds fail if mutations do not wait for invalidations. `forebay-lab sim sweep
// --metadata-cache` runs more.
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
