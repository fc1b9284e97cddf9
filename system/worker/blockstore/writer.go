package blockstore

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// Writer stores a client's write of one file version. Offsets must ascend but may have gaps for
// blocks that other workers store. Nothing is visible before Commit. A Writer is not safe for
// concurrent use.
type Writer struct {
	s      *Store
	ref    Ref
	file   *file
	next   int64   // end of the data received so far
	buffer *[]byte // holds the partial current page
	filled int
	blocks []*block // uncommitted blocks in file order, each marked busy until Commit or Abort
	ended  bool
}

// NewWriter starts a write. It ignores ref.Length, reserves no space and does no I/O. The caller
// must call Abort when done, even after Commit.
func (s *Store) NewWriter(ref Ref) (*Writer, error) {
	ref.Length, ref.Persisted = 0, false
	if err := ref.Check("write"); err != nil {
		return nil, err
	}

	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	f := s.index.acquireFile(&ref, true)
	if f == nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "write", ref.describe(),
			"block size %d differs from that of the cached version: "+
				"use the block size assigned by the master", ref.BlockSize)
	}

	f.cacheOnly = ref.WriteType == dfs.WriteMustCache
	return &Writer{s: s, ref: ref, file: f}, nil
}

// unboundedGeometry returns the file's geometry with an unlimited length.
func (w *Writer) unboundedGeometry() geometry { return geometry{w.ref.BlockSize, math.MaxInt64} }

// Append writes data at offset, which must not be before the end of the previous data. Pages that
// are not written from their start are discarded. After an error the caller must call Abort.
func (w *Writer) Append(ctx context.Context, offset int64, data []byte) error {
	if limit := w.unboundedGeometry().maxLength(); offset > limit-int64(len(data)) {
		return dfs.Errorf(dfs.InvalidArgument, "write", w.ref.describe(),
			"%d bytes at offset %d: a file with block size %d can have at most %d bytes",
			len(data), offset, w.ref.BlockSize, limit)
	}

	if offset < w.next {
		return dfs.Errorf(dfs.InvalidArgument, "write", w.ref.describe(),
			"offset %d after %d bytes: chunks must ascend", offset, w.next)
	}
	if offset > w.next {
		w.filled = 0 // After a gap, discard the partial page.
	}

	w.next = offset + int64(len(data))
	for len(data) > 0 {
		g := w.unboundedGeometry()
		index, page := g.locate(offset)
		start, end := g.span(index, page)
		n := int(min(end-offset, int64(len(data))))
		piece := data[:n]
		data, offset = data[n:], offset+int64(n)
		switch {
		case w.filled == 0 && offset-int64(n) != start: // The start of the page is missing.
		case w.filled == 0 && offset == end:
			if err := w.flush(ctx, index, page, piece); err != nil {
				return err
			}
		default:
			if w.buffer == nil {
				w.buffer = scratch.Get().(*[]byte)
			}

			w.filled += copy((*w.buffer)[w.filled:], piece)
			if offset < end {
				continue
			}
			if err := w.flush(ctx, index, page, (*w.buffer)[:w.filled]); err != nil {
				return err
			}
			w.filled = 0
		}
	}
	return nil
}

// flush writes one page to its final location in the data file. The page stays invisible until
// Commit writes its checksum record. On failure the space stays reserved until Abort.
func (w *Writer) flush(ctx context.Context, index uint32, page int, data []byte) error {
	s := w.s
	bytes := pageUsage(int64(len(data)))
	if err := w.admit(ctx, index, bytes); err != nil {
		return err
	}

	b, err := w.stagePage(ctx, index, bytes)
	if err != nil {
		s.index.refund(w.file, bytes)
		return err
	}

	// If another program has filled the disk, the tier has now shrunk to what it holds.
	err = w.writePage(ctx, b, page, data)
	for attempt := 1; disk.IsFull(err) && attempt < fullDiskAttempts; attempt++ {
		s.space.awaitEviction(ctx)
		if t := s.tiers[b.tier]; t.Used() > t.Usable() && !w.spill(ctx, b, 0) {
			break
		}
		err = w.writePage(ctx, b, page, data)
	}
	return err
}

// fullDiskAttempts limits how often a page is written to a disk that another program keeps filling.
const fullDiskAttempts = 4

