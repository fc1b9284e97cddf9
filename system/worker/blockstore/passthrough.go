package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// With FUSE passthrough, the kernel reads a data file directly, without verifying checksums. The
// FUSE mount holds an flock on the file for that time, and the store takes the same lock for every
// write and hole punch. The store therefore never modifies a file in passthrough; to free such a
// file, the store only unlinks it. The mount may also adopt the file and write to it; see
// ReleaseForAdoption.

// AcquirePassthrough returns the path of the data file that holds an entire persisted file version,
// and protects its blocks from eviction so that the kernel can read the file directly. The FUSE
// mount must already have opened and locked the file, which prevents the store from modifying it.
//
// ok is false if the file is incomplete or spans tiers, or if more than half of the tier would be
// in passthrough, or more than the guarantees of other shares leave.
func (s *Store) AcquirePassthrough(ref *Ref) (path string, ok bool) {
	s.index.mu.Lock()
	tierIndex, ok := s.index.passthroughTier(ref)
	full := ok && s.index.passthroughUsage(tierIndex)+ref.Length > s.index.passthroughLimit(ref, tierIndex)
	s.index.mu.Unlock()

	if !ok {
		return "", false
	}
	if full {
		s.disk.refreshPassthrough(tierIndex)
	}

	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	again, ok := s.index.passthroughTier(ref)
	if !ok || again != tierIndex {
		return "", false
	}

	f, _ := s.index.files.get(ref.File)
	b := f.pairs[tierIndex]
	if b.passthroughGrants == 0 &&
		s.index.passthroughUsage(tierIndex)+ref.Length > s.index.passthroughLimit(ref, tierIndex) {
		return "", false
	}

	b.passthroughGrants++
	b.exposed = true
	s.index.passthrough[b] = ref.Length

	for _, index := range f.indexes() {
		block := f.blocks.get(index)
		s.index.touch(ref, f, block)
		if block.granted { // The store sees none of the reads, so each further open counts as a reread.
			s.index.reread(f, block)
		}
		block.granted = true
	}
	return s.disk.pairPath(tierIndex, f.id) + dataSuffix, true
}

// ReleaseForAdoption frees a file version so that a FUSE mount can adopt its data file, that is,
// modify it for its passthrough readers. It returns false and frees nothing if the version is
// unpersisted, or if the mount has not claimed the data file with disk.Claim. Without that proof of
// write access, any reader could drop a file despite its pin or guarantee.
func (s *Store) ReleaseForAdoption(id dfs.FileVersion) (released bool) {
	s.index.mu.Lock()
	f, ok := s.index.files.get(id)
	if !ok {
		s.index.mu.Unlock()
		return true
	}

	var tiers []int
	for _, pair := range f.pairs {
		if f.persisted && pair != nil && pair.refs > 0 {
			s.index.retainPair(f, pair)
			tiers = append(tiers, pair.tier)
		}
	}
	s.index.mu.Unlock()

	for _, tierIndex := range tiers {
		if pair, err := s.disk.acquirePair(s.disk.ctx, f, tierIndex); err == nil {
			released = released || disk.Claimed(pair.data.Fd())
			s.disk.releasePair(pair)
		}
		s.disk.unretainPair(f, tierIndex)
	}

	if released {
		s.Free(id.Inode, id.Version)
	}
	return released
}

// CloseIdle closes the descriptors of a file version that are not in use. They are reopened on
// demand.
func (s *Store) CloseIdle(id dfs.FileVersion) {
	s.index.mu.Lock()
	var idle []diskFile
	if f, ok := s.index.files.get(id); ok {
		for _, b := range f.pairs {
			if b != nil {
				idle = append(idle, b.detachIfIdle()...)
			}
		}
	}
	s.index.mu.Unlock()
	closeAll(idle)
}
