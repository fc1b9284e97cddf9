package content

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/server"
	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
)

// wholeFile, as the keep argument of stage, copies the entire file.
const wholeFile = math.MaxInt64

// Write handles a WRITE request. It can return both a count and an error for a short write.
//
// The mount does not enable the kernel's writeback cache, so each write(2) arrives at once. Only
// pages modified through mmap arrive later, and the kernel may send those through any open handle
// of the file.
func (h *Handle) Write(in *fuse.WriteIn, p []byte) (n int, err error) {
	if err := h.checkLocks(); err != nil {
		return 0, err
	}

	f := h.use()
	offset := int64(in.Offset)
	defer h.markWritten()

	f.lock()
	defer f.unlock()

	switch {
	case in.WriteFlags&fuse.WRITE_CACHE != 0:
		n, err = f.spillingIfFull(func() (int, error) { return writeMappedPages(f, p, offset) })
		if err != nil { // The application may never ask for the result.
			f.env.Log.Error("a write through a mapping is lost", "file", f.env.nameOf(f.node), "offset", offset,
				"error", err)
		}
		return n, err
	case in.Flags&syscall.O_APPEND != 0:
		// Use the request's flags and not those from open, because F_SETFL can change O_APPEND.
		return appendOnce(f, &in.InHeader, p, offset)
	}

	if err := f.stageLatest(wholeFile); err != nil {
		return 0, err
	}

	n, err = f.spillingIfFull(func() (int, error) { return f.writeCopy(p, offset) })
	if n > 0 {
		f.changes.Wrote(offset, offset+int64(n))
	}
	return n, err
}

// markWritten records that this handle has made some of the file's unflushed changes, so that it
// returns EIO if those are later discarded.
func (h *Handle) markWritten() {
	if epoch := h.file.epoch.Load() + 1; h.wroteEpoch.Load() != epoch {
		h.wroteEpoch.Store(epoch)
	}
}

// appendOnce writes p at the end of the local copy. kernelEnd is the file length that the kernel
// has cached, which can differ from the copy's length. The request ID is saved together with the
// new length, so a request that is resent after a crash is not applied twice. mu is held.
func appendOnce(f *File, request *fuse.InHeader, p []byte, kernelEnd int64) (int, error) {
	if server.IsResent(request) && f.lastAppend.request == server.RequestID(request) {
		return f.lastAppend.bytes, nil
	}
	if err := f.stageLatest(wholeFile); err != nil {
		return 0, err
	}

	n, err := f.spillingIfFull(func() (int, error) { return f.writeCopy(p, f.status.Length) })
	if end := f.status.Length - int64(n); n > 0 {
		f.changes.Appended(end)
		f.lastAppend = appendResult{server.RequestID(request), n}
		if kernelEnd != end { // the kernel has cached the bytes at the wrong offset
			f.markPagesStale()
		}
	}
	return n, err
}

