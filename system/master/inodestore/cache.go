package inodestore

import (
	"hash/maphash"
	"math"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/forebay/forebay/system/dfs"
)

// cache holds hot directory entries in front of a slower store, within a byte limit. It also caches
// negative lookups, as entries with a nil inode.
//
// The cache is sharded to reduce lock contention. Each shard evicts with CLOCK. New entries start
// without the reference bit, so a scan cannot evict the hot set.
//
// Each shard has a version, which keeps readers from caching stale results. On a miss, a reader
// notes the version before it reads the store, and may cache the result only if the version is
// unchanged. Apply writes the store, and then increments the version and overwrites anything that a
// reader has cached in between. So once Apply returns, the entries that it changed cannot be stale.
type cache struct {
	seed   maphash.Seed
	shards []cacheShard // the length is a power of two
}

// cacheShardCount is large enough that a write to the same shard rarely happens while a reader
// fetches a missed entry, which would prevent the reader from caching it.
const cacheShardCount = 256

type cacheKey struct {
	parent dfs.InodeID
	name   string
}

// newCache returns a cache of at most limit bytes. If limit <= 0 it returns nil, which is a valid,
// empty cache.
func newCache(limit int64) *cache {
	if limit <= 0 {
		return nil
	}
	c := &cache{seed: maphash.MakeSeed(), shards: make([]cacheShard, cacheShardCount)}
	for i := range c.shards {
		c.shards[i].limit = max(limit/cacheShardCount, 1)
	}
	return c
}

// locate returns a key's shard and hash. The shard is chosen by the top bits, which the index does
// not use for addressing.
func (c *cache) locate(key cacheKey) (*cacheShard, uint64) {
	h := maphash.String(c.seed, key.name) ^ uint64(key.parent)*0x9e3779b97f4a7c15
	h *= 0xbf58476d1ce4e5b9 // Mix the parent's low bits into the whole hash.
	h ^= h >> 29
	return &c.shards[h>>56&(cacheShardCount-1)], h
}

// get looks up an entry. On a miss it returns the version to pass to fill.
func (c *cache) get(parent dfs.InodeID, name string) (n *Inode, version uint64, hit bool) {
	if c == nil {
		return nil, 0, false
	}

	key := cacheKey{parent, name}
	s, hash := c.locate(key)

	s.mu.RLock()
	_, slot, hit := s.index.find(hash, s.slots, key)
	if !hit {
		version = s.version
		s.mu.RUnlock()
		s.misses.Add(1)
		return nil, version, false
	}

	e := &s.slots[slot]
	n = e.inode
	if atomic.LoadUint32(&e.used) == 0 {
		atomic.StoreUint32(&e.used, 1)
	}
	s.mu.RUnlock()

	s.hits.Add(1)
	return n, 0, true
}

// fill caches the result of a store lookup, which is nil for a missing entry. It does nothing if
// the shard has been written since get returned the given version. The cache retains name, so name
// must not be a substring of a large buffer.
func (c *cache) fill(version uint64, parent dfs.InodeID, name string, n *Inode) {
	if c == nil {
		return
	}
	key := cacheKey{parent, name}
	s, hash := c.locate(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.version == version {
		s.put(hash, key, n)
	}
}

// apply updates the cache after Apply has written n, or nil for a deletion, to the store. It adds
// only inodes that are not persisted, because those are in use. Listings of under stores load many
// more, most of which are not read soon.
func (c *cache) apply(parent dfs.InodeID, name string, n *Inode) {
	if c == nil {
		return
	}

	key := cacheKey{parent, name}
	s, hash := c.locate(key)

	s.mu.Lock()
	defer s.mu.Unlock()

	s.version++
	if n != nil && n.Persist != dfs.Persisted {
		s.put(hash, cacheKey{parent, cloneName(name)}, n)
	} else if _, _, cached := s.index.find(hash, s.slots, key); cached {
		s.put(hash, key, n)
	}
}

// invalidate drops an entry after a write. It is used in place of apply when the new inode has not
// been decoded.
func (c *cache) invalidate(parent dfs.InodeID, name string) {
	if c == nil {
		return
	}

	key := cacheKey{parent, name}
	s, hash := c.locate(key)

	s.mu.Lock()
	defer s.mu.Unlock()

	s.version++
	if bucketIndex, slot, ok := s.index.find(hash, s.slots, key); ok {
		s.drop(bucketIndex, slot)
	}
}

// clear drops all entries and rejects fills in progress. It keeps the hit and miss counters.
func (c *cache) clear() {
	if c == nil {
		return
	}

	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		s.version++
		s.index = slotIndex{}
		s.slots = nil
		s.free = nil
		s.hand = 0
		s.bytes = 0
		s.mu.Unlock()
	}
}

// stats adds the cache's statistics to st. The shards are not read atomically.
func (c *cache) stats(st *Stats) {
	if c == nil {
		return
	}

	for i := range c.shards {
		s := &c.shards[i]
		s.mu.RLock()
		st.CacheBytes += s.bytes
		s.mu.RUnlock()
		st.CacheHits += s.hits.Load()
		st.CacheMisses += s.misses.Load()
	}
}

// cacheEntry is one slot of a shard. The field used is the only one that is written under the read
// lock.
type cacheEntry struct {
	hash  uint64
	key   cacheKey
	inode *Inode // nil for a negative entry
	cost  int32  // in bytes; 0 if the slot is free
	used  uint32 // the CLOCK reference bit; accessed atomically under the read lock
}

// cacheShard is one shard of a cache. Entries keep their slot numbers, and free lists the unused
// slots. bytes is the total cost of the entries, and does not exceed limit while mu is released.
type cacheShard struct {
	mu      sync.RWMutex
	version uint64
	index   slotIndex
	slots   []cacheEntry
	free    []uint32
	hand    int
	bytes   int64
	limit   int64
	hits    atomic.Int64
	misses  atomic.Int64
	_       [64]byte // padding against false sharing
}

