package content

import (
	"bytes"
	"context"
	"math"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/dfs"
)

// wholeFile, as the keep argument of prepareChange, asks for the entire file.
const wholeFile = math.MaxInt64

// appendResult records the request ID and size of a file's most recent append, so that a restarted
// daemon recognizes it when the kernel resends it. One is enough, because the kernel sends appends
// to a file one at a time.
type appendResult struct {
	request uint64
	bytes   int
}

// Write handles a WRITE request.
//
// The mount does not enable the kernel's writeback cache, so each write(2) arrives at once. Only
// pages modified through mmap arrive later, and the kernel may send those through any open handle
// of the file.
func (h *Handle) Write(in *fuse.WriteIn, p []byte) error {
	if err := h.checkUsable(); err != nil {
		return err
	}

	f, offset := h.file, int64(in.Offset)
	previous := f.openPart() // Waiting for a flush must not count as a gap.
	if h.Direct() && in.WriteFlags&fuse.WRITE_CACHE == 0 {
		f.catchUpBeforeDirectWrite()
		defer f.dropOutdatedPages()
	}

	pagesDropped := f.watchPages()
	f.lockForWrite()
	defer f.unlock()

	if err := f.flushIfDropped(offset); err != nil {
		return err
	}

	switch {
	case in.WriteFlags&fuse.WRITE_CACHE != 0:
		err := f.spillingIfFull(func() error { return h.writeMappedPages(p, offset) })
		if err != nil { // The application may never ask for the result.
			f.env.Log.Error("a write through a mapping is lost", "file", f.name(), "offset", offset, "error", err)
		}
		return err
	case in.Flags&syscall.O_APPEND != 0:
		// Use the request's flags and not those from open, because F_SETFL can change O_APPEND.
		return f.spillingIfFull(func() error { return h.appendOnce(&in.InHeader, p, offset, previous) })
	}

	return f.spillingIfFull(func() error {
		d, err := f.prepareChange(wholeFile)
		if err != nil {
			return err
		}
		if f.isOldEnd(offset, d.copy.Length()) {
			return dfs.Errorf(dfs.Stale, "write", f.name(), "the file was replaced by a shorter one: open it again")
		}

		write := func() error {
			return h.writeCopy(d, p, offset, func() { d.changes.Wrote(offset, offset+int64(len(p))) })
		}
		if h.Direct() {
			f.keepOverwritten(offset, len(p))
			return f.bypassPages(min(offset, d.copy.Length()), !h.otherNode, write)
		}

		raced := handle.IsResent(&in.InHeader) || pagesDropped()
		if raced {
			f.keepOverwritten(offset, len(p))
			defer f.update(func() { f.markPagesOutdatedLocked(offset, f.reportedLocked(), staging.Content{}) })
		}
		return write()
	})
}

// catchUpBeforeDirectWrite lets a clean file that has readers catch up with other clients' appends,
// so that a merge need not move this mount's append after a reader has seen it.
func (f *File) catchUpBeforeDirectWrite() {
	f.catchUpWithAppendsIf(func() bool { return slices.ContainsFunc(f.handles, (*Handle).mayFollow) })
}

// isOldEnd reports whether offset is the length that a stale node reports, and is beyond length. A
// writer that has asked for the end of the file would fill the difference with zeros.
func (f *File) isOldEnd(offset, length int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.pages.stale && offset == f.pages.staleLength && offset > length
}

// appendOnce writes p at the end of the file. kernelEnd is the length that the kernel has cached,
// which can differ. The request ID is saved together with the new length. changing is held.
func (h *Handle) appendOnce(request *fuse.InHeader, p []byte, kernelEnd int64, previous appendPart) error {
	f, o := h.file, h.file.open
	this := appendResult{handle.RequestID(request), len(p)}
	if handle.IsResent(request) && o.lastAppend == this {
		return nil
	}

	d, err := f.prepareChange(wholeFile)
	if err != nil {
		return err
	}

	continues, err := h.continuesFlushed(previous, request.Pid)
	if err != nil {
		return err
	}

	end := d.copy.Length()
	f.update(func() {
		d.tail = max(d.tail, tailUnread)
		if !h.Direct() || f.backing != nil {
			d.tail = tailRead
		}
	})

	write := func() error {
		return h.writeCopy(d, p, end, func() {
			d.changes.Appended(end)
			if continues {
				d.changes.PinTail()
			}
			o.lastAppend = this
			h.noteAppend(request.Pid, kernelEnd, len(p))
		})
	}

	if h.Direct() {
		err = f.bypassPages(min(kernelEnd, end), false, write)
	} else {
		err = write()
	}

	if err == nil && kernelEnd != end { // The kernel has the wrong length, and may have cached the bytes there.
		f.update(func() {
			f.markPagesOutdatedLocked(min(kernelEnd, end), f.reportedLocked(), o.content())
			f.pages.grown = true
		})
	}
	return err
}

