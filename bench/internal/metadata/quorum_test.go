package metadata

import (
	"testing"

	"github.com/forebay/forebay/bench/harness"
)

// TestCreates checks that a small single-member run records the masters and each baseline.
func TestCreates(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	r := harness.New("test", nil, nil)
	if err := Creates(t.Context(), 1, 2_000, 1, r); err != nil {
		t.Fatal(err)
	}

	for _, system := range []string{Masters, JournalAlone, BareRaft} {
		if got := r.Values(harness.Point{Case: "members", System: system, X: 1}, "creates_per_s"); len(got) != 1 {
			t.Errorf("%s: %v, want one run", system, got)
		}
	}
}

// TestShape checks the average size and operation count of a journal entry, computed from two
// snapshots of the proposal counters.
func TestShape(t *testing.T) {
	got := proposed{entries: 14, bytes: 5000}.since(proposed{entries: 4, bytes: 1000}, 80)
	if got != (shape{operations: 8, bytes: 400}) {
		t.Errorf("shape %+v", got)
	}
}
