package inodestore

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestCacheRefusesStaleFill checks that a reader cannot cache the result of a store lookup if the
// entry was written, or the cache cleared, after the reader's cache miss.
func TestCacheRefusesStaleFill(t *testing.T) {
	c := newCache(1 << 20)
	old, current := &Inode{Name: "a", Length: 1}, &Inode{Name: "a", Length: 2, Persist: dfs.Persisted}
	_, version, hit := c.get(1, "a")
	if hit {
		t.Fatal("hit in an empty cache")
	}

	c.apply(1, "a", current)
	c.fill(version, 1, "a", old)
	if n, _, hit := c.get(1, "a"); hit {
		t.Fatalf("a fill from before the Apply was cached: %v", n)
	}

	_, version, _ = c.get(1, "b")
	c.clear()
	c.fill(version, 1, "b", old)
	if _, _, hit := c.get(1, "b"); hit {
		t.Fatal("a fill from before clear was cached")
	}
}

// TestCacheBound checks that the cache stays within its limit, and that its accounting returns to
// zero when it is emptied.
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

		c.insert(dfs.InodeID(i%7), name, n)
		c.invalidate(dfs.InodeID(i%5), name) // This key is usually not in the cache.

		if i%1000 == 0 {
			var st Stats
			c.stats(&st)
			if st.CacheBytes > limit {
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
			t.Fatalf("shard %d: %d entries, %d of %d free, %d bytes",
				i, s.index.used, len(s.free), len(s.slots), s.bytes)
		}
	}
}