// writePage writes a page of b, whose space is reserved.
func (w *Writer) writePage(ctx context.Context, b *block, page int, data []byte) error {
	s := w.s
	checksums := checksumPage(data)
	bk, err := s.disk.acquirePair(ctx, w.file, b.tier)
	if err != nil {
		return err
	}
	defer s.disk.releasePair(bk)

	start, _ := w.unboundedGeometry().span(b.index, page)
	if err := s.disk.writeData(bk, start, data); err != nil {
		return err
	}

	s.Counters.AdmittedBytes.Add(int64(len(data)))
	b.set(w.unboundedGeometry(), page, &checksums, int64(len(data)))
	return nil
}

// Rewrite replaces a page that was appended before, if this writer has it. It returns
// InvalidArgument unless data is exactly that page. After an error the caller must call Abort.
func (w *Writer) Rewrite(ctx context.Context, offset int64, data []byte) error {
	g := w.unboundedGeometry()
	index, page := g.locate(offset)
	if w.filled > 0 && offset == w.next-int64(w.filled) && len(data) == w.filled {
		copy(*w.buffer, data)
		return nil
	}

	if start, end := g.span(index, page); offset != start || int64(len(data)) != end-start ||
		(w.filled > 0 && offset == w.next-int64(w.filled)) {
		return dfs.Errorf(dfs.InvalidArgument, "rewrite", w.ref.describe(), "%d bytes at offset %d are not a page",
			len(data), offset)
	}

	i := slices.IndexFunc(w.blocks, func(b *block) bool { return b.index == index })
	if i < 0 || !w.blocks[i].has(page) {
		return nil
	}
	return w.writePage(ctx, w.blocks[i], page, data)
}

// Length returns the end offset of the data appended so far.
func (w *Writer) Length() int64 { return w.next }

// Abort discards uncommitted data and releases the writer. It takes no context, because it usually
// runs after the client's context has been canceled.
func (w *Writer) Abort() {
	if w.ended {
		return
	}

	w.ended = true
	for _, b := range w.blocks {
		w.s.disk.freeBlockSpace(w.file, b, b.tier)
		w.s.index.refund(w.file, b.used)
		w.s.index.clearBusy(w.file, b.index)
	}

	w.blocks = nil
	if w.buffer != nil {
		scratch.Put(w.buffer)
		w.buffer = nil
	}

	w.s.index.mu.Lock()
	w.s.index.considerPacking(w.file)
	w.s.index.releaseFile(w.file)
	w.s.index.mu.Unlock()
}

// admit charges a page to the file's share. If the share has no room, it waits up to WriteWait for
// other files to be persisted, and then returns NoSpace.
func (w *Writer) admit(ctx context.Context, index uint32, bytes int64) error {
	s, f := w.s, w.file
	for waited := time.Duration(0); !s.space.admit(f, index, bytes); waited += s.config.FillWait {
		s.index.mu.Lock()
		hopeless := s.index.exceedsMax(f.share, f.share.bytes[classPinned]+f.charged+bytes)
		s.index.mu.Unlock()

		if hopeless || waited >= s.config.WriteWait {
			return w.noSpace(hopeless,
				"its cache share has no room for more unpersisted data: see 'forebay fs share ls', and persist or "+
					"unpin files, or have the shares changed")
		}
		if err := s.h.Sleep(ctx, s.config.FillWait); err != nil {
			return dfs.Wrap(err, "write", w.ref.describe())
		}
	}
	return nil
}

