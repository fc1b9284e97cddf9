package blockstore

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// Commit makes the write visible and returns the indexes of its complete blocks. persisted
// indicates that the under store has the data; otherwise Commit syncs the data, then the records
// and header, and then the directory, before it updates the index. ctx bounds waits for locks but
// does not interrupt a sync. The caller must call Abort afterwards in any case.
//
// The file is marked unpersisted before any data becomes visible, and persisted only after every
// step has succeeded, so a failed commit never makes existing data evictable. A crash between the
// headers of two tiers leaves the blocks of one tier, which were never acknowledged.
func (w *Writer) Commit(ctx context.Context, persisted bool) ([]uint32, error) {
	s := w.s
	s.mu.Lock()
	length := max(w.file.geometry.length, w.next)
	w.file.geometry.length = length
	w.file.persisted = w.file.persisted && persisted
	s.mu.Unlock()
	if w.filled > 0 && w.next < length {
		if err := w.truncate(); err != nil {
			return nil, err
		}
	}
	if w.filled > 0 {
		index, page := w.unboundedGeometry().locate(w.next - 1)
		if err := w.flush(ctx, index, page, (*w.buffer)[:w.filled]); err != nil {
			return nil, err
		}
		w.filled = 0
	}
	var tiers []int
	for _, b := range w.blocks {
		if !slices.Contains(tiers, b.tier) {
			tiers = append(tiers, b.tier)
		}
	}
	for _, t := range tiers {
		if err := w.writeRecords(ctx, t, w.unboundedGeometry(), persisted); err != nil {
			return nil, err
		}
	}
	if !persisted {
		if err := w.syncOtherTiers(ctx, tiers); err != nil {
			return nil, err
		}
	}
	return w.publish(persisted)
}

// truncate makes w.next the length of the file. Only the last page of a file may be short, so
// blocks beyond it belong to an earlier write attempt, possibly restored by a crash, and are
// dropped.
func (w *Writer) truncate() error {
	s, f := w.s, w.file
	last, _ := w.unboundedGeometry().locate(w.next - 1)
	var idle []blockHandle
	s.mu.Lock()
	for index := range f.busy {
		if index > last {
			s.mu.Unlock()
			return dfs.Errorf(dfs.Conflict, "write", w.ref.describe(), "the write ends at %d, but block %d is in use: two writers are writing the same version", w.next, index)
		}
	}
	for _, index := range f.indexes() {
		if b := f.blocks.get(index); index > last && s.dropBlock(f, b) {
			idle = append(idle, blockHandle{f, b})
		}
	}
	f.geometry.length = w.next
	s.mu.Unlock()
	for _, x := range idle {
		s.reclaimBlock(x.file, x.block)
	}
	return nil
}

// syncOtherTiers makes the erasure of earlier write attempts durable on the tiers that this write
// did not use. Otherwise a crash could restore stale blocks on a faster tier, and recovery would
// prefer them to the committed ones.
func (w *Writer) syncOtherTiers(ctx context.Context, written []int) error {
	s := w.s
	for t := range s.tiers {
		if slices.Contains(written, t) || s.tiers[t].Writable() != nil {
			continue
		}
		s.mu.Lock()
		b, known := w.file.pairs[t], s.dirs[t].has(subdir(w.file.id))
		if kept := b != nil && b.refs > 0; kept {
			s.retainPair(w.file, b)
		} else {
			b = nil
		}
		s.mu.Unlock()
		if err := s.syncErasure(ctx, w.file, t, b != nil, known); err != nil {
			return err
		}
	}
	return nil
}

