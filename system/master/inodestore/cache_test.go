package inodestore

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// INV-1: a fill whose reader missed before an Apply to the same entry is refused.
func TestCacheRefusesStaleFill(t *testing.T) {
	c := newCache(1 << 20)
	old, current := &Inode{Name: "a", Length: 1}, &Inode{Name: "a", Length: 2}
	_, version, hit := c.get(1, "a")
	if hit {
		t.Fatal("hit in an empty cache")
	}
	c.apply(1, "a", current)
	c.fill(version, 1, "a", old)
	if n, _, hit := c.get(1, "a"); hit {
		t.Fatalf("a fill from before the Apply was taken: %v", n)
	}
	_, version, _ = c.get(1, "b")
	c.clear()
	c.fill(version, 1, "b", old)
	if _, _, hit := c.get(1, "b"); hit {
		t.Fatal("a fill from before clear was taken")
	}
}

// INV-2, and that accounting returns to zero with the entries.
func TestCacheBound(t *testing.T) {
	const limit = cacheShardCount * 4000
	c := newCache(limit)
	rng := rand.New(rand.NewPCG(5, 6))
	for i := range 100_000 {
		name := fmt.Sprintf("n%d", rng.IntN(20_000))
		var n *Inode
		if rng.IntN(3) > 0 {
			n = &Inode{Name: name, Fingerprint: string(make([]byte, rng.IntN(300)))}
		}
		c.keep(dfs.InodeID(i%7), name, n)
		c.forget(dfs.InodeID(i%5), name) // most are not there
		if i%1000 == 0 {
			var st Stats
			if c.stats(&st); st.CacheBytes > limit {
				t.Fatalf("%d bytes, limit %d", st.CacheBytes, limit)
			}
		}
	}
	for i := range c.shards {
		s := &c.shards[i]
		for s.bytes > 0 {
			s.evictOne()
		}
		if s.index.used != 0 || len(s.free) != len(s.slots) || s.bytes != 0 {
			t.Fatalf("shard %d: %d entries, %d of %d free, %d bytes", i, s.index.used, len(s.free), len(s.slots), s.bytes)
		}
	}
}

// What is used often stays while ten times the cache's size passes through.
func TestCacheKeepsHot(t *testing.T) {
	c := newCache(cacheShardCount * 8000)
	hot := func(i int) string { return fmt.Sprintf("hot%d", i) }
	for i := range 1000 {
		c.keep(1, hot(i), &Inode{Name: hot(i)})
	}
	for i := range 50_000 {
		name := fmt.Sprintf("cold%d", i)
		c.keep(2, name, &Inode{Name: name})
		c.get(1, hot(i%1000))
		c.get(1, hot(i*7%1000))
	}
	kept := 0
	for i := range 1000 {
		if _, _, hit := c.get(1, hot(i)); hit {
			kept++
		}
	}
	if kept < 900 {
		t.Errorf("%d of 1000 hot entries were kept", kept)
	}
}

// BenchmarkCacheHit: a hot set that the processor's caches hold, and one that they do not.
func BenchmarkCacheHit(b *testing.B) {
	for _, entries := range []int{1 << 10, 1 << 18} {
		b.Run(fmt.Sprint(entries), func(b *testing.B) { benchmarkHit(b, entries) })
	}
}

func benchmarkHit(b *testing.B, entries int) {
	c := newCache(256 << 20)
	names := make([]string, entries)
	for i := range names {
		names[i] = fmt.Sprintf("part-%05d.parquet", i)
		c.keep(dfs.InodeID(i%16), names[i], &Inode{Name: names[i]})
	}
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		i := rand.IntN(len(names))
		for pb.Next() {
			i = (i + 7919) % len(names)
			if n, _, hit := c.get(dfs.InodeID(i%16), names[i]); !hit || n == nil {
				b.Fatal("miss")
			}
		}
	})
}

func TestCacheHitDoesNotAllocate(t *testing.T) {
	c := newCache(1 << 20)
	c.keep(1, "a", &Inode{Name: "a"})
	if n := testing.AllocsPerRun(1000, func() { c.get(1, "a") }); n > 0 {
		t.Errorf("%v allocations a hit", n)
	}
}

// TestSlotIndex holds the index against a map, through growth and removals that move entries back (INV-1 of slotIndex).
// Hashes are few and crowd together, so that entries probe past each other and wrap round the end.
func TestSlotIndex(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var x slotIndex
		var slots []cacheEntry
		present := map[cacheKey]uint32{}
		for step := range 3000 {
			key := cacheKey{parent: dfs.InodeID(rng.IntN(60)), name: "n"}
			hash := uint64(key.parent)%5<<32 | uint64(key.parent)%7 + 14
			place, slot, ok := x.find(hash, slots, key)
			want, there := present[key]
			if ok != there || ok && slot != want {
				t.Fatalf("seed %d, step %d: found %v %d, want %v %d", seed, step, ok, slot, there, want)
			}
			if ok {
				x.remove(place, slots)
				delete(present, key)
				continue
			}
			slots = append(slots, cacheEntry{hash: hash, key: key})
			present[key] = uint32(len(slots) - 1)
			x.insert(hash, uint32(len(slots)-1), slots)
			if x.used != len(present) || x.used*4 > len(x.buckets)*3 {
				t.Fatalf("seed %d, step %d: %d used of %d, %d present", seed, step, x.used, len(x.buckets), len(present))
			}
		}
		for key, want := range present {
			hash := slots[want].hash
			if _, slot, ok := x.find(hash, slots, key); !ok || slot != want {
				t.Errorf("seed %d: %v is lost", seed, key)
			}
		}
	}
}

