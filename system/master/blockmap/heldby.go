package blockmap

import "github.com/forebay/forebay/system/dfs"

// Parts is how many parts HeldBy has.
const Parts = mapShards

// HeldBy lists the blocks of one part of the map that any of the workers holds. A part is a thousandth of all blocks, so that somebody who
// looks for what a few workers have holds up no reports. What comes in meanwhile is in the answer or not.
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
