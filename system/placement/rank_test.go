package placement

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestRankIsASort compares Rank, First and RankOnly with a full sort of the workers.
func TestRankIsASort(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 3))
		capacities := make([]int64, 1+r.IntN(40))
		for i := range capacities {
			capacities[i] = []int64{0, 1, 100, 100, 1 << 40}[r.IntN(5)]
		}

		live := NewRing(testWorkers(capacities...))
		for i := range 20 {
			b := testBlock(i)
			all := make([]int, len(live.workers))
			for at := range all {
				all[at] = at
			}

			slices.SortFunc(all, func(x, y int) int {
				return cmp.Or(cmp.Compare(live.score(y, b, blockSeed(b)), live.score(x, b, blockSeed(b))),
					cmp.Compare(live.workers[x].ID, live.workers[y].ID))
			})

			for n := range len(all) + 2 {
				got := live.Rank(b, n)
				if len(got) != min(n, len(all)) {
					t.Fatalf("seed %d: %d workers of %d, %d were asked for", seed, len(got), len(all), n)
				}
				for slot, w := range got {
					if w != &live.workers[all[slot]] {
						t.Fatalf("seed %d, %v: place %d of %d has %s, sorting says %s",
							seed, b, slot, n, w.ID, live.workers[all[slot]].ID)
					}
				}
			}

			if live.First(b) != &live.workers[all[0]] {
				t.Fatalf("seed %d, %v: first is %s", seed, b, live.First(b).ID)
			}

			ids, want := []dfs.WorkerID{"stranger"}, []dfs.WorkerID{}
			for _, at := range all {
				if r.IntN(2) == 0 {
					want = append(want, live.workers[at].ID)
				}
			}

			ids = append(ids, want...)
			r.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })

			got := []dfs.WorkerID{}
			for _, w := range live.RankOnly(b, ids) {
				got = append(got, w.ID)
			}

			if !slices.Equal(got, want) {
				t.Fatalf("seed %d, %v: of %v the order is %v, want %v", seed, b, ids, got, want)
			}
		}
	}
}
