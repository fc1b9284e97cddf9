package blockmap

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// maxShardChanges limits the files that a shard lists as changed, to a million in the whole map.
const maxShardChanges = 1024

// TrackChanges makes the map list the files whose locations change, until Reset.
func (m *Map) TrackChanges() {
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		s.tracking = true
		s.mu.Unlock()
	}
}

// TakeChanges returns the files whose locations have changed since the previous call, in ascending
// order. If there were too many to list, complete is false.
func (m *Map) TakeChanges() (files []dfs.InodeID, complete bool) {
	complete = true
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		files, complete = append(files, s.changed...), complete && len(s.changed) < maxShardChanges
		s.changed = nil
		s.mu.Unlock()
	}
	slices.Sort(files)
	return slices.Compact(files), complete
}

// noteChange lists the file of b as changed. The caller must hold s.mu.
func (s *shard) noteChange(b dfs.BlockID) {
	if s.tracking && len(s.changed) < maxShardChanges {
		s.changed = append(s.changed, b.File.Inode)
	}
}