// put sets an entry and evicts until the shard is within its limit, which may evict the new entry.
// Overwriting an entry does not set its reference bit. s.mu must be held.
func (s *cacheShard) put(hash uint64, key cacheKey, n *Inode) {
	cost := entryCost(key, n)
	_, slot, ok := s.index.find(hash, s.slots, key)
	if !ok {
		slot = s.newSlot()
		s.slots[slot].hash, s.slots[slot].key = hash, key
		s.index.insert(hash, slot, s.slots)
	}

	e := &s.slots[slot]
	s.bytes += int64(cost - e.cost)
	e.inode, e.cost = n, cost

	for s.bytes > s.limit {
		s.evictOne()
	}
}

// newSlot returns a free slot, reusing one if possible. s.mu must be held.
func (s *cacheShard) newSlot() uint32 {
	if n := len(s.free); n > 0 {
		slot := s.free[n-1]
		s.free = s.free[:n-1]
		return slot
	}
	s.slots = append(s.slots, cacheEntry{})
	return uint32(len(s.slots) - 1)
}

// evictOne advances the CLOCK hand to the next unreferenced entry and evicts it, which takes at
// most two passes. The shard must not be empty, and s.mu must be held for writing.
func (s *cacheShard) evictOne() {
	for {
		s.hand++
		if s.hand >= len(s.slots) {
			s.hand = 0
		}

		e := &s.slots[s.hand]
		switch {
		case e.cost == 0:
		case e.used != 0:
			e.used = 0
		default:
			bucketIndex, slot, _ := s.index.find(e.hash, s.slots, e.key)
			s.drop(bucketIndex, slot)
			return
		}
	}
}

// drop removes the entry in slot, whose index bucket is bucketIndex. s.mu must be held.
func (s *cacheShard) drop(bucketIndex int, slot uint32) {
	s.index.remove(bucketIndex, s.slots)
	s.bytes -= int64(s.slots[slot].cost)
	s.slots[slot] = cacheEntry{}
	s.free = append(s.free, slot)
}

// slotOverhead is the size of a slot plus its share of the index, which is between 3/8 and 3/4
// full.
const slotOverhead = int(unsafe.Sizeof(cacheEntry{}) + 2*unsafe.Sizeof(bucket{}))

// entryCost returns the approximate memory that an entry retains, in bytes. It is always positive.
// Owner and group names are interned, so they are not counted.
func entryCost(key cacheKey, n *Inode) int32 {
	cost := slotOverhead + len(key.name)
	if n == nil {
		return int32(cost)
	}
	cost += int(unsafe.Sizeof(*n)) + len(n.Fingerprint)
	for name, value := range n.Xattr {
		cost += len(name) + len(value) + 64
	}
	return int32(min(cost, math.MaxInt32))
}

// slotIndex maps hashes to slots with an open-addressed table and linear probing. Each 8-byte
// bucket holds the upper half of the hash and a slot number. Compared with a Go map, a lookup
// touches one cache line instead of four, and the table takes less than half the memory.
//
// There are no tombstones: no bucket between a hash's home bucket and its entry is ever free.
type slotIndex struct {
	buckets []bucket // the length is a power of two; at most 3/4 are used
	used    int
}

type bucket struct {
	tag  uint32
	slot uint32 // the slot number + 1, or 0 if the bucket is free
}

const minBuckets = 16

// find returns key's bucket and slot.
func (x *slotIndex) find(hash uint64, slots []cacheEntry, key cacheKey) (bucketIndex int, slot uint32, ok bool) {
	if len(x.buckets) == 0 {
		return 0, 0, false
	}

	mask := len(x.buckets) - 1
	tag := uint32(hash >> 32)
	for i := int(hash) & mask; ; i = (i + 1) & mask {
		b := x.buckets[i]
		if b.slot == 0 {
			return 0, 0, false
		}
		if b.tag == tag && slots[b.slot-1].key == key {
			return i, b.slot - 1, true
		}
	}
}

// insert adds a slot that is not yet in the index.
func (x *slotIndex) insert(hash uint64, slot uint32, slots []cacheEntry) {
	if (x.used+1)*4 > len(x.buckets)*3 {
		x.grow(slots)
	}
	x.assign(hash, slot)
	x.used++
}

// assign stores slot in the first free bucket at or after its home bucket.
func (x *slotIndex) assign(hash uint64, slot uint32) {
	mask := len(x.buckets) - 1
	i := int(hash) & mask
	for x.buckets[i].slot != 0 {
		i = (i + 1) & mask
	}
	x.buckets[i] = bucket{tag: uint32(hash >> 32), slot: slot + 1}
}

// grow doubles the table. It takes the full hashes from slots.
func (x *slotIndex) grow(slots []cacheEntry) {
	old := x.buckets
	x.buckets = make([]bucket, max(2*len(old), minBuckets))
	for _, b := range old {
		if b.slot != 0 {
			x.assign(slots[b.slot-1].hash, b.slot-1)
		}
	}
}

// remove frees bucket i, and shifts back the entries that had probed past it.
func (x *slotIndex) remove(i int, slots []cacheEntry) {
	mask := len(x.buckets) - 1
	x.used--

	for j := (i + 1) & mask; x.buckets[j].slot != 0; j = (j + 1) & mask {
		home := int(slots[x.buckets[j].slot-1].hash) & mask
		if (j-home)&mask >= (j-i)&mask {
			// The entry's first probe bucket is at or before i, so the entry can move there.
			x.buckets[i] = x.buckets[j]
			i = j
		}
	}
	x.buckets[i] = bucket{}
}
