package blockstore

import (
	"context"

	"github.com/forebay/forebay/system/host/disk"
)

// WriteBack flushes a range within one block to disk and drops it from the page cache (see
// disk.WriteBacker). It is advisory and does not count as an access. It skips unpersisted files,
// because the kernel reports a write error only once and Commit's sync must receive it.
func (s *Store) WriteBack(ctx context.Context, ref *Ref, offset, length int64) {
	index, _ := ref.geometry().locate(offset)
	s.mu.Lock()
	f, found := s.files.get(ref.File)
	if !found || !f.persisted || f.busy[index] != nil || f.blocks.get(index) == nil {
		s.mu.Unlock()
		return
	}
	block := f.blocks.get(index)
	block.refs++
	s.mu.Unlock()
	defer s.releaseBlock(f, block)
	b, err := s.acquirePair(ctx, f, block.tier)
	if err != nil {
		return
	}
	defer s.releasePair(b)
	if data, ok := b.data.(disk.WriteBacker); ok {
		_ = data.WriteBack(offset, length) // Lost data fails verification and is fetched again.
	}
}
