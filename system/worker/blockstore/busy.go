package blockstore

// unlinkBlock removes a block from the index and marks it dead. Its data and its space reservation
// remain until freeBlockSpace. It does nothing if the block was already unlinked. The caller must
// hold mu.
func (s *Store) unlinkBlock(f *file, b *block) {
	if f.blocks.get(b.index) != b {
		return
	}
	if s.isComplete(f, b) {
		s.recordChange(f, b.index, false)
	}
	f.blocks.remove(b.index)
	s.policies[b.tier].Remove(b.id(f))
	b.dead = true
}

// dropBlock unlinks a block and marks it busy until reclaimBlock. It reports whether the block is
// unreferenced. If so, the caller must call reclaimBlock after releasing mu; otherwise the last
// releaseBlock does. The caller must hold mu, and the block must not be busy.
func (s *Store) dropBlock(f *file, b *block) (idle bool) {
	s.unlinkBlock(f, b)
	f.markBusy(b.index, &busyMarker{done: s.h.NewEvent()})
	return b.refs == 0
}

// markBusy starts exclusive work on a block that is not busy. The caller must hold mu, and must
// eventually call clearBusy or reclaimBlock, because readers and writers wait for the marker.
func (f *file) markBusy(index uint32, w *busyMarker) {
	if f.busy == nil {
		f.busy = map[uint32]*busyMarker{}
	}
	f.busy[index] = w
}

// reclaimBlock frees the space of a dropped block and clears its busy marker. It must be called
// exactly once per dropBlock, after the last reference is released, with no locks held.
func (s *Store) reclaimBlock(f *file, b *block) {
	s.freeBlockSpace(f, b, b.tier)
	s.clearBusy(f, b.index)
}

// clearBusy ends exclusive work on a block and wakes the goroutines waiting for it.
func (s *Store) clearBusy(f *file, index uint32) {
	s.mu.Lock()
	end := s.clearBusyLocked(f, index)
	s.mu.Unlock()
	end()
}

// clearBusyLocked is clearBusy for callers that hold mu. The caller must call wake after releasing
// mu. It always signals spaceFreed, because a spurious wakeup is cheap and a missed one makes a
// writer time out.
func (s *Store) clearBusyLocked(f *file, index uint32) (wake func()) {
	w, room := f.busy[index], s.spaceFreed
	delete(f.busy, index)
	s.removeIfUnused(f)
	s.spaceFreed = s.h.NewEvent()
	return func() {
		if w != nil {
			w.done.Set()
		}
		room.Set()
	}
}