// writeMappedPages writes pages that an application has modified through a shared mapping. The
// kernel sends whole pages, so only the bytes that differ from the pages' earlier content are
// recorded as changes. changing is held.
func (h *Handle) writeMappedPages(p []byte, offset int64) error {
	f := h.file
	// Do not use prepareChange. The changed bytes can be found only by comparing with the version
	// that was mapped.
	d, err := f.stage(wholeFile)
	if err != nil {
		return err
	}

	current := make([]byte, len(p))
	if err := merge.ReadPadded(f.open.content(), current, offset); err != nil {
		return err
	}

	cached, err := f.cachedPages(current, offset)
	if err != nil || bytes.Equal(p, cached) {
		return err
	}

	var changed [][2]int64
	end := 0
	for i := 0; i < len(p); i++ {
		start := i
		for i < len(p) && p[i] != cached[i] {
			i++
		}
		if i > start {
			copy(current[start:i], p[start:i])
			changed, end = append(changed, [2]int64{offset + int64(start), offset + int64(i)}), i
		}
	}

	return h.writeCopy(d, current[:end], offset, func() {
		for _, span := range changed {
			d.changes.Wrote(span[0], span[1])
		}
	})
}

// cachedPages returns what the kernel has read into the pages for which the file now has current.
func (f *File) cachedPages(current []byte, offset int64) ([]byte, error) {
	f.mu.Lock()
	superseded, overwritten := f.pages.superseded, f.pages.overwritten
	superseded.Copy.Retain()
	f.mu.Unlock()
	defer superseded.Copy.Release()

	cached := slices.Clone(current)
	if superseded.Base != nil {
		if err := merge.ReadPadded(superseded, cached, offset); err != nil {
			return nil, err
		}
	}

	for _, r := range slices.Backward(overwritten) {
		start := max(offset, r.offset)
		if start < offset+int64(len(cached)) && start < r.offset+int64(len(r.bytes)) {
			copy(cached[start-offset:], r.bytes[start-r.offset:])
		}
	}
	return cached, nil
}

// writeCopy writes p to the copy and the backing file. If that succeeds, it calls record to add the
// write to d.changes. changing is held.
func (h *Handle) writeCopy(d *draft, p []byte, offset int64, record func()) error {
	f, end := h.file, offset+int64(len(p))
	if err := f.reserveBacking(end); err != nil {
		return err
	}

	_, err := f.open.content().WriteAt(p, offset)
	d.flusher.Changed(offset, end)
	if err != nil {
		return err
	}

	record()
	h.markModified(d)
	f.changeBacking(offset, func(b BackingFile) error {
		_, err := b.WriteAt(p, offset)
		return err
	})

	// A stream keeps other clients from writing, so it must not outlast a lock.
	if !f.locks.used.Load() && d.flusher.Wrote(f.pending(), offset, end) {
		// A background flush would publish part of the file, and the stream would have to copy
		// that.
		d.flushAt = f.env.Host.Now().Add(backgroundFlushDelay)
		if !d.changes.HasTail() {
			d.flushAt = f.env.Host.Now().Add(streamPause)
		}
		f.update(func() { d.streamed = true })

		if d.copy.Dropped() > 0 || f.env.Staging.IsTight() {
			_, err = f.dropUploaded()
		}
	}
	return err
}

