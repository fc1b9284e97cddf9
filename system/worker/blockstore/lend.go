package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// lockForWrite takes the data file's flock, which excludes passthrough, until unlock is called. ok
// is false if a FUSE mount holds the lock.
func (b *filePair) lockForWrite() (free bool, end func()) {
	data, ok := b.data.(disk.Guarder)
	if !ok {
		return true, func() {}
	}
	return data.Guard(), data.Unguard
}

// AcquirePassthrough returns the path of the data file that holds an entire persisted file version,
// and protects its blocks from eviction so that the kernel can read the file directly. The FUSE
// mount must already have opened and locked the file, which prevents the store from modifying it.
//
// ok is false if the file is incomplete or spans tiers, or if more than half of the tier would be
// in passthrough.
func (s *Store) AcquirePassthrough(ref *Ref) (path string, ok bool) {
	s.mu.Lock()
	tierIndex, ok := s.passthroughTier(ref)
	full := ok && s.passthroughUsage(tierIndex)+ref.Length > s.tiers[tierIndex].Capacity()/2
	s.mu.Unlock()
	if !ok {
		return "", false
	}
	if full {
		s.refreshPassthrough(tierIndex)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	again, ok := s.passthroughTier(ref)
	if !ok || again != tierIndex {
		return "", false
	}
	f, _ := s.files.get(ref.File)
	b := f.pairs[tierIndex]
	if b.passthroughGrants == 0 && s.passthroughUsage(tierIndex)+ref.Length > s.tiers[tierIndex].Capacity()/2 {
		return "", false
	}
	b.passthroughGrants++
	b.exposed = true
	s.passthrough[b] = ref.Length
	for _, index := range f.indexes() {
		s.policies[tierIndex].Touch(dfs.BlockID{File: f.id, Index: index})
	}
	return s.pairPath(tierIndex, f.id) + dataSuffix, true
}

// passthroughTier returns the tier that holds all blocks of a persisted file version. ok is false
// if there is none. The caller must hold mu.
func (s *Store) passthroughTier(ref *Ref) (tierIndex int, ok bool) {
	f, found := s.files.get(ref.File)
	if !found || !f.persisted || f.geometry != ref.geometry() || ref.Length == 0 || len(f.busy) > 0 {
		return 0, false
	}
	last, _ := f.geometry.locate(ref.Length - 1)
	for index := range last + 1 {
		b := f.blocks.get(index)
		if b == nil || !s.isComplete(f, b) || b.tier != f.blocks.get(0).tier {
			return 0, false
		}
	}
	return f.blocks.get(0).tier, true
}

// passthroughUsage returns the bytes of a tier that may be in passthrough. The caller must hold mu.
func (s *Store) passthroughUsage(tierIndex int) (bytes int64) {
	for b, n := range s.passthrough {
		if b.tier == tierIndex {
			bytes += n
		}
	}
	return bytes
}

// refreshPassthrough detects which pairs of a tier are no longer in passthrough by probing their
// locks, because FUSE mounts do not report it. A pair that is granted again during the probe stays
// in passthrough.
func (s *Store) refreshPassthrough(tierIndex int) {
	type grant struct {
		pair  *filePair
		times int
	}
	s.mu.Lock()
	var grants []grant
	for b := range s.passthrough {
		if b.tier == tierIndex {
			s.retainPair(b.file, b)
			grants = append(grants, grant{b, b.passthroughGrants})
		}
	}
	s.mu.Unlock()
	for _, l := range grants {
		free := false
		if b, err := s.acquirePair(s.ctx, l.pair.file, tierIndex); err == nil {
			var end func()
			if free, end = b.lockForWrite(); free {
				end()
			}
			s.releasePair(b)
		}
		s.mu.Lock()
		if free && l.pair.passthroughGrants == l.times {
			l.pair.passthroughGrants = 0
			delete(s.passthrough, l.pair)
		}
		s.mu.Unlock()
		s.unretainPair(l.pair.file, tierIndex)
	}
}

// ReleaseForAdoption frees a file version whose data file a FUSE mount is about to adopt as its
// staging file. It returns false and frees nothing if the version is unpersisted.
func (s *Store) ReleaseForAdoption(id dfs.FileVersion) (released bool) {
	s.mu.Lock()
	f, ok := s.files.get(id)
	released = !ok || f.persisted
	s.mu.Unlock()
	if released {
		s.Free(id.Inode, id.Version)
	}
	return released
}

// CloseIdle closes the descriptors of a file version that are not in use. They are reopened on
// demand.
func (s *Store) CloseIdle(id dfs.FileVersion) {
	s.mu.Lock()
	var idle []diskFile
	if f, ok := s.files.get(id); ok {
		for _, b := range f.pairs {
			if b != nil {
				idle = append(idle, b.detachIfIdle()...)
			}
		}
	}
	s.mu.Unlock()
	closeAll(idle)
}
