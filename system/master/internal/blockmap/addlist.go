package blockmap

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// AddList is like Add for blocks of many files, as in a full block report. Nearly every insertion
// misses the CPU cache, so it groups the blocks by shard and prefetches each shard's entries before
// updating them.
func (m *Map) AddList(w dfs.WorkerID, blocks []dfs.BlockID) bool {
	n, ok := m.intern(w)
	if !ok {
		return false
	}

	added := int64(0)
	if len(blocks) < minSortedList {
		for _, b := range blocks {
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

	sorted, ends := byShard(blocks)
	from := int32(0)
	for i, end := range ends {
		if from < end {
			s := &m.shards[i]
			s.mu.Lock()
			added += s.addAll(sorted[from:end], n)
			s.mu.Unlock()
			from = end
		}
	}

	m.addCount(n, added)
	return true
}

// minSortedList is the shortest block list for which AddList gains from grouping the blocks by
// shard.
const minSortedList = 256

// byShard counting-sorts blocks by shard. ends[i] is the end of shard i's blocks in sorted.
func byShard(blocks []dfs.BlockID) (sorted []dfs.BlockID, ends [mapShards]int32) {
	for _, b := range blocks {
		ends[hashOf(b)>>(64-shardBits)]++
	}

	for i := 1; i < mapShards; i++ {
		ends[i] += ends[i-1]
	}

	sorted = make([]dfs.BlockID, len(blocks))
	// Fill backwards. Afterwards ends[i] is the start of shard i's blocks.
	for _, block := range slices.Backward(blocks) {
		at := &ends[hashOf(block)>>(64-shardBits)]
		*at--
		sorted[*at] = block
	}

	copy(ends[:], ends[1:])
	ends[mapShards-1] = int32(len(blocks))
	return sorted, ends
}

// addAll adds worker n to the blocks and returns how many were new. The first loop prefetches the
// entries: its loads are independent, so their cache misses overlap. The caller must hold s.mu.
func (s *shard) addAll(blocks []dfs.BlockID, n uint16) (added int64) {
	if len(s.held.entries) > 0 {
		for _, b := range blocks {
			s.prefetchSink += s.held.entries[s.held.home(hashOf(b))].holders[0]
		}
	}

	for _, b := range blocks {
		if s.add(b, n) {
			added++
		}
	}
	return added
}
