package eviction

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func anyKey(int) bool { return true }

// replay returns the hits of a trace in a cache for the given number of keys.
func replay(p Policy[int], trace []int, capacity int) (hits int) {
	const keyBytes = 4096
	ResistanceOf(p).SetCapacity(int64(capacity) * keyBytes)

	cached := map[int]bool{}
	for _, key := range trace {
		if cached[key] {
			p.Touch(key)
			ResistanceOf(p).Reread(key)
			hits++
			continue
		}

		if len(cached) == capacity {
			victim, _ := p.Evict(anyKey)
			delete(cached, victim)
		}

		p.Add(key, keyBytes)
		cached[key] = true
	}
	return hits
}

// TestSecondReadsWithinAnEpoch checks that keys which are read twice do not end the first epoch
// early, after which the second would hit as rarely as with LRU.
func TestSecondReadsWithinAnEpoch(t *testing.T) {
	const keys = 20_000
	for name, tt := range map[string]struct{ every, distance int }{
		"many concurrent loaders": {10, 200},
		"rare duplicates":         {200, 3000},
	} {
		rng := rand.New(rand.NewPCG(1, 2))
		order := rng.Perm(keys)
		var first []int
		for i, key := range order {
			first = append(first, key)
			if i >= tt.distance && i%tt.every == 0 {
				first = append(first, order[i-tt.distance])
			}
		}

		both := append(slices.Clone(first), rng.Perm(keys)...)
		ratio := float64(replay(NewEpoch[int](), both, keys/2)-replay(NewEpoch[int](), first, keys/2)) / keys
		t.Logf("%s: %.3f", name, ratio)
		if ratio < 0.48 {
			t.Errorf("%s: want a hit ratio near 0.5 in the second epoch", name)
		}
	}
}

// TestOverlappingEpochs replays shuffled epochs whose ends overlap, on a cache for half of the
// keys. The best possible hit ratio after the first epoch is 50%.
func TestOverlappingEpochs(t *testing.T) {
	const keys, epochs = 4000, 8
	for name, want := range map[string]float64{"epoch": 0.45, "w-tinylfu": 0.4} {
		for _, overlap := range []int{0, keys / 100} {
			rng := rand.New(rand.NewPCG(1, 2))
			var trace []int
			for epoch := range epochs {
				trace = append(trace, rng.Perm(keys)...)
				if epoch > 0 {
					edge := trace[epoch*keys-overlap : epoch*keys+overlap]
					rng.Shuffle(len(edge), func(i, j int) { edge[i], edge[j] = edge[j], edge[i] })
				}
			}

			ratio := float64(replay(NewOf[int](name), trace, keys/2)) / (keys * (epochs - 1))
			t.Logf("%s with an overlap of %d: %.3f", name, overlap, ratio)
			if ratio < want {
				t.Errorf("want a hit ratio of %.2f", want)
			}
		}
	}
}

// TestPlanned checks the order of evictions, and that keys without a plan keep a share of the cache
// while they are in use.
func TestPlanned(t *testing.T) {
	next := map[int]int64{1: 30, 2: 10, 3: 20, 4: 5}
	p := NewPlanned(NewOf[int]("lru"), func(key int) (int64, bool) { at, ok := next[key]; return at, ok })
	for _, key := range []int{1, 2, 3, 4, 8, 9} {
		p.Add(key, 1)
	}

	evicts := func(want int) {
		t.Helper()
		if got, _ := p.Evict(anyKey); got != want {
			t.Fatalf("evicted %d, want %d", got, want)
		}
	}

	evicts(8)
	for range 1000 {
		p.Touch(9)
	}

	evicts(1)
	next[4] = 40
	p.Reschedule(4, 1)
	evicts(4)

	for range 1000 {
		p.Touch(2)
	}

	next[2] = Finished
	p.Reschedule(2, 1)
	evicts(2)
	evicts(9)
	evicts(3)
}

// TestHotKeysCostNoTrainingHits compares shuffled epochs with and without the resistance to scans.
func TestHotKeysCostNoTrainingHits(t *testing.T) {
	const capacity = 2000
	for _, keys := range []int{2500, 4000, 20_000} {
		rng := rand.New(rand.NewPCG(1, 2))
		var trace []int
		for range 8 {
			trace = append(trace, rng.Perm(keys)...)
		}

		with := replay(NewEpoch[int](), trace, capacity)
		without := replay(struct{ Policy[int] }{NewEpoch[int]()}, trace, capacity)
		t.Logf("%d keys: %d hits with the resistance, and %d without", keys, with, without)
		if with < without*99/100 {
			t.Errorf("%d keys: the resistance costs more than 1%% of the hits", keys)
		}
	}
}

// TestHotKeysEnterFullCache checks that keys which arrive after a scan hit on their second read,
// and then survive the next scan.
func TestHotKeysEnterFullCache(t *testing.T) {
	span := func(first, n int) (keys []int) {
		for i := range n {
			keys = append(keys, first+i)
		}
		return keys
	}

	for _, capacity := range []int{200, 20_000} {
		hot := span(0, capacity/3)
		trace := slices.Concat(span(capacity, 3*capacity), hot, hot, span(4*capacity, 3*capacity), hot)
		if hits := replay(NewEpoch[int](), trace, capacity); hits != 2*len(hot) {
			t.Errorf("capacity %d: %d hits, want %d", capacity, hits, 2*len(hot))
		}
	}
}
