package blockmap

import "github.com/forebay/forebay/system/dfs"

// Parts is the number of parts into which HeldBy divides the map.
const Parts = mapShards

// HeldBy returns the blocks in one part of the map that any of the given workers holds. Scanning
// part by part avoids blocking reports for long. Concurrent changes may or may not be included.
func (m *Map) HeldBy(part int, ids []dfs.WorkerID) (blocks []dfs.BlockID) {
	s, set := &m.shards[part], m.setOf(ids)
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i := range s.held.entries {
		if e := &s.held.entries[i]; s.holder(e, set) != 0 {
			blocks = append(blocks, e.block())
		}
	}
	return blocks
}
