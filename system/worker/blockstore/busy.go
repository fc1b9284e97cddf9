package blockstore

// unlinkBlock removes a block from the index and marks it dead. Its data and its space reservation
// remain until freeBlockSpace. It does nothing if the block was already unlinked. The caller must
// hold mu.
func (s *Store) forgetBlock(f *file, b *block) {
	if f.blocks.get(b.index) != b {
		return
	}
	if s.complete(f, b) {
		s.note(f, b.index, false)
	}
	f.blocks.remove(b.index)
	s.policies[b.tier].Remove(b.id(f))
	b.dead = true
}

// dropBlock unlinks a block and marks it busy until reclaimBlock. It reports whether the block is
// unreferenced. If so, the caller must call reclaimBlock after releasing mu; otherwise the last
// releaseBlock does. The caller must hold mu, and the block must not be busy.
func (s *Store) drop(f *file, b *block) (idle bool) {
	s.forgetBlock(f, b)
	f.setBusy(b.index, &busy{done: s.h.NewEvent()})
	return b.pins == 0
}

// markBusy starts exclusive work on a block that is not busy. The caller must hold mu, and must
// eventually call clearBusy or reclaimBlock, because readers and writers wait for the marker.
func (f *file) setBusy(index uint32, w *busy) {
	if f.busy == nil {
		f.busy = map[uint32]*busy{}
	}
	f.busy[index] = w
}

// reclaimBlock frees the space of a dropped block and clears its busy marker. It must be called
// exactly once per dropBlock, after the last reference is released, with no locks held.
func (s *Store) cleanUp(f *file, b *block) {
	s.vacate(f, b, b.tier)
	s.endBusy(f, b.index)
}

// clearBusy ends exclusive work on a block and wakes the goroutines waiting for it.
func (s *Store) endBusy(f *file, index uint32) {
	s.mu.Lock()
	end := s.takeBusy(f, index)
	s.mu.Unlock()
	end()
}

// clearBusyLocked is clearBusy for callers that hold mu. The caller must call wake after releasing
// mu. It always signals spaceFreed, because a spurious wakeup is cheap and a missed one makes a
// writer time out.
func (s *Store) takeBusy(f *file, index uint32) (wake func()) {
	w, room := f.busy[index], s.room
	delete(f.busy, index)
	s.forgetIfEmpty(f)
	s.room = s.h.NewEvent()
	return func() {
		if w != nil {
			w.done.Set()
		}
		room.Set()
	}
}
