package blockstore

import "github.com/forebay/forebay/system/dfs"

// ReportFilter selects the persisted, unpinned files that the master wants to hear about. It must
// not block. A nil filter selects all.
type ReportFilter func(dfs.InodeID) bool

// Omits reports whether f is an ordinary cached file, which block reports leave out.
func (matches ReportFilter) Omits(f CachedFile) bool {
	return matches != nil && !f.Unpersisted && !f.Pinned && !matches(f.File.Inode)
}

// omitsChange reports whether a change to a block is left out of the next report. One that
// supersedes a recorded change is not. The caller must hold mu.
func (ix *memIndex) omitsChange(key dfs.BlockID) bool {
	_, recorded := ix.changes.blocks[key]
	return !recorded && ix.config.ReportFilter.Omits(ix.describe(key.File))
}

// Report adds the complete blocks of all versions of a file to the changes, whatever the filter.
func (s *Store) Report(inode dfs.InodeID) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	for _, f := range s.index.versions(inode, 0) {
		s.index.recordAllBlocks(f)
	}
	for _, p := range s.index.packedVersions(inode, 0) {
		if !p.extra() {
			s.index.forceChange(p.id(), true)
		}
	}
}

// CachedBlocks returns the complete blocks and the flags of a file version. It does not count as an
// access.
func (s *Store) CachedBlocks(id dfs.FileVersion) CachedFile {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	held := s.index.describe(id)
	if p, ok := s.index.findPacked(id); ok && !p.extra() {
		held.Blocks = []uint32{0}
	} else if f, ok := s.index.files.get(id); ok {
		for _, index := range f.indexes() {
			if s.index.isReplica(f, f.blocks.get(index)) {
				held.Blocks = append(held.Blocks, index)
			}
		}
	}
	return held
}

// Loaded reports whether the index has all packed files, which may take a while after a start.
func (s *Store) Loaded() bool { return s.loaded.IsSet() }
