package metadata

import (
	"io"
	"testing"

	"github.com/forebay/forebay/bench/record"
)

// TestQuorumOf checks that a small single-member run records each measurement.
func TestQuorumOf(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	rec := record.New("test", io.Discard)
	if err := quorumOf(t.Context(), Config{Runs: 1, Files: 2_000, Rec: rec}, 1); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"create durable, 1 masters", "journal alone, 1 members", "bare hashicorp/raft, 1 members",
		"status linearizable, 1 masters", "status lease, 1 masters", "status stale, 1 masters",
	} {
		if row, ok := rec.Median(name); !ok || row.Ops == 0 {
			t.Errorf("%s: %+v, %v", name, row, ok)
		}
	}
}

// TestShape checks the average size and operation count of a journal entry, computed from two
// snapshots of the proposal counters.
func TestShape(t *testing.T) {
	got := proposed{entries: 14, bytes: 5000}.since(proposed{entries: 4, bytes: 1000}, 80)
	if got != (shape{operations: 8, bytes: 400}) || got.single() != (shape{operations: 1, bytes: 50}) {
		t.Errorf("shape %+v, of one operation %+v", got, got.single())
	}
}
