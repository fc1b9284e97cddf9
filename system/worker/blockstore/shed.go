package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
)

// Shed drops blocks of which other workers have enough copies, pinned ones too. Unlike Free it never drops what the under store does not
// have, whoever says so. A block that is being written or moved, or is lent (INV-8), stays, for the master to name again; one that is being read
// goes when its readers are done.
func (s *Store) Shed(id dfs.FileVersion, blocks []uint32) {
	s.mu.Lock()
	var idle []held
	lent := make([]bool, len(s.tiers))
	if f, ok := s.files.get(id); ok && f.persisted {
		for _, index := range blocks {
			switch b := f.blocks.get(index); {
			case b == nil || f.busy[index] != nil:
			case f.backings[b.tier].lent > 0:
				lent[b.tier] = true
			case s.drop(f, b):
				idle = append(idle, held{f, b})
			}
		}
	}
	s.mu.Unlock()
	for _, x := range idle {
		s.cleanUp(x.file, x.block)
	}
	for tierIndex := range lent {
		if lent[tierIndex] {
			s.recall(tierIndex) // the loan may be over, and then the next command finds it so
		}
	}
}
