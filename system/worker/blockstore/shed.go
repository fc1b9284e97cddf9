package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
)

// Shed drops blocks of which other workers have enough copies, pinned ones too. Unlike Free it never drops what the under store does not
// have, whoever says so. A block that is being written or moved stays, for the master to name again; one that is being read goes when its
// readers are done.
func (s *Store) Shed(id dfs.FileVersion, blocks []uint32) {
	s.mu.Lock()
	var idle []held
	if f, ok := s.files.Get(&file{id: id}); ok && f.persisted {
		for _, index := range blocks {
			if b := f.blocks[index]; b != nil && f.busy[index] == nil && s.drop(f, b) {
				idle = append(idle, held{f, b})
			}
		}
	}
	s.mu.Unlock()
	for _, x := range idle {
		s.cleanUp(x.file, x.block)
	}
}
