package blockstore

import (
	"context"
	"math"

	"github.com/forebay/forebay/system/host"
)

// acquireFile returns the file of ref with a new reference, adding it to the index if create is
// true. It returns nil if the file is absent, if the block size differs from the cached one, or if
// create is true and the length conflicts with cached data. Without create the length is never
// changed, because a reader's reference may be stale or forged. The caller must hold mu.
func (s *Store) acquireFile(ref *Ref, create bool) *file {
	f, ok := s.files.get(ref.File)
	if !ok {
		if !create {
			return nil
		}
		f = &file{id: ref.File, geometry: geometry{blockSize: ref.BlockSize}, persisted: ref.Persisted, pinned: ref.Pinned,
			pairs: make([]*filePair, len(s.tiers))}
		s.files.put(f)
	}
	if f.geometry.blockSize != ref.BlockSize {
		return nil
	}
	if create && !s.updateLength(f, ref.Length) {
		s.removeIfUnused(f)
		return nil
	}
	if ref.Pinned && !f.pinned {
		f.pinned = true
		s.recordAllBlocks(f) // If the reference is stale, the master will send UNPIN.
	}
	if ref.Persisted && !f.persisted {
		f.persisted = true
		s.recordAllBlocks(f)
	}
	f.refs++
	return f
}

// updateLength sets f's length and reports whether it is consistent with the cached data. The known
// length may be a lower bound, because a writer may send only some blocks, so it can grow until a
// short page marks the end. If growth makes the last block incomplete, the block is reported as
// removed. The caller must hold mu.
func (s *Store) updateLength(f *file, length int64) bool {
	old := f.geometry.length
	if length == old || length == 0 {
		return true
	}
	if f.blocks.empty() && len(f.busy) == 0 {
		f.geometry.length = length
		return true
	}
	if length < old || old == 0 {
		f.geometry.length = max(old, length)
		return length > old
	}
	index, page := f.geometry.locate(old - 1)
	b := f.blocks.get(index)
	_, full := geometry{f.geometry.blockSize, math.MaxInt64}.span(index, page)
	if b != nil && b.end == old && old < full {
		return false
	}
	was := b != nil && s.isComplete(f, b)
	f.geometry.length = length
	if was && !s.isComplete(f, b) {
		s.recordChange(f, index, false)
	}
	return true
}

// releaseFile undoes acquireFile and removes the file from the index if it is unused. The caller
// must hold mu.
func (s *Store) releaseFile(f *file) {
	f.refs--
	s.removeIfUnused(f)
}

// removeIfUnused removes a file from the index if it has no references, blocks, busy markers or
// referenced pairs. The caller must hold mu.
//
// It panics if the index has another file with the same ID. The two would have separate locks, and
// one could unlink the pair that the other has just created.
func (s *Store) removeIfUnused(f *file) {
	if f.refs > 0 || !f.blocks.empty() || len(f.busy) > 0 {
		return
	}
	for _, b := range f.pairs {
		if b != nil && b.refs > 0 {
			return
		}
	}
	if now, _ := s.files.get(f.id); now != f {
		panic("blockstore: a file was removed from the index while in use")
	}
	s.files.remove(f)
}

// fileLock is a per-file mutex. It is allocated on demand, because only a few of millions of files
// are locked at a time.
type fileLock struct {
	*host.Mutex
	users int // holder and waiters; guarded by the index's mu
}

// lockFile acquires file.lock, or returns ctx.Err(). The caller must not hold mu.
func (s *Store) lockFile(ctx context.Context, f *file) error {
	s.mu.Lock()
	if f.lock == nil {
		f.lock = &fileLock{Mutex: host.NewMutex(s.h)}
	}
	l := f.lock
	l.users++
	s.mu.Unlock()
	err := l.Lock(ctx)
	if err != nil {
		s.unrefLock(f)
	}
	return err
}

// unlockFile releases file.lock. The caller must not hold mu. Another goroutine may allocate a new
// lock before the old one is unlocked, which is safe because the old one has no waiters.
func (s *Store) unlockFile(f *file) { s.unrefLock(f).Unlock() }

// unrefLock removes a user from f's lock and returns the lock. The last user detaches it from the
// file.
func (s *Store) unrefLock(f *file) *fileLock {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := f.lock
	if l.users--; l.users == 0 {
		f.lock = nil
	}
	return l
}
