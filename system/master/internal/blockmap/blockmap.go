// Package blockmap maps tracked blocks, those that are unpersisted or have replication bounds, to
// the workers that hold them. It is soft state, built from block reports and never journaled, so a
// new leader starts with an empty map. Worker IDs are interned as 16-bit numbers and stored inline,
// so that hundreds of millions of blocks need no pointers.
package blockmap

import (
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

// Map is the block map. It is safe for concurrent use.
//
// The workers that hold a block (its holders) are kept in the order in which they reported it. The
// first few are stored inline in the block's entry, and the rest in shard.extra. The per-worker
// counts are updated separately from the shards and may lag; they are only for display.
//
// A shard's lock and Map.mu are never held together, so Reset may invalidate a worker number after
// it was read from a shard. Such numbers are skipped.
type Map struct {
	shards [mapShards]shard

	mu      sync.RWMutex
	numbers map[dfs.WorkerID]uint16
	names   []dfs.WorkerID // by worker number; names[0] is unused
	counts  []int64        // blocks by worker number
}

// New returns an empty map.
func New() *Map {
	return &Map{numbers: map[dfs.WorkerID]uint16{}, names: []dfs.WorkerID{""}, counts: []int64{0}}
}

// shardOf returns a block's shard. The blocks of a file are spread over the shards to avoid
// contention.
func (m *Map) shardOf(b dfs.BlockID) *shard {
	return &m.shards[hashOf(b)>>(64-shardBits)]
}

// hashOf hashes a block ID with the finalizer of splitmix64. The top bits select the shard and the
// following bits the slot.
func hashOf(b dfs.BlockID) uint64 {
	x := uint64(b.File.Inode)*0x9e3779b97f4a7c15 + uint64(b.Index)*0xd6e8feb86659fd93 +
		b.File.Version*0xa0761d6478bd642f
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// intern returns a worker's number, assigning one if needed. It returns false once 65,535 workers
// have numbers. Numbers are not reused before Reset, because entries may still refer to them.
func (m *Map) intern(w dfs.WorkerID) (uint16, bool) {
	m.mu.RLock()
	n, ok := m.numbers[w]
	m.mu.RUnlock()

	if ok {
		return n, true
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	if n, ok := m.numbers[w]; ok {
		return n, true
	}
	if len(m.names) > 0xffff {
		return 0, false
	}

	n = uint16(len(m.names))
	m.names, m.counts = append(m.names, w), append(m.counts, 0)
	m.numbers[w] = n
	return n, true
}

// addCount adjusts a worker's block count. It ignores numbers invalidated by Reset.
func (m *Map) addCount(n uint16, delta int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if int(n) < len(m.counts) {
		m.counts[n] += delta
	}
}

// Add records that w holds the given blocks of f. It is idempotent, and returns false if no worker
// number is available. The caller must serialize the reports of each worker.
//
// An Add that races with Reset may leave blocks under a number that is later assigned to another
// worker. Readers then miss at that worker and try the next.
func (m *Map) Add(w dfs.WorkerID, f dfs.FileVersion, blocks []uint32) bool {
	n, ok := m.intern(w)
	if !ok {
		return false
	}

	added := int64(0)
	for _, index := range blocks {
		b := dfs.BlockID{File: f, Index: index}
		s := m.shardOf(b)
		s.mu.Lock()
		if s.add(b, n) {
			added++
		}
		s.mu.Unlock()
	}

	m.addCount(n, added)
	return true
}

// AddProvisional records a provisional location, which is reported by the client that wrote the
// block rather than by the worker. The worker may already have dropped the block or lost it in a
// restart, so the location expires (see ExpireProvisional) unless the worker reports the block too.
func (m *Map) AddProvisional(w dfs.WorkerID, b dfs.BlockID) {
	n, ok := m.intern(w)
	if !ok {
		return
	}

	s := m.shardOf(b)
	s.mu.Lock()
	_, again := s.provisional[location{b, n}]
	added := !again && !slices.Contains(s.recentlyDropped[:], location{b, n}) && s.add(b, n)
	if added {
		if s.provisional == nil {
			s.provisional = map[location]bool{}
		}
		s.provisional[location{b, n}] = false
	}
	s.mu.Unlock()

	if added {
		m.addCount(n, 1)
	}
}

// ExpireProvisional removes the provisional locations that already existed at its previous call and
// that their workers have still not confirmed. Otherwise re-replication would count them as
// replicas forever. A later block report from the worker restores such a location.
//
// It skips the locations of the silent workers, which have sent no report that could confirm them.
func (m *Map) ExpireProvisional(silent []dfs.WorkerID) {
	spared := m.setOf(silent)
	for i := range m.shards {
		var from []uint16
		s := &m.shards[i]

		s.mu.Lock()
		for c, seen := range s.provisional {
			if spared.has(c.worker) {
				continue
			}
			if !seen {
				s.provisional[c] = true
				continue
			}

			delete(s.provisional, c)
			if s.remove(c.block, c.worker) {
				from = append(from, c.worker)
			}
		}

		if len(s.provisional) == 0 {
			s.provisional = nil // Release the memory.
		}
		s.mu.Unlock()

		for _, n := range from {
			m.addCount(n, -1)
		}
	}
}

// Remove records that w no longer holds the blocks.
func (m *Map) Remove(w dfs.WorkerID, f dfs.FileVersion, blocks []uint32) {
	m.mu.RLock()
	n, ok := m.numbers[w] // Do not intern an unknown worker.
	m.mu.RUnlock()

	if !ok {
		return
	}

	removed := int64(0)
	for _, index := range blocks {
		b := dfs.BlockID{File: f, Index: index}
		s := m.shardOf(b)
		s.mu.Lock()
		if s.remove(b, n) {
			removed++
		} else {
			s.recentlyDropped[s.nextDropped%len(s.recentlyDropped)] = location{b, n}
			s.nextDropped++
		}
		s.mu.Unlock()
	}
	m.addCount(n, -removed)
}

// RemoveWorker removes all locations of the given workers. It scans every shard in which they have
// a block, which is slow, so pass all lost workers in one call. The caller must first stop
// accepting their block reports, because a concurrent Add may leave blocks behind.
func (m *Map) RemoveWorker(ids ...dfs.WorkerID) {
	gone := m.setOf(ids)
	if gone == nil {
		return
	}

	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		s.removeAll(gone)
		s.mu.Unlock()
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	for _, w := range ids {
		m.counts[m.numbers[w]] = 0
	}
}

// setOf returns the numbers of the known workers among ids.
func (m *Map) setOf(ids []dfs.WorkerID) (set workerSet) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, w := range ids {
		if n, ok := m.numbers[w]; ok {
			set.add(n)
		}
	}
	return set
}

// Locate returns the workers that hold a block, in the order in which they reported it, or nil. The
// result is a hint: a worker may since have been lost or have evicted the block.
func (m *Map) Locate(b dfs.BlockID) []dfs.WorkerID {
	s := m.shardOf(b)
	s.mu.RLock()
	numbers := make([]uint16, 0, inlineHolders)
	if at := s.held.find(b); at >= 0 {
		for _, n := range s.held.entries[at].holders {
			if n != 0 {
				numbers = append(numbers, n)
			}
		}
		numbers = append(numbers, s.extra[b]...)
	}
	s.mu.RUnlock()

	if len(numbers) == 0 {
		return nil
	}

	m.mu.RLock()
	defer m.mu.RUnlock()

	out := make([]dfs.WorkerID, 0, len(numbers))
	for _, n := range numbers {
		if int(n) < len(m.names) { // Skip numbers invalidated by Reset.
			out = append(out, m.names[n])
		}
	}
	return out
}

// Holders returns the workers that hold any block of f with an index below the given count, without
// duplicates.
func (m *Map) Holders(f dfs.FileVersion, blocks uint32) []dfs.WorkerID {
	var out []dfs.WorkerID
	for i := range blocks {
		for _, w := range m.Locate(dfs.BlockID{File: f, Index: i}) {
			if !slices.Contains(out, w) {
				out = append(out, w)
			}
		}
	}
	return out
}

// Blocks returns the number of blocks that w holds.
func (m *Map) Blocks(w dfs.WorkerID) int64 {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.counts[m.numbers[w]]
}

// Len returns the number of distinct blocks. It is approximate during concurrent updates.
func (m *Map) Len() int64 {
	total := int64(0)
	for i := range m.shards {
		m.shards[i].mu.RLock()
		total += int64(m.shards[i].held.used)
		m.shards[i].mu.RUnlock()
	}
	return total
}

// Reset removes all locations and worker numbers, for a new leader term. A report in progress may
// still add locations afterwards; they are dropped when that worker registers again.
func (m *Map) Reset() {
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		s.recentlyDropped = [len(s.recentlyDropped)]location{}
		s.held, s.extra = table{}, nil // Release the memory.
		s.provisional, s.known = nil, nil
		s.tracking, s.changed = false, nil
		s.mu.Unlock()
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	clear(m.numbers)
	m.names = []dfs.WorkerID{""}
	m.counts = []int64{0}
}
