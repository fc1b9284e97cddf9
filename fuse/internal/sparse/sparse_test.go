package sparse

import (
	"math/rand/v2"
	"testing"
)

// TestGaps compares random changes with a model that has one entry for each byte.
func TestGaps(t *testing.T) {
	const stored, hole, remote = 0, 1, 2
	rng := rand.New(rand.NewPCG(1, 2))
	var gaps Gaps
	var model [64]int
	for range 5000 {
		start := rng.Int64N(64)
		end := rng.Int64N(65)
		kind := rng.IntN(3)
		if kind == stored {
			gaps = gaps.Without(start, end)
		} else {
			gaps = gaps.With(Gap{start, end, kind == remote})
		}

		for i := start; i < end; i++ {
			model[i] = kind
		}

		var got [64]int
		for i, g := range gaps {
			if g.Length() <= 0 ||
				(i > 0 && (gaps[i-1].End > g.Start || (gaps[i-1].End == g.Start && gaps[i-1].Remote == g.Remote))) {
				t.Fatalf("the gaps are empty, unordered or not joined: %v", gaps)
			}
		}

		for i := range got {
			if at := gaps.Within(int64(i), int64(i)+1); at.HasRemote() {
				got[i] = remote
			} else if at.Bytes() == 1 {
				got[i] = hole
			}
		}

		if got != model {
			t.Fatalf("the gaps %v differ from %v", gaps, model)
		}
	}
}
