package placement

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

func testWorkers(capacities ...int64) []Worker {
	var workers []Worker
	for i, c := range capacities {
		workers = append(workers, Worker{
			ID: dfs.WorkerID(fmt.Sprintf("worker-%d", i)), Address: fmt.Sprintf("10.0.0.%d:1", i),
			Tiers: []Tier{{Name: "SSD", CapacityBytes: c}, {Name: "HDD", CapacityBytes: 1 << 50, Failed: true}},
		})
	}
	return workers
}

func testBlock(i int) dfs.BlockID {
	return dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(1000 + i/3), Version: 1}, Index: uint32(i % 3)}
}

// TestRingBalance checks that each worker's share of blocks is proportional to its capacity.
func TestRingBalance(t *testing.T) {
	const blocks = 60_000
	for _, capacities := range [][]int64{{1, 1, 1, 1, 1}, {100, 200, 300, 400}} {
		workers := testWorkers(capacities...)
		r := NewRing(workers)
		got := make(map[dfs.WorkerID]int)
		for i := range blocks {
			got[r.First(testBlock(i)).ID]++
		}

		total := int64(0)
		for _, c := range capacities {
			total += c
		}

		for i, w := range workers {
			want := float64(blocks) * float64(capacities[i]) / float64(total)
			if deviation := math.Abs(float64(got[w.ID])-want) / want; deviation > 0.05 {
				t.Errorf("capacities %v: %s has %d blocks, want about %.0f", capacities, w.ID, got[w.ID], want)
			}
		}
	}
}

// TestRingMovesLittle checks that removing a worker moves only that worker's blocks.
func TestRingMovesLittle(t *testing.T) {
	for _, capacities := range [][]int64{{1, 1, 1, 1, 1, 1}, {5, 9, 2, 7, 7, 3}} {
		workers := testWorkers(capacities...)
		before := NewRing(workers)
		after := NewRing(slices.Concat(workers[:2], workers[3:]))
		for i := range 20_000 {
			was, is := before.First(testBlock(i)).ID, after.First(testBlock(i)).ID
			if was != workers[2].ID && was != is {
				t.Fatalf("%v moved from %s to %s, though neither left", testBlock(i), was, is)
			}
		}
	}
}

// TestRingIgnoresListOrder checks that rankings do not depend on the order of the worker list.
func TestRingIgnoresListOrder(t *testing.T) {
	workers := testWorkers(3, 1, 4, 1, 5, 9, 2, 6)
	r := NewRing(workers)
	mixed := slices.Clone(workers)
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(mixed), func(i, j int) { mixed[i], mixed[j] = mixed[j], mixed[i] })

	m := NewRing(mixed)
	for i := range 2000 {
		b := testBlock(i)
		ranked, other := r.Rank(b, 9), m.Rank(b, 9)
		for k := range ranked {
			if ranked[k].ID != other[k].ID {
				t.Fatalf("%v: rank %d is %s or %s", b, k, ranked[k].ID, other[k].ID)
			}
		}

		n := i % 9
		if some := r.Rank(b, n); !slices.Equal(some, ranked[:min(n, len(ranked))]) {
			t.Fatalf("%v: the first %d are not the head of all", b, n)
		}

		ids := []dfs.WorkerID{workers[i%8].ID, "gone", workers[(i+3)%8].ID}
		only := slices.DeleteFunc(slices.Clone(ranked), func(w *Worker) bool { return !slices.Contains(ids, w.ID) })
		if got := r.RankOnly(b, ids); !slices.Equal(got, only) {
			t.Fatalf("%v: %v of %v are ranked %v", b, ids, only, got)
		}
		if r.First(b).ID != ranked[0].ID {
			t.Fatalf("%v: first is %s, rank begins with %s", b, r.First(b).ID, ranked[0].ID)
		}
	}
}

// TestRankCache checks that cached rankings equal recomputed ones.
func TestRankCache(t *testing.T) {
	r := NewRing(testWorkers(make([]int64, minWorkersToCache)...))
	for range 2 {
		for i := range 3 * rankCacheSlots / 2 {
			b := testBlock(i)
			n := 3 + i%2
			if got, want := r.Rank(b, n), r.computeRank(b, n); !slices.Equal(got, want) {
				t.Fatalf("%v: cached %v, recomputed %v", b, got, want)
			}
		}
	}
}

func BenchmarkRank3000(b *testing.B) {
	capacities := make([]int64, 3000)
	for i := range capacities {
		capacities[i] = 1 << 40
	}
	r := NewRing(testWorkers(capacities...))
	for i := 0; b.Loop(); i++ {
		r.First(testBlock(i))
	}
}

