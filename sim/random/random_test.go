package random

import (
	"fmt"
	"math"
	"testing"
)

// TestStreamsAreSeparate checks that draws from one stream do not move another.
func TestStreamsAreSeparate(t *testing.T) {
	s := &Streams{Seed: 1}
	alone := New(1, "a")
	for i := range 10 {
		s.Of("b").Uint64()
		if got, want := s.Of("a").Uint64(), alone.Uint64(); got != want {
			t.Fatalf("draw %d is %d, want %d", i, got, want)
		}
	}
}

// TestStreamsAreUncorrelated checks the first draws of streams with similar names and consecutive
// seeds, which decide what the scenarios of a sweep contain.
func TestStreamsAreUncorrelated(t *testing.T) {
	const seeds, names = 4000, 20
	var both [names][names]int
	for seed := range uint64(seeds) {
		s := &Streams{Seed: seed}
		var chosen []int
		for i := range names {
			if s.OneIn(fmt.Sprint("c", i), 2) {
				chosen = append(chosen, i)
			}
		}

		for _, i := range chosen {
			for _, j := range chosen {
				both[i][j]++
			}
		}
	}

	for i := range names {
		for j := range i {
			if share := float64(both[i][j]) / seeds; math.Abs(share-0.25) > 0.05 { // 7 standard deviations
				t.Errorf("%d and %d are both chosen by %.3f of the seeds, want 0.25", i, j, share)
			}
		}
	}
}

// TestPick checks that a new choice takes only its own share from the others, and that a repeated
// choice is more likely.
func TestPick(t *testing.T) {
	const seeds = 4000
	counts := map[string]int{}
	for seed := range uint64(seeds) {
		before := (&Streams{Seed: seed}).Pick("x", []string{"a", "b", "b"})
		after := (&Streams{Seed: seed}).Pick("x", []string{"new", "a", "b", "b"})
		if after != before && after != "new" {
			t.Fatalf("seed %d picks %s instead of %s", seed, after, before)
		}
		counts[after]++
	}

	for choice, want := range map[string]float64{"new": 0.25, "a": 0.25, "b": 0.5} {
		if share := float64(counts[choice]) / seeds; math.Abs(share-want) > 0.05 {
			t.Errorf("%s has a share of %.3f, want %v", choice, share, want)
		}
	}
}