// spillingIfFull calls write. If the staging space is full, it makes room and calls write again.
// changing is held.
func (f *File) spillingIfFull(write func() error) (err error) {
	defer func() { f.open.writeFailed = f.open.writeFailed || err != nil }()

	err = write()
	if !dfs.IsKind(err, dfs.NoSpace) || f.open.draft == nil {
		return err
	}

	spilled, failure := f.spill()
	if failure != nil {
		return failure
	} else if spilled {
		err = write()
	}

	// Other files may hold the space only until their uploads end, which an outage delays.
	for again := true; again && staging.IsFull(err); {
		again = f.env.largeUploads.Load() > 0
		if again {
			_ = f.env.Host.Sleep(context.Background(), spacePollInterval)
		}
		err = write()
	}
	return err
}

// spacePollInterval is how often a write that waits for staging space tries again.
const spacePollInterval = 50 * time.Millisecond

// countIfLarge counts the dirty file in Env.largeUploads, if it is large, until done is called.
// changing is held.
func (f *File) countIfLarge() (done func()) {
	if f.open.draft.copy.StoredBytes() < largeUploadBytes {
		return func() {}
	}

	f.env.largeUploads.Add(1)
	return func() { f.env.largeUploads.Add(-1) }
}

// largeUploadBytes is the staging space from which an upload is worth waiting for.
const largeUploadBytes = 1 << 20

// spill frees the file's staging space, so that a file can be larger than that space. It reports
// whether it did. Unless it can drop what is being uploaded, it flushes the file, and replaces the
// copy by one that stores nothing. changing is held.
func (f *File) spill() (bool, error) {
	// A flush for each few bytes would be too slow, so fail if other files occupy most of the
	// space, or of a full disk.
	const minShare, minDiskBytes = 16, 256 << 20
	o, dir := f.open, f.env.Staging
	if o.draft.copy.Dropped() > 0 {
		return f.dropUploaded()
	}
	if o.draft.copy.StoredBytes() <= min(dir.Limit, max(dir.Limit-dir.Free(), minDiskBytes))/minShare {
		return false, nil
	}
	if dropped, err := f.dropUploaded(); dropped || err != nil {
		return dropped, err
	}

	if err := f.flush(); err != nil {
		return false, err
	}
	if _, removed := o.locator.Place(); removed {
		return false, nil
	}

	old, err := f.emptyCopy()
	old.Release()
	return err == nil, err
}

// dropUploaded frees the staging space of a file that is written from start to end, as far as its
// upload has come. It reports whether that has freed any. changing is held.
func (f *File) dropUploaded() (bool, error) {
	d := f.open.draft
	if _, removed := f.open.locator.Place(); removed || !d.dirty || f.backing != nil || f.locks.used.Load() {
		return false, nil
	}

	defer f.countIfLarge()()
	end, err := d.flusher.Drain(context.Background(), f.pending())
	if end <= d.copy.Dropped() || err != nil {
		return false, err
	}

	f.update(func() { d.streamed = true })
	return d.copy.Drop(end, f.save) == nil, nil
}

// Allocate implements fallocate(2) for the range [start, end). With zero set, the range becomes a
// hole. With keepSize set, the file does not grow.
func (h *Handle) Allocate(start, end int64, zero, keepSize bool) error {
	if err := h.checkUsable(); err != nil {
		return err
	}

	f := h.file
	f.lockForWrite()
	defer f.unlock()

	if zero {
		if err := f.flushIfDropped(0); err != nil { // The upload could not start again.
			return err
		}
	}

	d, err := f.prepareChange(wholeFile)
	if err != nil {
		return err
	}

	content := f.open.content()
	length := d.copy.Length()
	if end > length && !keepSize {
		if err := f.reserveBacking(end); err != nil {
			return err
		}
		if err := content.Extend(end); err != nil {
			return err
		}

		d.changes.Truncated(end)
		h.markModified(d)
		f.changeBacking(length, func(b BackingFile) error { return b.Truncate(end) })
	}

	end = min(end, length)
	if zero && start < end {
		d.flusher.AboutToTruncate(start)
		if err := content.Zero(start, end); err != nil {
			return err
		}

		d.changes.Wrote(start, end)
		f.changeBacking(start, func(b BackingFile) error { return staging.CopyRange(b, start, content, start, end) })
	}

	h.markModified(d)
	return nil
}

