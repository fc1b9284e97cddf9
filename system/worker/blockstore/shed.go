package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
)

// DropReplicas drops over-replicated blocks, even pinned ones. Unlike Free, it never drops
// unpersisted data. It skips blocks that are busy or in passthrough; the master resends the command
// for them. Blocks that are being read are freed by their last reader.
func (s *Store) DropReplicas(id dfs.FileVersion, blocks []uint32) {
	s.mu.Lock()
	var idle []blockHandle
	lent := make([]bool, len(s.tiers))
	if f, ok := s.files.get(id); ok && f.persisted {
		for _, index := range blocks {
			switch b := f.blocks.get(index); {
			case b == nil || f.busy[index] != nil:
			case f.pairs[b.tier].passthroughGrants > 0:
				lent[b.tier] = true
			case s.dropBlock(f, b):
				idle = append(idle, blockHandle{f, b})
			}
		}
	}
	s.mu.Unlock()
	for _, x := range idle {
		s.reclaimBlock(x.file, x.block)
	}
	for tierIndex := range lent {
		if lent[tierIndex] {
			s.refreshPassthrough(tierIndex) // If passthrough has ended, the next command succeeds.
		}
	}
}
