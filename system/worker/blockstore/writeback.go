package blockstore

import (
	"context"

	"github.com/forebay/forebay/system/host/disk"
)

// WriteBack has the disk take what was filled of a range within one block, and the machine's memory forget it (disk.WriteBacker). It is advice, and
// no use of the block. What the under store does not have is left alone: an error of the disk is told once, and must reach the sync that waits for it.
func (s *Store) WriteBack(ctx context.Context, ref *Ref, offset, length int64) {
	index, _ := ref.geometry().locate(offset)
	s.mu.Lock()
	f, found := s.files.get(ref.File)
	if !found || !f.persisted || f.busy[index] != nil || f.blocks.get(index) == nil {
		s.mu.Unlock()
		return
	}
	block := f.blocks.get(index)
	block.pins++
	s.mu.Unlock()
	defer s.unpin(f, block)
	b, err := s.use(ctx, f, block.tier)
	if err != nil {
		return
	}
	defer s.done(b)
	if data, ok := b.data.(disk.WriteBacker); ok {
		_ = data.WriteBack(offset, length) // what did not arrive fails its checksum, and is fetched again
	}
}