// writeMappedPages writes pages that an application has modified through a shared mapping. The
// kernel sends whole pages, so only the bytes that differ from the pages' earlier content are
// recorded as changes. mu is held.
func writeMappedPages(f *File, p []byte, offset int64) (int, error) {
	f.trackChanges()
	if err := f.stage(f.status.Length); err != nil {
		// Do not use stageLatest. The changed bytes can be found only by comparing with the version
		// that was mapped.
		return 0, err
	}

	current := make([]byte, len(p))
	if err := f.openReaderLocked(); err != nil {
		return 0, err
	}
	if _, err := f.readCopy(context.Background(), current, offset); err != nil {
		return 0, err
	}

	cached := current
	if f.pages.superseded.File != nil {
		if f.pages.supersededGaps.Within(offset, offset+int64(len(p))).HasRemote() {
			return 0, dfs.Errorf(dfs.Stale, "write", f.env.nameOf(f.node),
				"another client has replaced the mapped version")
		}
		cached = make([]byte, len(p))
		if err := merge.ReadPadded(f.pages.superseded.File, cached, offset); err != nil {
			return 0, stagingError(err)
		}
	}

	if bytes.Equal(p, cached) {
		return len(p), nil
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

	if _, err := f.writeCopy(current[:end], offset); err != nil {
		return 0, err
	}

	for _, span := range changed {
		f.changes.Wrote(span[0], span[1])
	}
	return len(p), nil
}

// Allocate implements fallocate(2) on the local copy.
func (h *Handle) Allocate(mode uint32, offset, n int64) error {
	if err := h.checkLocks(); err != nil {
		return err
	}

	f := h.file
	defer h.markWritten()

	f.lock()
	defer f.unlock()

	if err := f.stageLatest(wholeFile); err != nil {
		return err
	}

	length := max(f.status.Length, offset+n)
	if mode&unix.FALLOC_FL_KEEP_SIZE != 0 {
		length = f.status.Length
	}
	if err := f.limitGaps(); err != nil {
		return err
	}

	// Bytes that extend the file count as stored, so that writing them cannot exceed the staging
	// limit. Existing gaps stay gaps unless they are zeroed.
	gaps, end := f.gaps, min(offset+n, length)
	zeroes := mode&(unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_ZERO_RANGE) != 0
	if zeroes {
		f.aboutToChange(offset)
		gaps = gaps.Without(offset, end)
	}

	if mode&unix.FALLOC_FL_PUNCH_HOLE != 0 && end-offset >= minHoleBytes && f.backingState == NoBacking {
		gaps = gaps.With(sparse.Gap{Start: offset, End: end})
	}

	allocate := func() error { return unix.Fallocate(int(f.copy.Fd()), mode, offset, n) }
	if err := f.reshape(length, gaps, allocate); err != nil {
		return err
	}
	if zeroes {
		f.changes.Wrote(offset, min(offset+n, length))
	}
	if length > f.status.Length {
		f.changes.Truncated(length)
	}

	f.markModified(length)
	return nil
}

// Truncate implements ftruncate(2), and the truncation that the kernel requests after an open(2)
// with O_TRUNC. The new length is flushed with the writes that follow, so other clients never see
// the empty file in between. The kernel sends no FLUSH for a read-only handle, so in that case
// Truncate flushes at once.
func (h *Handle) Truncate(length int64) error {
	f := h.file
	err := f.Truncate(length, f.env.statQuickly(f.node))
	if err == nil && !h.writable {
		err = f.Flush()
	}
	return err
}

// TruncatePath implements truncate(2). It flushes at once unless the file is open, in which case
// the length is flushed with the other handles' writes.
func (f *File) TruncatePath(length int64, current *dfs.FileStatus) error {
	f.lock()
	f.acquire(current)
	f.unlock()
	defer f.release(false)

	if err := f.Truncate(length, current); err != nil {
		return err
	}

	f.lock()
	defer f.unlock()

	if f.handles > 1 {
		return nil
	}
	return f.flushLocked()
}

// Truncate sets the length of an open file.
//
// current is the file's status in the cluster, or nil. The truncation is considered to happen after
// that version was written, so the two do not conflict.
func (f *File) Truncate(length int64, current *dfs.FileStatus) error {
	f.lock()
	defer f.unlock()

	if current != nil && length > 0 && !f.mergeEarly(current) && f.isOutdated(current) {
		if err := f.advance(current); err != nil {
			return err
		}
	}

	if err := f.stageLatest(length); err != nil {
		return err
	}
	if err := f.limitGaps(); err != nil {
		return err
	}

	f.aboutToChange(length)
	f.run.end = min(f.run.end, length)
	truncate := func() error { return stagingError(f.copy.Truncate(length)) }
	if err := f.reshape(length, f.gapsAtLength(length), truncate); err != nil {
		return err
	}

	f.markModified(length)
	if length == 0 && current != nil && current.ID == f.status.ID && current.Version > f.status.Version &&
		f.state == Dirty {
		f.rebase(current, 0)
	}

	f.changes.Truncated(length)
	return nil
}

// Detach prepares for the removal of the file's last link, after which the cluster and the under
// store drop its data. If a handle can still read the file, Detach copies what is not local yet
// into the staging directory.
func (f *File) Detach() error {
	f.mu.RLock()
	// An open backing file stays readable after the file is removed.
	needed := f.handles > 0 && !f.backingState.usable() && f.needsReader()
	f.mu.RUnlock()

	if !needed {
		return nil
	}

	f.lock()
	defer f.unlock()

	if f.handles == 0 || f.backingState.usable() {
		return nil
	}

	err := f.stage(f.status.Length)
	if slices.ContainsFunc(f.env.handlesOf(f), func(h *Handle) bool { return !h.writeOnly }) {
		for _, g := range f.gaps {
			if g.Remote && err == nil {
				err = f.fillGap(g)
			}
		}
	}

	if dfs.IsKind(err, dfs.Stale) {
		return nil // another client has already removed the version
	}
	return err
}

// spillingIfFull calls write. If the staging space is full, it makes room with spill and calls
// write again. The spill can merge in another client's changes. The caller has called lock.
func (f *File) spillingIfFull(write func() (int, error)) (int, error) {
	n, err := write()
	if n > 0 || !dfs.IsKind(err, dfs.NoSpace) || !f.state.hasCopy() {
		return n, err
	}
	if spilled, failure := f.spill(); !spilled {
		return 0, cmp.Or(failure, err)
	}
	f.trackChanges()
	return write()
}

// writeCopy writes p to the local copy. It reserves staging space first, and releases any part that
// a short write did not use. The caller has called lock, and records the write in f.changes.
func (f *File) writeCopy(p []byte, offset int64) (int, error) {
	end := offset + int64(len(p))
	if end > staging.MaxFileBytes {
		return 0, syscall.EFBIG
	}

	if err := f.limitGaps(); err != nil {
		return 0, err
	}

	reserved := max(f.status.Length, end) - f.gapsAfterWrite(offset, end).Bytes()
	if err := f.env.Staging.Resize(f.stagedBytes(), reserved); err != nil {
		return 0, err
	}

	f.aboutToChange(offset)
	n, err := f.copy.WriteAt(p, offset)
	end = offset + int64(n)
	if n > 0 {
		f.gaps = f.gapsAfterWrite(offset, end)
		f.markModified(max(f.status.Length, end))
		f.wrote(offset, end)
	}

	f.env.Staging.Adjust(f.stagedBytes() - reserved)
	return n, stagingError(err)
}

// markModified marks the file dirty, and sets its length and mtime after a change to the local
// copy. The caller has already reserved staging space for that length. mu is held.
func (f *File) markModified(length int64) {
	if !f.state.unflushed() {
		f.lockLosses = filelock.For(f.env.Client).Losses()
		f.state.set(Dirty)
		if due := time.Now().Add(backgroundFlushDelay); due.After(f.flushAt) {
			f.flushAt = due
		}
	}
	f.status.Length = length
	f.status.ModTime = time.Now()
	f.changes.Written, f.changes.ModTimeSet = f.status.ModTime, false
}

// trackChanges resets f.changes, unless it already describes unflushed changes. It must be called
// before the local copy is modified. mu is held.
func (f *File) trackChanges() {
	if !f.state.unflushed() {
		f.changes = merge.New(f.status)
		f.changes.Rewritten = f.emptied == f.status.File()
	}
}

// stageLatest prepares the file for a write by calling trackChanges and stage. If another client
// has overwritten the open version, so that it can no longer be fetched, stageLatest copies the
// current version instead. mu is held.
func (f *File) stageLatest(keep int64) error {
	if !f.state.unflushed() {
		if err := f.env.Staging.Admit(); err != nil {
			return err
		}
	}

	for round := 1; ; round++ {
		f.trackChanges()
		err := f.stage(keep)
		if !dfs.IsKind(err, dfs.Stale) || round == maxFlushRounds {
			return err
		}

		s := f.env.statQuickly(f.node, client.WithSyncInterval(0))
		if s == nil || s.ID != f.status.ID {
			return err
		}

		if !f.isOutdated(s) {
			// The under store already has the new version, but the master has not recorded it yet.
			// Wait and retry.
			_ = conflictBackoff.Wait(context.Background(), f.env.Host, round)
		} else if err := f.advance(s); err != nil {
			return err
		}
	}
}

// advance switches the open file to s, a newer version. The file must have no unflushed changes. mu
// is held.
func (f *File) advance(s *dfs.FileStatus) (err error) {
	if f.backingState != NoBacking {
		_, err = f.updateBacking(s)
	} else {
		f.acquire(s)
		f.handles--
	}
	f.markPagesStale()
	return err
}

// stage creates a local copy of the first keep bytes, unless there is a copy. The copy of a large
// file consists of one remote gap. mu is held.
func (f *File) stage(keep int64) error {
	if f.state.hasCopy() {
		return nil
	}

	keep = min(keep, f.status.Length)
	create, stored := fetchCopy, keep
	if f.backingState == Shared {
		create = adoptBacking
	} else if f.leavesRemote(f.status, keep) {
		create, stored = referToBase, 0
	}

	// Reserving first makes a file that does not fit fail before it is fetched.
	if err := f.env.Staging.Resize(0, stored); err != nil {
		return err
	}
	if err := create(f, keep); err != nil {
		f.env.Staging.Adjust(-stored)
		return err
	}

	f.state.set(Clean)
	// Copy the status, because it may be shared and markModified changes it in place.
	f.status = new(*f.status)
	f.status.Length = keep
	f.served.Store(true) // Writes will build on this version, so SwitchVersion must not replace it.
	return nil
}

// leavesRemote reports whether a copy should refer to the first bytes of version s instead of
// storing them. An unpersisted file is stored if it fits, because each flush has to read all of it.
// mu is held.
func (f *File) leavesRemote(s *dfs.FileStatus, bytes int64) bool {
	free := f.env.Staging.Free()
	return f.backingState == NoBacking && !s.Unreadable && bytes > 0 &&
		((bytes >= minRemoteBytes && s.Persist == dfs.Persisted) || bytes > free/2)
}

// referToBase sets f.copy to a staging file whose keep bytes are a remote gap.
func referToBase(f *File, keep int64) (err error) {
	f.copy, err = f.env.emptyCopy(keep)
	if err == nil {
		f.gaps = sparse.Gaps{{End: keep, Remote: true}}
	}
	return err
}

// fetchCopy sets f.copy to a staging file with the first keep bytes of the open version.
func fetchCopy(f *File, keep int64) error {
	file, err := f.env.Staging.Create()
	if err != nil {
		return err
	}

	if keep > 0 {
		if err := fetch(f.env.Client, f.status, file, keep); err != nil {
			f.env.Staging.Discard(file)
			return err
		}
	}

	f.copy = file
	f.closeReader()
	return nil
}

// fetch copies the first n bytes of a version to w. It opens its own reader, so that it does not
// disturb the readahead of concurrent reads.
func fetch(c *client.Client, status *dfs.FileStatus, w io.Writer, n int64) error {
	ctx := context.Background()
	s := *status
	if s.Unreadable {
		// The status was fetched as a user who can write the file but not read it. Check whether
		// the mount's own user can read it. That is safe, because the kernel still refuses the
		// writer's reads.
		own, err := c.Stat(ctx, string(s.Path))
		s.Unreadable = err != nil || own.ID != s.ID || own.Unreadable
	}

	r, err := c.OpenStatus(ctx, &s, client.WithThisVersion())
	if err != nil {
		return err
	}
	defer r.Close()

	if _, err = io.CopyN(w, r, n); errors.Is(err, io.EOF) {
		return dfs.Errorf(dfs.Stale, "stage", s.Name, "the file changed while it was being copied: open it again")
	}
	return err
}

// stagingError reports an error of the local disk as NoSpace. It returns nil for nil.
func stagingError(err error) error {
	if err == nil {
		return nil
	}
	return dfs.Errorf(dfs.NoSpace, "stage", "", "%v", err)
}
