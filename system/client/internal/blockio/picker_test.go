package blockio

import "testing"

// TestReplicasHaveDistinctAddresses checks that a worker which has changed its ID during a write
// gets no second replica.
func TestReplicasHaveDistinctAddresses(t *testing.T) {
	p := &replicaPicker{ranked: []*Worker{{ID: "old", Address: "a:1"}}}
	p.take()

	p.ranked = []*Worker{{ID: "new", Address: "a:1"}, {ID: "other", Address: "b:1"}}
	if w := p.take(); w.ID != "other" {
		t.Errorf("the second replica goes to %s", w.ID)
	}
}