// stagePage reserves bytes for a page of the given block, starting the block if needed. If the tier
// of a partly written block is full, the block is moved to a slower tier. The first wait for space
// is short, so that this move happens early. stagePage returns NoSpace after waiting
// WriteWait in total, or earlier if waiting cannot help.
func (w *Writer) stagePage(ctx context.Context, index uint32, bytes int64) (*block, error) {
	var b *block
	if n := len(w.blocks); n > 0 && w.blocks[n-1].index == index {
		b = w.blocks[n-1]
	} else if err := w.markWriting(ctx, index); err != nil {
		return nil, err
	}

	s := w.s
	start := s.h.Now()
	checked := false
	for freed := true; ; {
		grown, tierIndex := w.reserve(b, index, bytes)
		if grown != nil {
			return grown, nil
		}

		began := s.h.Now()
		waited := began.Sub(start).Abs()
		wait := min(s.config.FillWait, s.config.WriteWait-waited)
		if freed && waited < s.config.FillWait && wait > 0 {
			freed = s.space.waitForSpace(ctx, tierIndex, bytes, wait)
			continue
		}

		if b != nil && w.spill(ctx, b, bytes) {
			return b, nil
		}

		hopeless := w.isDispensable(tierIndex) || w.exceedsStore()
		if !hopeless && !checked && waited >= min(commandDelay, s.config.WriteWait) {
			checked = true
			hopeless = w.isBlockedForGood(bytes)
		}

		if hopeless || wait <= 0 || ctx.Err() != nil || s.tiers[tierIndex].Accepting() != nil {
			if b == nil {
				s.index.clearBusy(w.file, index)
			}
			return nil, w.noSpaceError(ctx, tierIndex, hopeless)
		}

		// Each wait is short, because a disk can get space without an eviction. waitForSpace does
		// not wait at all for a tier that is too small now.
		if !s.space.waitForSpace(ctx, tierIndex, bytes, wait) {
			_ = s.h.Sleep(ctx, max(wait-s.h.Now().Sub(began).Abs(), 0)) // The next round examines ctx.
		}
	}
}

// isDispensable reports whether the write can do without the cache, and would wait for a user.
func (w *Writer) isDispensable(tierIndex int) bool {
	if w.ref.WriteType != dfs.WriteCacheThrough {
		return false
	}
	_, full := w.s.fullOfPins()
	return full || w.s.tiers[tierIndex].DiskProblem() != ""
}

// exceedsStore reports whether the file alone is larger than all tiers together.
func (w *Writer) exceedsStore() bool {
	s := w.s
	s.space.followDisks()

	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	var usable int64
	for _, t := range s.tiers {
		usable += t.LastingUsable()
	}
	return w.file.charged > usable
}

// isBlockedForGood reports whether no tier would have bytes more for this write, even after all
// pending files were persisted and all other writes had ended.
func (w *Writer) isBlockedForGood(bytes int64) bool {
	held := w.s.bytesOfFiles(func(f *file) bool { return f.pinned || f == w.file || (f.cacheOnly && !f.persisted) })
	for _, b := range w.blocks {
		held[b.tier] += b.used
	}

	for i, t := range w.s.tiers {
		if t.Accepting() == nil && held[i]+bytes <= t.LastingUsable() {
			return false
		}
	}
	return true
}

// reserve reserves bytes for b, or for a new block at index if b is nil. On failure it returns nil
// and the tier to wait for. A new block is added to w.blocks so that Abort frees it.
func (w *Writer) reserve(b *block, index uint32, bytes int64) (grown *block, tierIndex int) {
	w.s.index.mu.Lock()
	defer w.s.index.mu.Unlock()

	tierIndex, ok := w.s.space.reserve(b, bytes)
	if !ok {
		return nil, tierIndex
	}

	if b == nil {
		b = w.s.index.newBlock(w.file, index, tierIndex)
		w.blocks = append(w.blocks, b)
	}

	b.used += bytes
	return b, tierIndex
}

// spill moves an uncommitted block to a slower tier, reserves bytes more for it there, and reports
// whether it succeeded. Uncommitted blocks cannot be evicted, so without spilling, concurrent
// writers could fill the fastest tier with partial blocks and deadlock while other tiers are empty.
func (w *Writer) spill(ctx context.Context, b *block, bytes int64) bool {
	s, from := w.s, b.tier
	to := s.space.spillTarget(ctx, from, b.used+bytes)
	if to < 0 || !s.tiers[to].Reserve(b.used+bytes) {
		return false
	}

	s.index.mu.Lock()
	s.index.pairFor(w.file, to).refs++
	s.index.mu.Unlock()

	// The variable left describes the copy of the block that is freed below. That is the old copy
	// if the move succeeds, and the new copy if it fails.
	left := &block{index: b.index, used: b.used, writtenEnd: b.writtenEnd}
	if s.disk.copyBlock(ctx, blockHandle{w.file, b}, to, false) != nil {
		left.used += bytes
		s.disk.freeBlockSpace(w.file, left, to)
		return false
	}

	s.index.mu.Lock()
	b.tier = to
	b.used += bytes
	s.index.mu.Unlock()

	s.disk.freeBlockSpace(w.file, left, from)
	return true
}