// TestPartialRankIsPrefix checks that, with equal weights, a short ranking is a prefix of the full
// one.
func TestPartialRankIsPrefix(t *testing.T) {
	r := NewRing(testWorkers(slices.Repeat([]int64{1 << 30}, 300)...))
	for i := range 500 {
		n := i % 5
		if !slices.Equal(r.Rank(testBlock(i), n), r.Rank(testBlock(i), 300)[:n]) {
			t.Fatalf("block %d: the first %d workers differ", i, n)
		}
	}
}

// TestRingGrows checks that adding a worker does not change the relative order of the others.
func TestRingGrows(t *testing.T) {
	for _, capacities := range [][]int64{{1, 1, 1, 1, 1}, {5, 9, 2, 7, 3}} {
		workers := testWorkers(capacities...)
		before, after := NewRing(workers[:4]), NewRing(workers)
		reserved := 0
		for i := range 5000 {
			b := testBlock(i)
			var others []dfs.WorkerID
			for _, w := range after.Rank(b, 9) {
				if w.ID != workers[4].ID {
					others = append(others, w.ID)
				}
			}

			if after.First(b).ID == workers[4].ID {
				reserved++
			}

			for k, w := range before.Rank(b, 9) {
				if w.ID != others[k] {
					t.Fatalf("%v: rank %d was %s and is %s, though it did not change", b, k, w.ID, others[k])
				}
			}
		}

		if reserved < 200 {
			t.Errorf("the new worker took %d of 5000 blocks", reserved)
		}
	}
}

// TestRingEdges checks empty rings, workers without capacity, and ties.
func TestRingEdges(t *testing.T) {
	if w := NewRing(nil).First(testBlock(1)); w != nil || len(NewRing(nil).Rank(testBlock(1), 3)) != 0 {
		t.Errorf("an empty ring gives %v", w)
	}

	for _, workers := range [][]Worker{testWorkers(7), testWorkers(0, 0, 0), testWorkers(0, 1<<50)} {
		r := NewRing(workers)
		for i := range 200 {
			if got := r.Rank(testBlock(i), len(workers)); len(got) != len(workers) ||
				r.First(testBlock(i)).ID != got[0].ID {
				t.Fatalf("%d workers: ranked %d", len(workers), len(got))
			}
		}
	}

	twin := Worker{ID: "twin", Tiers: []Tier{{CapacityBytes: 1}}}
	if got := NewRing([]Worker{twin, twin}).Rank(testBlock(1), 5); len(got) != 2 {
		t.Errorf("two of one name: ranked %d", len(got))
	}
}

// TestBlocksSpread checks that blocks that differ only in their index, version or inode are spread
// evenly over the workers.
func TestBlocksSpread(t *testing.T) {
	r := NewRing(testWorkers(1, 1, 1, 1))
	for name, block := range map[string]func(i int) dfs.BlockID{
		"index": func(i int) dfs.BlockID {
			return dfs.BlockID{File: dfs.FileVersion{Inode: 7, Version: 1}, Index: uint32(i)}
		},
		"version": func(i int) dfs.BlockID { return dfs.BlockID{File: dfs.FileVersion{Inode: 7, Version: uint64(i)}} },
		"inode": func(i int) dfs.BlockID {
			return dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(i), Version: 1}}
		},
	} {
		got, same := map[dfs.WorkerID]int{}, 0
		for i := range 8000 {
			got[r.First(block(i)).ID]++
			if r.First(block(i)).ID == r.First(block(i+1)).ID {
				same++
			}
		}

		for id, n := range got {
			if n < 1800 || n > 2200 {
				t.Errorf("%s: %s has %d of 8000 blocks", name, id, n)
			}
		}

		if same < 1800 || same > 2200 {
			t.Errorf("%s: %d of 8000 neighbours share a worker, want about 2000", name, same)
		}
	}
}

// TestReplacedWorker checks that Union drops an old worker if a new worker has the same address.
func TestReplacedWorker(t *testing.T) {
	at := func(id, address string) Worker { return Worker{ID: dfs.WorkerID(id), Address: address, Live: true} }
	old := NewRing([]Worker{at("A", "a:1"), at("B", "b:1")})
	now := NewRing([]Worker{at("A2", "a:1")})
	if all := now.Union(old); len(all.Workers()) != 2 || all.Workers()[0].ID != "A2" || all.Workers()[1].ID != "B" {
		t.Errorf("joined to %+v", all.Workers())
	}
}
