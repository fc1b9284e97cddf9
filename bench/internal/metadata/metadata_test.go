package metadata

import (
	"context"
	"errors"
	"testing"
)

// TestLoop checks that a nil loop can be closed, that loop.run returns commit errors, and that it
// proposes the right number of entries of the requested size.
func TestLoop(t *testing.T) {
	var none *loop
	none.close()

	broken := errors.New("no quorum")
	l := &loop{propose: func(context.Context, []byte) func(context.Context) error {
		return func(context.Context) error { return broken }
	}}

	// With 1 the error occurs after the last proposal, and with 100 between proposals.
	for _, operations := range []int{1, 100} {
		if _, err := l.run(t.Context(), shape{operations: 2, bytes: 10}, operations, 3); !errors.Is(err, broken) {
			t.Errorf("%d operations: %v", operations, err)
		}
	}

	entries, largest := 0, 0
	l.propose = func(_ context.Context, data []byte) func(context.Context) error {
		entries, largest = entries+1, max(largest, len(data))
		return func(context.Context) error { return nil }
	}
	if n, err := l.run(t.Context(), shape{operations: 8, bytes: 500}, 100, 3); err != nil || n != 96 ||
		entries != 12 || largest != 500 {
		t.Errorf("%d operations in %d entries of %d bytes: %v", n, entries, largest, err)
	}
}