// noSpaceError returns the error for a failed reservation. Clients try another worker after NoSpace
// and Unavailable.
func (w *Writer) noSpaceError(ctx context.Context, tierIndex int, hopeless bool) error {
	t := w.s.tiers[tierIndex]
	if err := ctx.Err(); err != nil {
		return dfs.Wrap(err, "write", w.ref.describe())
	}
	if err := t.Accepting(); err != nil {
		return dfs.Errorf(dfs.Unavailable, "write", w.ref.describe(), "no tier of this worker is writable: %v", err)
	}

	if problem := t.DiskProblem(); problem != "" {
		return w.noSpace(hopeless, "tier "+t.Name()+" is full, because "+problem)
	}
	return w.noSpace(hopeless, "tier "+t.Name()+" is full of this file and of data that is pinned, in use or not "+
		"yet persisted: write it through to an under store, persist, unpin or remove other files, or add workers")
}

// noSpace returns a NoSpace error. Unless the write is hopeless, the error has a RetryAfter, which
// makes clients try again until their deadline.
func (w *Writer) noSpace(hopeless bool, detail string) error {
	err := dfs.Errorf(dfs.NoSpace, "write", w.ref.describe(), "%s", detail)
	if !hopeless {
		err.RetryAfter = w.s.config.FillWait
	}
	return err
}

// busyWriteTimeout is how long a write waits for an earlier write of the same block, whose client
// may have disconnected without the stream having ended yet.
const busyWriteTimeout = 5 * time.Second

// markWriting marks a block busy for this write and drops any data of an earlier attempt. It
// returns Unavailable if another stream is still writing the block after busyWriteTimeout. The
// marker is cleared by publish, Abort or a failed stagePage.
func (w *Writer) markWriting(ctx context.Context, index uint32) error {
	s := w.s
	waitCtx, cancel := s.h.WithTimeout(ctx, busyWriteTimeout)
	defer cancel()

	for {
		s.index.mu.Lock()
		other := w.file.busy[index]
		old := w.file.blocks.get(index)
		_, isPacked := s.index.findPacked(w.file.id)
		switch {
		case isPacked:
			s.index.mu.Unlock()
			if err := s.dropPackedAttempt(w.file.id); err != nil {
				return err
			}
		case other != nil:
			s.index.mu.Unlock()
			if err := other.done.Wait(waitCtx); err != nil {
				return dfs.Errorf(dfs.Unavailable, "write", w.ref.describe(),
					"block %d is being written by another stream: try again", index)
			}
		case old != nil:
			idle := s.index.dropBlock(w.file, old)
			s.index.mu.Unlock()
			if idle {
				s.disk.reclaimBlock(w.file, old)
			}
		default:
			w.file.markBusy(index, &busyMarker{done: s.h.NewEvent(), writing: true})
			s.index.mu.Unlock()
			return nil
		}
	}
}