// Truncate implements ftruncate(2), and the truncation that the kernel requests after an open(2)
// with O_TRUNC. The new length is flushed with the writes that follow, so other clients never see
// the empty file in between. The kernel sends no FLUSH for a read-only handle, so in that case
// Truncate flushes at once.
func (h *Handle) Truncate(length int64) error {
	f := h.file
	f.mu.Lock()
	locator := f.open.locator
	f.mu.Unlock()

	ctx, cancel := f.env.quickly()
	defer cancel()

	current, _ := locator.Stat(ctx)
	if err := h.TruncateAfter(length, current); err != nil || h.writable {
		return err
	}
	return f.Flush()
}

// TruncatePath implements truncate(2) on the file that r describes. It flushes at
// once unless the file has other writers, with whose writes the length is then flushed.
func (f *File) TruncatePath(r OpenRequest, length int64) error {
	h := &Handle{file: f, writable: true}
	f.addInternalHandle(h, r)
	defer h.Release()

	err := h.TruncateAfter(length, r.Status)
	if err != nil || f.hasHandle(func(other *Handle) bool { return other != h && other.writable }) {
		return err
	}
	return f.Flush()
}

// addInternalHandle opens the file for a request that has no handle. Unlike Open it never waits for
// the kernel to drop pages, which the kernel does not do during a truncation.
func (f *File) addInternalHandle(h *Handle, r OpenRequest) {
	f.lock()
	defer f.unlock()

	h.otherNode = r.Node != f.kernelNode()
	if f.open == nil {
		f.startOpen(h, r)
	} else {
		f.update(func() { f.handles = append(f.handles, h) })
	}
}

// TruncateAfter sets the length. current is the file's status in the cluster, or nil. The
// truncation is considered to happen after that version was written, so the two do not conflict.
func (h *Handle) TruncateAfter(length int64, current *dfs.FileStatus) error {
	f := h.file
	f.lockForWrite()
	defer f.unlock()

	if length > 0 && f.isNewer(current) {
		if err := f.advance(current, showIfAllowed); err != nil && !f.isDirty() {
			return err
		}
	}

	if length > 0 {
		if err := f.flushIfDropped(length); err != nil {
			return err
		}
	}

	d, err := f.prepareChange(length)
	if err != nil {
		return err
	}
	if err := f.reserveBacking(length); err != nil {
		return err
	}

	h.EndAnyAppend()
	before := d.copy.Length()
	d.flusher.AboutToTruncate(length)
	if err := f.open.content().Truncate(length); err != nil {
		return err
	}

	h.markModified(d)
	if length == 0 && f.isNewer(current) && d.safety == safe {
		f.rebase(current)
	}

	d.changes.Truncated(length)
	// The kernel takes the length from the reply, and drops its pages.
	f.update(func() {
		f.pages.staleLength = length
		f.pages.heldStatus = nil
		f.pages.grown = false
	})
	f.changeBacking(min(before, length), func(b BackingFile) error { return b.Truncate(length) })
	return nil
}

// isNewer reports whether s, which may be nil, is a newer version than the node's.
func (f *File) isNewer(s *dfs.FileStatus) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return s != nil && f.isNewerLocked(s)
}

// Detach prepares for the removal of the file's last link, after which the cluster and the under
// store drop its data. If a handle can still read the file, Detach copies what is not local yet
// into the staging directory. If that does not fit, the file can still be removed, and reads of the
// missing bytes return ESTALE, as after another client's removal.
func (f *File) Detach() error {
	// An open backing file stays readable after the file is removed.
	if !f.hasHandle(func(h *Handle) bool { return h.backingID == 0 }) {
		return nil
	}

	f.lock()
	defer f.unlock()

	if f.open == nil || f.IsStale() {
		return nil
	}

	// A handle that only writes needs no data, but can be reopened through /proc/self/fd.
	d, err := f.stage(wholeFile)
	if err == nil && f.hasHandle(func(h *Handle) bool { return h.readable && h.backingID == 0 }) {
		err = f.open.content().Fetch(d.copy.Length())
	}

	switch {
	case dfs.IsKind(err, dfs.NoSpace):
		f.env.Log.Warn("a file is removed while it is open, and does not fit into the staging space; "+
			"reads of data that is no longer cached will fail", "file", f.name(), "error", err)
	case !dfs.IsKind(err, dfs.Stale): // Otherwise another client has already removed the version.
		return err
	}
	return nil
}
