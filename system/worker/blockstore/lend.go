package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// This file is about data that a mount of this machine has lent to its kernel, which reads it past everybody, without comparing any sum. The mount
// holds the file's lock meanwhile, and the kernel for it when the mount dies.
//
// INV-8: data is changed only by who has the pair guarded, which nobody has while it is lent. So what is lent keeps its bytes, whatever becomes of the
// block: removing takes the names away and leaves the rest to whoever reads it. And a mount may take what is lent to it over (Free), and write to it.

// guard keeps a pair's data from being lent until end is called. free is false when it is lent.
func (b *backing) guard() (free bool, end func()) {
	data, ok := b.data.(disk.Guarder)
	if !ok {
		return true, func() {}
	}
	return data.Guard(), data.Unguard
}

// Lend tells where the whole of a file version lies, for a kernel to read. The caller has its file open and locked already: what is held now
// was not being changed then, and will not be. It is false when it lies in several files, or not all is held, or half of the tier is lent: the other
// half is for everything else. What is lent is not evicted.
func (s *Store) Lend(ref *Ref) (path string, ok bool) {
	s.mu.Lock()
	tierIndex, ok := s.wholeOn(ref)
	full := ok && s.lentOn(tierIndex)+ref.Length > s.tiers[tierIndex].Capacity()/2
	s.mu.Unlock()
	if !ok {
		return "", false
	}
	if full {
		s.recall(tierIndex)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	again, ok := s.wholeOn(ref)
	if !ok || again != tierIndex {
		return "", false
	}
	f, _ := s.files.get(ref.File)
	b := f.backings[tierIndex]
	if b.lent == 0 && s.lentOn(tierIndex)+ref.Length > s.tiers[tierIndex].Capacity()/2 {
		return "", false
	}
	b.lent++
	b.told = true
	s.lent[b] = ref.Length
	for _, index := range f.indexes() {
		s.policies[tierIndex].Touch(dfs.BlockID{File: f.id, Index: index})
	}
	return s.nameOf(tierIndex, f.id) + dataSuffix, true
}

// wholeOn is the tier that holds all of a file version that can be fetched again. The caller holds mu.
func (s *Store) wholeOn(ref *Ref) (tierIndex int, ok bool) {
	f, found := s.files.get(ref.File)
	if !found || !f.persisted || f.geometry != ref.geometry() || ref.Length == 0 || len(f.busy) > 0 {
		return 0, false
	}
	last, _ := f.geometry.locate(ref.Length - 1)
	for index := range last + 1 {
		b := f.blocks.get(index)
		if b == nil || !s.complete(f, b) || b.tier != f.blocks.get(0).tier {
			return 0, false
		}
	}
	return f.blocks.get(0).tier, true
}

// lentOn is how many bytes of a tier may be lent. The caller holds mu.
func (s *Store) lentOn(tierIndex int) (bytes int64) {
	for b, n := range s.lent {
		if b.tier == tierIndex {
			bytes += n
		}
	}
	return bytes
}

// recall finds out what of a tier is lent no more: mounts do not say so.
// A pair that is lent again while this looks has another count by then, and stays.
func (s *Store) recall(tierIndex int) {
	type loan struct {
		pair  *backing
		times int
	}
	s.mu.Lock()
	var loans []loan
	for b := range s.lent {
		if b.tier == tierIndex {
			s.keep(b.file, b)
			loans = append(loans, loan{b, b.lent})
		}
	}
	s.mu.Unlock()
	for _, l := range loans {
		free := false
		if b, err := s.use(s.ctx, l.pair.file, tierIndex); err == nil {
			var end func()
			if free, end = b.guard(); free {
				end()
			}
			s.done(b)
		}
		s.mu.Lock()
		if free && l.pair.lent == l.times {
			l.pair.lent = 0
			delete(s.lent, l.pair)
		}
		s.mu.Unlock()
		s.unkeep(l.pair.file, tierIndex)
	}
}

// GiveUp drops what is held of a file version that a mount has lent and is about to write to. What is not in the under store stays.
func (s *Store) GiveUp(id dfs.FileVersion) (given bool) {
	s.mu.Lock()
	f, ok := s.files.get(id)
	given = !ok || f.persisted
	s.mu.Unlock()
	if given {
		s.Free(id.Inode, id.Version)
	}
	return given
}

// CloseFile closes what is open of a file version and not in use, until it is needed.
func (s *Store) CloseFile(id dfs.FileVersion) {
	s.mu.Lock()
	var idle []diskFile
	if f, ok := s.files.get(id); ok {
		for _, b := range f.backings {
			if b != nil {
				idle = append(idle, b.takeIdle()...)
			}
		}
	}
	s.mu.Unlock()
	closeAll(idle)
}