// TestCacheKeepsHot checks that hot entries survive a scan of several times the cache's size.
func TestCacheKeepsHot(t *testing.T) {
	c := newCache(cacheShardCount * 8000)
	hot := func(i int) string { return fmt.Sprintf("hot%d", i) }
	for i := range 1000 {
		c.insert(1, hot(i), &Inode{Name: hot(i)})
	}

	for i := range 50_000 {
		name := fmt.Sprintf("cold%d", i)
		c.insert(2, name, &Inode{Name: name})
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

// BenchmarkCacheHit measures hits with a working set that fits the CPU caches, and with one that
// does not.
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
		c.insert(dfs.InodeID(i%16), names[i], &Inode{Name: names[i]})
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
	c.insert(1, "a", &Inode{Name: "a"})
	if n := testing.AllocsPerRun(1000, func() { c.get(1, "a") }); n > 0 {
		t.Errorf("%v allocations a hit", n)
	}
}

// TestSlotIndex checks slotIndex against a map through growth and removals, with hashes that
// collide and wrap around the table.
func TestSlotIndex(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var x slotIndex
		var slots []cacheEntry
		present := map[cacheKey]uint32{}
		for step := range 3000 {
			key := cacheKey{parent: dfs.InodeID(rng.IntN(60)), name: "n"}
			hash := uint64(key.parent)%5<<32 | uint64(key.parent)%7 + 14
			bucketIndex, slot, ok := x.find(hash, slots, key)
			want, there := present[key]
			if ok != there || (ok && slot != want) {
				t.Fatalf("seed %d, step %d: found %v %d, want %v %d", seed, step, ok, slot, there, want)
			}

			if ok {
				x.remove(bucketIndex, slots)
				delete(present, key)
				continue
			}

			slots = append(slots, cacheEntry{hash: hash, key: key})
			present[key] = uint32(len(slots) - 1)
			x.insert(hash, uint32(len(slots)-1), slots)
			if x.used != len(present) || x.used*4 > len(x.buckets)*3 {
				t.Fatalf("seed %d, step %d: %d used of %d, %d present",
					seed, step, x.used, len(x.buckets), len(present))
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

// TestNoCache checks that a nil cache is safe to use and holds nothing.
func TestNoCache(t *testing.T) {
	for _, limit := range []int64{0, -1} {
		c := newCache(limit)
		c.apply(1, "a", &Inode{Name: "a"})
		c.fill(0, 1, "a", &Inode{Name: "a"})
		c.clear()
		var st Stats
		c.stats(&st)
		if st != (Stats{}) {
			t.Errorf("limit %d: %+v", limit, st)
		}
		if _, _, hit := c.get(1, "a"); hit {
			t.Errorf("limit %d: it holds something", limit)
		}
	}
}

// TestCacheTooLargeEntry checks that an entry larger than a shard is not cached and does not block
// later ones.
func TestCacheTooLargeEntry(t *testing.T) {
	c := newCache(cacheShardCount * 1000)
	c.insert(1, "big", &Inode{Name: "big", Fingerprint: string(make([]byte, 5000))})
	if _, _, hit := c.get(1, "big"); hit {
		t.Error("kept beyond the limit")
	}

	var st Stats
	c.stats(&st)
	if st.CacheBytes != 0 {
		t.Errorf("an empty cache accounts for %d bytes", st.CacheBytes)
	}

	c.insert(1, "small", &Inode{Name: "small"})
	if n, _, hit := c.get(1, "small"); !hit || n.Name != "small" {
		t.Error("a small one is not kept afterwards")
	}
}

// TestCacheNegativeEntries checks that negative entries count as hits and are replaced by later
// writes.
func TestCacheNegativeEntries(t *testing.T) {
	c := newCache(1 << 20)
	_, version, _ := c.get(1, "a")
	c.fill(version, 1, "a", nil)
	if n, _, hit := c.get(1, "a"); !hit || n != nil {
		t.Errorf("absence: %v, hit %v", n, hit)
	}

	c.insert(1, "a", &Inode{Name: "a"})
	if n, _, hit := c.get(1, "a"); !hit || n == nil {
		t.Error("the absence outlived the entry")
	}

	c.apply(1, "a", nil)
	if n, _, hit := c.get(1, "a"); !hit || n != nil {
		t.Errorf("a deletion: %v, hit %v", n, hit)
	}

	var st Stats
	c.stats(&st)
	if st.CacheHits != 3 || st.CacheMisses != 1 {
		t.Errorf("%d hits, %d misses", st.CacheHits, st.CacheMisses)
	}
}

// TestCacheModel interleaves readers, which miss and then fill the cache, with a writer, which
// updates the store and then the cache. It checks that cache hits match the store once both updates
// are done, and that the cache stays within its limit.
func TestCacheModel(t *testing.T) {
	type reader struct {
		name    string
		version uint64
		found   *Inode
		read    bool
	}

	const limit = cacheShardCount * 2000
	rng := rand.New(rand.NewPCG(8, 1))
	c := newCache(limit)
	store := map[string]*Inode{}
	var readers []reader
	halfway := map[string]bool{} // written to the store but not yet applied to the cache
	hits := 0
	for step := range 60_000 {
		name := strings.Repeat("n", 1+rng.IntN(60)) // Use few names, so that operations collide.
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
		case k < 7 && len(readers) < 30:
			// The number of pending readers is limited, or nearly every attempt to cache a result
			// would be rejected as stale.
			n, version, hit := c.get(1, name)
			if !hit {
				readers = append(readers, reader{name: name, version: version})
			} else {
				hits++
				if n != store[name] && !halfway[name] {
					t.Fatalf("step %d: the cache has %+v, the store %+v", step, n, store[name])
				}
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

		if step%1000 == 999 { // Store.Replace clears the cache like this.
			c.clear()
		}

		if step%100 == 0 {
			var st Stats
			c.stats(&st)
			if st.CacheBytes > limit {
				t.Fatalf("step %d: %d bytes, the limit is %d", step, st.CacheBytes, limit)
			}
		}
	}

	if hits < 1000 {
		t.Errorf("only %d hits: too few to test anything", hits)
	}
}

// insert fills an entry as a reader would, without counting a miss.
func (c *cache) insert(parent dfs.InodeID, name string, n *Inode) {
	s, _ := c.locate(cacheKey{parent, name})
	c.fill(s.version, parent, name, n)
}

// TestCacheWriteAround checks that a write updates a cached entry and adds one only if it
// is not persisted.
func TestCacheWriteAround(t *testing.T) {
	c := newCache(1 << 20)
	written := &Inode{Name: "b", Persist: dfs.NotPersisted}
	c.apply(1, "b", written)
	if got, _, _ := c.get(1, "b"); got != written {
		t.Errorf("a file that is not persisted is cached as %v", got)
	}

	n := &Inode{Name: "a", Persist: dfs.Persisted}
	c.apply(1, "a", n)
	if _, _, hit := c.get(1, "a"); hit {
		t.Error("an entry that was never read is cached")
	}

	c.insert(1, "a", nil)
	c.apply(1, "a", n)
	if got, _, _ := c.get(1, "a"); got != n {
		t.Errorf("a cached absence became %v", got)
	}
}

// check returns an error if a free bucket separates an entry from its home bucket, or if the count
// is wrong.
func (x *slotIndex) check(slots []cacheEntry) error {
	used, mask := 0, len(x.buckets)-1
	for i, b := range x.buckets {
		if b.slot == 0 {
			continue
		}
		used++
		for j := int(slots[b.slot-1].hash) & mask; j != i; j = (j + 1) & mask {
			if x.buckets[j].slot == 0 {
				return fmt.Errorf("slot %d in bucket %d is cut off from its home by bucket %d", b.slot-1, i, j)
			}
		}
	}

	if used != x.used || used*4 > len(x.buckets)*3 {
		return fmt.Errorf("%d buckets of %d are used, counted are %d", used, len(x.buckets), x.used)
	}
	return nil
}

// TestIndexAgainstMap checks that keys stay findable through random insertions and removals. It
// uses hashes that collide in their low bits (the bucket) or their high bits (the tag), and hashes
// whose probes wrap around the table.
func TestIndexAgainstMap(t *testing.T) {
	hashes := map[string]func(r *rand.Rand) uint64{
		"spread":         func(r *rand.Rand) uint64 { return r.Uint64() },
		"one home":       func(r *rand.Rand) uint64 { return r.Uint64()<<32 | 5 },
		"one tag":        func(r *rand.Rand) uint64 { return 7<<32 | uint64(r.Uint32()) },
		"over the end":   func(r *rand.Rand) uint64 { return r.Uint64()<<32 | (1<<32 - 1 - uint64(r.IntN(3))) },
		"all the same":   func(*rand.Rand) uint64 { return 42 },
		"few neighbours": func(r *rand.Rand) uint64 { return r.Uint64()<<32 | uint64(r.IntN(8)) },
	}

	for name, hash := range hashes {
		r := rand.New(rand.NewPCG(1, 9))
		var x slotIndex
		var slots []cacheEntry
		there := map[uint32]bool{}
		for step := range 3000 {
			if slot := uint32(r.IntN(len(slots) + 1)); r.IntN(5) < 3 || !there[slot] {
				slots = append(slots, cacheEntry{hash: hash(r), key: cacheKey{dfs.InodeID(step), fmt.Sprint(step)}})
				slot = uint32(len(slots) - 1)
				if _, _, ok := x.find(slots[slot].hash, slots, slots[slot].key); ok {
					t.Fatalf("%s: a key is found before it was inserted", name)
				}
				x.insert(slots[slot].hash, slot, slots)
				there[slot] = true
			} else {
				bucketIndex, found, ok := x.find(slots[slot].hash, slots, slots[slot].key)
				if !ok || found != slot {
					t.Fatalf("%s, step %d: slot %d is found as %d: %t", name, step, slot, found, ok)
				}
				x.remove(bucketIndex, slots)
				delete(there, slot)
			}

			if step%50 == 0 {
				if err := x.check(slots); err != nil {
					t.Fatalf("%s, step %d: %v", name, step, err)
				}
			}

			if len(there) > 400 { // Start over, to exercise small tables too.
				x = slotIndex{}
				slots = nil
				there = map[uint32]bool{}
			}
		}

		for slot := range uint32(len(slots)) {
			if _, found, ok := x.find(slots[slot].hash, slots, slots[slot].key); ok != there[slot] ||
				(ok && found != slot) {
				t.Errorf("%s: slot %d is found %t, and is there %t", name, slot, ok, there[slot])
			}
		}
	}
}