// TestNoCache: a cache without room is nil, holds nothing, and is safe to use.
func TestNoCache(t *testing.T) {
	for _, limit := range []int64{0, -1} {
		c := newCache(limit)
		c.apply(1, "a", &Inode{Name: "a"})
		c.fill(0, 1, "a", &Inode{Name: "a"})
		c.clear()
		var st Stats
		if c.stats(&st); st != (Stats{}) {
			t.Errorf("limit %d: %+v", limit, st)
		}
		if _, _, hit := c.get(1, "a"); hit {
			t.Errorf("limit %d: it holds something", limit)
		}
	}
}

// TestCacheTooLargeEntry: an entry that is larger than a shard is not kept, and does not take the others' place for long.
func TestCacheTooLargeEntry(t *testing.T) {
	c := newCache(cacheShardCount * 1000)
	c.keep(1, "big", &Inode{Name: "big", Fingerprint: string(make([]byte, 5000))})
	if _, _, hit := c.get(1, "big"); hit {
		t.Error("kept beyond the limit")
	}
	var st Stats
	if c.stats(&st); st.CacheBytes != 0 {
		t.Errorf("%d bytes are accounted for nothing", st.CacheBytes)
	}
	c.keep(1, "small", &Inode{Name: "small"})
	if n, _, hit := c.get(1, "small"); !hit || n.Name != "small" {
		t.Error("a small one is not kept afterwards")
	}
}

// TestCacheCountsAbsence: a known absence is an answer, and ends with the entry that is applied.
func TestCacheCountsAbsence(t *testing.T) {
	c := newCache(1 << 20)
	_, version, _ := c.get(1, "a")
	c.fill(version, 1, "a", nil)
	if n, _, hit := c.get(1, "a"); !hit || n != nil {
		t.Errorf("absence: %v, hit %v", n, hit)
	}
	c.keep(1, "a", &Inode{Name: "a"})
	if n, _, hit := c.get(1, "a"); !hit || n == nil {
		t.Error("the absence outlived the entry")
	}
	c.apply(1, "a", nil)
	if n, _, hit := c.get(1, "a"); !hit || n != nil {
		t.Errorf("a deletion: %v, hit %v", n, hit)
	}
	var st Stats
	if c.stats(&st); st.CacheHits != 3 || st.CacheMisses != 1 {
		t.Errorf("%d hits, %d misses", st.CacheHits, st.CacheMisses)
	}
}

// TestCacheModel (INV-1, INV-2): readers miss, read the store and fill at any moments between an Apply's two steps. Once it has returned, a
// hit is what the store has, and the cache is never larger than its bound.
func TestCacheModel(t *testing.T) {
	type reader struct {
		name    string
		version uint64
		found   *Inode
		read    bool
	}
	const limit = cacheShardCount * 2000
	rng := rand.New(rand.NewPCG(8, 1))
	c, store := newCache(limit), map[string]*Inode{}
	var readers []reader
	halfway := map[string]bool{} // the store has it, the cache has not heard
	hits := 0
	for step := range 60_000 {
		name := strings.Repeat("n", 1+rng.IntN(60)) // few shards and many names would seldom meet
		switch k := rng.IntN(10); {
		case k < 2:
			store[name], halfway[name] = &Inode{Name: name, Length: int64(step)}, true
			if rng.IntN(3) == 0 {
				store[name] = nil
			}
		case k < 4:
			for name := range halfway {
				c.apply(1, name, store[name])
				delete(halfway, name)
			}
		case k < 7 && len(readers) < 30: // with more, nearly every fill would come too late
			n, version, hit := c.get(1, name)
			if !hit {
				readers = append(readers, reader{name: name, version: version})
			} else if hits++; n != store[name] && !halfway[name] {
				t.Fatalf("step %d: the cache has %+v, the store %+v", step, n, store[name])
			}
		case len(readers) > 0:
			i := rng.IntN(len(readers))
			if r := &readers[i]; !r.read {
				r.found, r.read = store[r.name], true
				continue
			}
			c.fill(readers[i].version, 1, readers[i].name, readers[i].found)
			readers = append(readers[:i], readers[i+1:]...)
		}
		if step%1000 == 999 { // a Replace
			c.clear()
		}
		if step%100 == 0 {
			var st Stats
			if c.stats(&st); st.CacheBytes > limit {
				t.Fatalf("step %d: %d bytes, the limit is %d", step, st.CacheBytes, limit)
			}
		}
	}
	if hits < 1000 {
		t.Errorf("%d hits: the test shows little", hits)
	}
}

// keep brings an entry in as a reader does, without counting a miss.
func (c *cache) keep(parent dfs.InodeID, name string, n *Inode) {
	s, _ := c.locate(cacheKey{parent, name})
	c.fill(s.version, parent, name, n)
}

// What is only written takes no room; what was read follows its writes.
func TestCacheIsWrittenAround(t *testing.T) {
	c, n := newCache(1<<20), &Inode{Name: "a"}
	c.apply(1, "a", n)
	if _, _, hit := c.get(1, "a"); hit {
		t.Error("an entry that nobody has read is cached")
	}
	c.keep(1, "a", nil)
	c.apply(1, "a", n)
	if got, _, _ := c.get(1, "a"); got != n {
		t.Errorf("a cached absence became %v", got)
	}
}
