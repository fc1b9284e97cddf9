package blockstore

import (
	"context"
)

// move copies a block to another tier, frees the source and reports whether it succeeded. The
// caller must have marked the block busy and removed it from its eviction policy; move undoes both.
//
// It writes the target, then updates the index, and then erases the source. If a crash leaves both
// copies, recovery keeps the one on the faster tier, whose pages are either intact or fail
// verification.
func (s *Store) move(x blockHandle, target int) bool {
	f, b := x.file, x.block
	from := b.tier
	moved := false
	if s.tiers[target].Reserve(b.used) {
		s.mu.Lock()
		s.pairFor(f, target).refs++
		s.mu.Unlock()
		moved = s.copyBlock(s.ctx, x, target, true) == nil
		if !moved {
			s.freeBlockSpace(f, b, target)
		}
	}
	s.mu.Lock()
	dead := b.dead // The block was freed, or its tier failed.
	if moved && !dead {
		b.tier = target
	}
	if !dead {
		s.policies[b.tier].Add(b.id(f), b.used)
		s.policies[b.tier].Touch(b.id(f))
	}
	s.mu.Unlock()
	if dead && moved {
		s.freeBlockSpace(f, b, target)
	}
	if dead || moved {
		s.freeBlockSpace(f, b, from)
	}
	s.finishMove(x, dead)
	return moved && !dead
}

// finishMove clears the busy marker of a move. If the block died after move last checked (reclaimed
// is false), finishMove reclaims it, because Free and failTier leave busy blocks to the marker's
// owner.
func (s *Store) finishMove(x blockHandle, reclaimed bool) {
	s.mu.Lock()
	late := x.block.dead && !reclaimed
	if !late {
		end := s.clearBusyLocked(x.file, x.block.index)
		s.mu.Unlock()
		end()
		return
	}
	s.mu.Unlock()
	s.reclaimBlock(x.file, x.block)
}

// copyBlock verifies each page of a block and copies it to another tier. It also copies the page
// records if records is true; uncommitted writes must not have any. It stops at the first bad page
// and does not sync. The caller must own the block's busy marker, and must free the target's space
// on failure.
func (s *Store) copyBlock(ctx context.Context, x blockHandle, target int, records bool) error {
	f, b := x.file, x.block
	s.mu.Lock()
	pages, g := b.pageList(), f.geometry
	s.mu.Unlock()
	to, err := s.acquirePair(ctx, f, target)
	if err != nil {
		return err
	}
	defer s.releasePair(to)
	room := scratch.Get().(*[]byte)
	defer scratch.Put(room)
	for _, page := range pages {
		stored := b.pageInfo(g, page)
		data := (*room)[:stored.end-stored.start]
		if _, err := s.readVerified(ctx, x, stored, stored.start, data); err != nil {
			return err
		}
		if err := s.writeData(to, stored.start, data); err != nil {
			return err
		}
		var checksums pageChecksums
		if copy(checksums[:], stored.checksums); !records {
			continue
		}
		if err := s.writeRecord(to, g.recordOffset(b.index, page), stored.start, int64(len(data)), &checksums); err != nil {
			return err
		}
	}
	return nil
}
