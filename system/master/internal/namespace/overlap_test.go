package namespace

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestOverlapsSorted compares the search with all pairs. Some names sort on either side of a slash.
func TestOverlapsSorted(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	names := []string{"a", "a.", "a0", "a-", "b"}
	randomPath := func() dfs.Path {
		p := dfs.Root
		for range min(rng.IntN(30), 1+rng.IntN(4)) {
			p = p.Join(names[rng.IntN(len(names))])
		}
		return p
	}

	for range 20_000 {
		p, sorted := randomPath(), []dfs.Path{randomPath(), randomPath(), randomPath(), randomPath()}
		slices.Sort(sorted)
		if got := overlapsSorted(p, sorted); got != overlap([]dfs.Path{p}, sorted) {
			t.Fatalf("%s and %s: got %t", p, sorted, got)
		}
	}
}
