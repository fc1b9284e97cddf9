package scenario

import (
	"testing"
	"time"
)

// TestZeroCopyMessages checks that passing large responses by reference, instead of copying them,
// does not change the history.
func TestHandedOver(t *testing.T) {
	var histories []string
	for _, copies := range []bool{false, true} {
		s, err := Load("training-epoch")
		if err != nil {
			t.Fatal(err)
		}
		s.Workers, s.Clients, s.Rate, s.Duration = 3, 20, 2, 6*time.Second
		r, err := Run(t.Context(), s, Options{Seed: 3, copies: copies})
		if err != nil || r.ViolationCount > 0 {
			t.Fatalf("%v, %v", err, r.Violations)
		}
		histories = append(histories, r.History)
	}
	if histories[0] != histories[1] {
		t.Errorf("histories %v", histories)
	}
}