// syncErasure syncs the meta file if pair is true, and the subdirectory if dir is true. The
// subdirectory matters even without a pair, because a crash could restore a recently removed one.
// If pair is true, the caller must have called retainPair, which syncErasure undoes.
func (s *Store) syncErasure(ctx context.Context, f *file, tierIndex int, pair, dir bool) error {
	if pair {
		defer s.unretainPair(f, tierIndex)
		b, err := s.acquirePair(ctx, f, tierIndex)
		if err != nil {
			return err
		}
		err = b.meta.Sync()
		s.releasePair(b)
		if err != nil {
			return s.diskError(tierIndex, err, "sync", s.pairPath(tierIndex, f.id)+metaSuffix)
		}
	}
	if !dir {
		return nil
	}
	path := s.subdirPath(tierIndex, subdir(f.id))
	return s.diskErrorOrNil(tierIndex, syncDir(s.tiers[tierIndex].FS(), path), "sync directory", path)
}

// writeRecords writes the page records of the blocks on one tier and then the header. For
// unpersisted data it syncs the data first and the whole pair afterwards.
func (w *Writer) writeRecords(ctx context.Context, tierIndex int, g geometry, persisted bool) error {
	s := w.s
	bk, err := s.acquirePair(ctx, w.file, tierIndex)
	if err != nil {
		return err
	}
	defer s.releasePair(bk)
	name := s.pairPath(tierIndex, w.file.id)
	if !persisted {
		if err := bk.data.Sync(); err != nil {
			return s.diskError(tierIndex, err, "sync", name+dataSuffix)
		}
	}
	for _, b := range w.blocks {
		if b.tier != tierIndex {
			continue
		}
		if _, err := bk.meta.WriteAt(encodeBlockRecords(w.file.id, g, b), g.recordOffset(b.index, 0)); err != nil {
			return s.diskError(tierIndex, err, "write records", name+metaSuffix)
		}
	}
	if err := s.writeHeader(ctx, bk, persisted); err != nil {
		return s.diskError(tierIndex, err, "write header", name+metaSuffix)
	}
	if persisted {
		return nil
	}
	return s.syncPair(bk)
}

// encodeBlockRecords returns a block's part of the meta file. Missing pages get zeros, which
// overwrite the records of earlier write attempts.
func encodeBlockRecords(id dfs.FileVersion, g geometry, b *block) []byte {
	all := make([]byte, geometry{g.blockSize, b.end}.pagesIn(b.index)*recordBytes)
	for _, page := range b.pageList() {
		var checksums pageChecksums
		first := page * chunksPerPage
		copy(checksums[:], b.checksums[first:min(first+chunksPerPage, len(b.checksums))])
		start, end := b.span(g, page)
		r := encodeRecord(id, start, end-start, &checksums)
		copy(all[page*recordBytes:], r[:])
	}
	return all
}

// publish adds the staged blocks to the index, which makes them readable and, if persisted,
// evictable. It fails without adding any if one of their tiers is no longer writable.
//
// The busy markers must be cleared in the same critical section, because Free leaves a busy block
// for the marker's owner to reclaim, and the writer does not check again.
func (w *Writer) publish(persisted bool) (complete []uint32, err error) {
	s := w.s
	s.mu.Lock()
	for _, b := range w.blocks {
		if failed := s.tiers[b.tier].Writable(); failed != nil {
			s.mu.Unlock()
			return nil, dfs.Errorf(dfs.Unavailable, "write", w.ref.describe(), "tier %s failed during the write: %v", s.tiers[b.tier].Name(), failed)
		}
	}
	blocks := w.blocks
	w.blocks = nil
	if persisted && !w.file.persisted {
		w.file.persisted = true
		s.recordAllBlocks(w.file)
	}
	var wake []func()
	for _, b := range blocks {
		w.file.blocks.put(b)
		s.policies[b.tier].Add(b.id(w.file), b.used)
		if s.isComplete(w.file, b) {
			s.recordChange(w.file, b.index, true)
			complete = append(complete, b.index)
		}
		wake = append(wake, s.clearBusyLocked(w.file, b.index))
	}
	s.mu.Unlock()
	for _, end := range wake {
		end()
	}
	return complete, nil
}
