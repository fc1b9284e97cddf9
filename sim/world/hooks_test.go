package world

import (
	"slices"
	"testing"
)

// TestBuggifyPointsAreSeparate checks that enabling a buggify point does not change when another
// one fires.
func TestBuggifyPointsAreSeparate(t *testing.T) {
	firings := func(enabled ...string) (calls []int) {
		w := New(1)
		defer w.Close()

		w.EnableBuggify(enabled)
		n := w.NewNode("n", NodeConfig{})
		for i := range 200 {
			n.Take("other")
			if n.Take("point") {
				calls = append(calls, i)
			}
		}
		return calls
	}

	alone, together := firings("point"), firings("point", "other")
	if len(alone) == 0 || !slices.Equal(alone, together) {
		t.Errorf("the point fires in calls %v, and beside another in %v", alone, together)
	}
}