// Commit makes the write visible and returns the indexes of its complete blocks. persisted
// indicates that the under store has the data. If it is false, Commit syncs the data, then the
// records and header, and then the directory, before it updates the index. ctx bounds waits for
// locks but does not interrupt a sync. The caller must call Abort afterwards in any case.
//
// The file is marked unpersisted before any data becomes visible, and persisted only after every
// step has succeeded, so a failed commit never makes existing data evictable. If a write spans two
// tiers, a crash during Commit may leave only one tier's blocks. That is harmless, because the
// write was not acknowledged.
func (w *Writer) Commit(ctx context.Context, persisted bool) ([]uint32, error) {
	if persisted && w.commitPacked(ctx) {
		return []uint32{0}, nil
	}

	s := w.s
	s.index.mu.Lock()
	length := max(w.file.geometry.length, w.next)
	w.file.geometry.length = length
	if !persisted {
		s.index.setUnpersisted(w.file)
	}
	s.index.mu.Unlock()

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

// commitPacked stores a persisted write directly in a segment, and reports whether it did. That
// needs a small file, of which the store has no earlier attempt.
func (w *Writer) commitPacked(ctx context.Context) bool {
	s, ref := w.s, w.ref
	ref.Length = w.next
	if int64(w.filled) != w.next || !s.config.isSmall(ref.geometry()) {
		return false
	}

	s.index.mu.Lock()
	absent := !s.index.packed.loading && s.index.isAbsent(ref.File)
	ref.Pinned = w.file.pinned
	s.index.mu.Unlock()

	return absent && s.fillPacked(ctx, &ref, (*w.buffer)[:w.filled], min(s.config.FillWait, s.config.WriteWait))
}

// truncate sets the file's length to w.next, after a write that ended with a short page. Only the
// last page of a file may be short, so any blocks beyond that page are left over from an earlier
// write attempt, and truncate drops them.
func (w *Writer) truncate() error {
	s, f := w.s, w.file
	last, _ := w.unboundedGeometry().locate(w.next - 1)
	var idle []blockHandle

	s.index.mu.Lock()
	for index := range f.busy {
		if index > last {
			s.index.mu.Unlock()
			return dfs.Errorf(dfs.Conflict, "write", w.ref.describe(),
				"the write ends at %d, but block %d is in use: two writers are writing the same version", w.next, index)
		}
	}

	for _, index := range f.indexes() {
		if b := f.blocks.get(index); index > last && s.index.dropBlock(f, b) {
			idle = append(idle, blockHandle{f, b})
		}
	}

	f.geometry.length = w.next
	s.index.mu.Unlock()

	for _, x := range idle {
		s.disk.reclaimBlock(x.file, x.block)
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

		s.index.mu.Lock()
		b, known := w.file.pairs[t], s.disk.dirs[t].has(subdir(w.file.id))
		if kept := b != nil && b.refs > 0; kept {
			s.index.retainPair(w.file, b)
		} else {
			b = nil
		}
		s.index.mu.Unlock()

		if err := s.disk.syncErasure(ctx, w.file, t, b != nil, known); err != nil {
			return err
		}
	}
	return nil
}

// writeRecords writes the page records of the writer's blocks on one tier, and then the header. For
// unpersisted data it syncs the data file first, and the meta file and the directory afterwards.
func (w *Writer) writeRecords(ctx context.Context, tierIndex int, g geometry, persisted bool) error {
	s := w.s
	bk, err := s.disk.acquirePair(ctx, w.file, tierIndex)
	if err != nil {
		return err
	}
	defer s.disk.releasePair(bk)

	name := s.disk.pairPath(tierIndex, w.file.id)
	if !persisted {
		if err := bk.data.Sync(); err != nil {
			return s.disk.diskError(tierIndex, err, "sync", name+dataSuffix)
		}
	}

	for _, b := range w.blocks {
		if b.tier != tierIndex {
			continue
		}
		if _, err := bk.meta.WriteAt(encodeBlockRecords(w.file.id, g, b), g.recordOffset(b.index, 0)); err != nil {
			return s.disk.diskError(tierIndex, err, "write records", name+metaSuffix)
		}
	}

	if err := s.disk.writeHeader(ctx, bk, persisted); err != nil {
		return s.disk.diskError(tierIndex, err, "write header", name+metaSuffix)
	}
	if persisted {
		return nil
	}
	return s.disk.syncPair(bk)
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

// publish adds the written blocks to the index, which makes them readable and, if persisted,
// evictable. If the tier of any block is no longer writable, publish fails and adds no blocks.
//
// The busy markers must be cleared in the same critical section. Otherwise Free could find a
// published block still busy and leave it for this writer to reclaim, which the writer never does.
func (w *Writer) publish(persisted bool) (complete []uint32, err error) {
	s := w.s
	s.index.mu.Lock()
	for _, b := range w.blocks {
		if failed := s.tiers[b.tier].Writable(); failed != nil {
			s.index.mu.Unlock()
			return nil, dfs.Errorf(dfs.Unavailable, "write", w.ref.describe(), "tier %s failed during the write: %v",
				s.tiers[b.tier].Name(), failed)
		}
	}

	blocks := w.blocks
	w.blocks = nil
	if persisted && !w.file.persisted {
		w.file.persisted = true
		w.file.account(0)
		s.index.recordAllBlocks(w.file)
	}

	var wake []func()
	for _, b := range blocks {
		s.index.linkBlock(w.file, b)
		w.file.share.policies[b.tier].Add(b.id(w.file), b.used)
		w.file.share.usage.access(b.slot, b.place(&w.ref), true, s.h.Now())
		if s.index.isComplete(w.file, b) {
			s.index.recordChange(b.id(w.file), true)
			complete = append(complete, b.index)
		}
		wake = append(wake, s.index.clearBusyLocked(w.file, b.index))
	}
	s.index.mu.Unlock()

	for _, end := range wake {
		end()
	}
	return complete, nil
}
