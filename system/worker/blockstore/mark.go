package blockstore

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
)

// versions returns the given version of an inode, or all cached versions in ascending order if
// version is 0. The caller must hold mu.
func (s *Store) versions(inode dfs.InodeID, version uint32) (files []*file) {
	s.files.ascend(dfs.FileVersion{Inode: inode, Version: version}, func(f *file) bool {
		if f.id.Inode != inode || (version != 0 && f.id.Version != version) {
			return false
		}
		files = append(files, f)
		return true
	})
	return files
}

// Free drops all blocks of a file version, or of all versions if version is 0, including pinned and
// unpersisted blocks. It frees the space of unused blocks before it returns. Blocks that are being
// read are freed by their last reader, and uncommitted writes are not affected.
func (s *Store) Free(inode dfs.InodeID, version uint32) {
	s.mu.Lock()
	var idle []blockHandle
	for _, f := range s.versions(inode, version) {
		for _, index := range f.indexes() {
			b := f.blocks.get(index)
			if f.busy[index] == nil && s.dropBlock(f, b) {
				idle = append(idle, blockHandle{f, b})
			} else if w := f.busy[index]; w != nil && !b.dead {
				s.unlinkBlock(f, b) // The goroutine that is moving the block reclaims it.
			}
		}
	}
	s.mu.Unlock()
	for _, x := range idle {
		s.reclaimBlock(x.file, x.block)
	}
}

// SetPinned pins or unpins a cached file version, or all versions if version is 0. An error means
// that a header could not be written; the flag then lasts only until restart.
func (s *Store) SetPinned(ctx context.Context, inode dfs.InodeID, version uint32, pinned bool) error {
	return s.updateFlags(ctx, inode, version, func(f *file) { f.pinned = pinned })
}

// SetPersisted marks a file version as present in the under store, which makes its blocks
// evictable, and reports the blocks again. An error means that a header could not be written; the
// file is then unpersisted again after a restart, which is safe.
func (s *Store) SetPersisted(ctx context.Context, inode dfs.InodeID, version uint32) error {
	return s.updateFlags(ctx, inode, version, func(f *file) {
		if !f.persisted {
			f.persisted = true
			s.recordAllBlocks(f)
		}
	})
}

// updateFlags applies change to the matching files and then rewrites their headers. Headers are not
// synced: if a crash loses a flag, the master sees that in the block report and sends the command
// again.
func (s *Store) updateFlags(ctx context.Context, inode dfs.InodeID, version uint32, change func(*file)) error {
	s.mu.Lock()
	var pairs []*filePair
	for _, f := range s.versions(inode, version) {
		change(f)
		for _, b := range f.pairs {
			if b != nil && b.refs > 0 {
				s.retainPair(f, b) // released by rewriteHeader
				pairs = append(pairs, b)
			}
		}
	}
	s.mu.Unlock()
	var first error
	for _, b := range pairs {
		if err := s.rewriteHeader(ctx, b); err != nil && first == nil {
			first = err
		}
	}
	s.wakeEvictor.TrySend(struct{}{})
	return first
}

// rewriteHeader updates a pair's header, unless its tier is not writable, and undoes the caller's
// retainPair.
func (s *Store) rewriteHeader(ctx context.Context, pair *filePair) error {
	f := pair.file
	defer s.unretainPair(f, pair.tier)
	if s.tiers[pair.tier].Writable() != nil {
		return nil
	}
	b, err := s.acquirePair(ctx, f, pair.tier)
	if err != nil {
		return err
	}
	defer s.releasePair(b)
	return s.diskErrorOrNil(b.tier, s.writeHeader(ctx, b, false), "write header", s.pairPath(b.tier, f.id))
}

// retainPair prevents a pair from being removed until unretainPair, even if all its blocks are
// dropped. It also references the file, so that no second file with the same ID and a separate lock
// can recreate the pair while unretainPair removes it. The caller must hold mu.
func (s *Store) retainPair(f *file, b *filePair) {
	f.refs++
	b.refs++
}

// unretainPair undoes retainPair, and removes the pair if it has no blocks left.
func (s *Store) unretainPair(f *file, tierIndex int) {
	s.unrefPair(f, tierIndex, func() {})
	s.mu.Lock()
	s.releaseFile(f)
	s.mu.Unlock()
}
