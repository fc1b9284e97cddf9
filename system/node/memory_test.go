//go:build e2e

package node

import (
	"testing"
)

// TestGCPercent checks that the computed GOGC allows garbageBytes of garbage for a small heap, and
// approaches 100 for a large one.
func TestGCPercent(t *testing.T) {
	for live, want := range map[uint64]int{
		0: 3000, 1 << 20: 3000, 8 << 20: 1600, 32 << 20: 400, 64 << 20: 200, 100 << 20: 128, 128 << 20: 100,
		256 << 20: 50, 512 << 20: 75, 4 << 30: 97,
	} {
		if got := gcPercent(live, 0); got != want {
			t.Errorf("%d bytes live: %d%%, want %d%%", live, got, want)
		}
	}

	for stacks, want := range map[uint64]int{64 << 20: 100, 192 << 20: 50, 4 << 30: minGCPercent} {
		if got := gcPercent(64<<20, stacks); got != want {
			t.Errorf("%d bytes of stacks: %d%%, want %d%%", stacks, got, want)
		}
	}
}
