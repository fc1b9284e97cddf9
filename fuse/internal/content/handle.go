package content

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// maxVersionSwitches bounds how often one read moves on to a newer version.
const maxVersionSwitches = 5

// Handle is an open file description. Permissions are checked only at open, as POSIX requires.
type Handle struct {
	handle.Header
	file      *File
	writable  bool
	writeOnly bool

	// droppedPagesFor is the version that this handle opened, if the open told the kernel to drop
	// the file's cached pages. Otherwise it is zero.
	droppedPagesFor dfs.FileVersion
	firstUse        sync.Once

	wroteEpoch  atomic.Uint64 // 1 + the file's epoch at the last write; 0 if there was none
	interrupted atomic.Bool
	failed      atomic.Bool // its writes were discarded, so requests return EIO

	locker atomic.Pointer[filelock.Handle] // nil until the first lock
	// The handle table's mutex guards lockOwners and holdsLocks, which are kept only for recovery.
	lockOwners []lockOwner
	holdsLocks bool
}

// Node returns the handle's node.
func (h *Handle) Node() *inode.Node { return h.file.node }

// Writable reports whether the handle was opened for writing.
func (h *Handle) Writable() bool { return h.writable }

// use returns the handle's file. On the first call it also records that the kernel has dropped the
// file's old pages, if the open asked for that. The kernel does not report when it has dropped
// them, but it always does so before sending the handle's first request.
func (h *Handle) use() *File {
	if h.droppedPagesFor != (dfs.FileVersion{}) {
		h.firstUse.Do(func() { h.file.pagesDropped(h.droppedPagesFor) })
	}
	return h.file
}

// fail makes further requests return EIO.
func (h *Handle) fail() {
	h.failed.Store(true)
	h.file.env.Handles.Update(h, nil)
}

// Read fills p from offset. The result is short only at the end of the file, because the kernel
// takes any short read for the end and fills the page with zeros.
func (h *Handle) Read(p []byte, offset int64) (int, error) {
	if err := h.checkLocks(); err != nil {
		return 0, err
	}
	for switches := 0; ; switches++ {
		n, version, err := readOpenVersion(h.use(), p, offset)
		if !dfs.IsKind(err, dfs.Stale) || switches == maxVersionSwitches || !h.SwitchVersion(version) {
			return n, err
		}
	}
}

// readOpenVersion reads from the copy or the workers, and returns the version that it used.
func readOpenVersion(f *File, p []byte, offset int64) (n int, _ dfs.FileVersion, err error) {
	ctx := context.Background()
	f.mu.RLock()

	// Try the fast path for small files. Files that are eligible for passthrough skip it, because
	// only f.reader records the checksum verification that passthrough requires.
	if f.state == Remote && f.reader == nil && f.handles > 0 && offset == 0 &&
		f.env.Passthrough.Verification(f.status) == nil &&
		fuseclient.For(f.env.Client).ReadSmallFile(ctx, f.status, p, nil) {
		defer f.mu.RUnlock()
		f.served.Store(true)
		return int(f.status.Length), f.status.File(), nil
	}

	// Loop, because opening a newer version can close the reader while mu is released.
	for f.needsReader() && f.reader == nil {
		version := f.status.File()
		f.mu.RUnlock()
		if err := openReader(f); err != nil {
			return 0, version, err
		}
		f.mu.RLock()
	}
	defer f.mu.RUnlock()

	if f.state.hasCopy() {
		n, err = f.readCopy(ctx, p, offset)
	} else {
		n, err = f.reader.ReadRange(ctx, p, offset)
	}

	if errors.Is(err, io.EOF) {
		err = nil
	}
	if err == nil && !f.served.Load() { // loading first avoids cache-line contention between readers
		f.served.Store(true)
	}
	return n, f.status.File(), err
}

func openReader(f *File) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.handles == 0 {
		return dfs.Errorf(dfs.Stale, "read", "", "the file is not open")
	}
	return f.openReaderLocked()
}

// SwitchVersion handles a read that failed because its version no longer exists. The argument stale
// is that version. SwitchVersion switches the open file to whatever is now at its path, and reports
// whether the read should be retried. It refuses if the kernel has already received bytes of the
// old version that the new one may lack, or if the path now holds another file with different
// permissions.
func (h *Handle) SwitchVersion(stale dfs.FileVersion) bool {
	f, env := h.file, h.file.env
	f.lock()
	defer f.unlock()

	if f.handles == 0 || !f.needsReader() || f.status.File() != stale {
		return f.handles > 0 // Another request has already switched versions, or the file is closed.
	}

	path, err := env.Inodes.Path(f.node)
	if err != nil {
		return false
	}

	ctx := context.Background()
	s, err := env.Client.Stat(ctx, string(cmp.Or(f.movedTo, path)), client.WithSyncInterval(0))
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && s.ID != stale.Inode) {
		if moved, failure := fuseclient.For(env.Client).StatInode(ctx, stale.Inode); failure == nil {
			// Another client has renamed the file.
			s = moved
			err = nil
			f.movedTo = moved.Path
		}
	}

	switch {
	case err != nil:
		return false
	case s.File() == stale && !f.state.hasCopy():
		// A rename has moved the version's object in the under store.
		f.closeReader()
		s = new(*s)
		s.Unreadable, f.status = f.status.Unreadable, s // Permissions are checked only at open.
		return true
	case f.state.hasCopy():
		return f.replaceBase(s)
	case s.IsDir() || !s.Completed || s.Symlink()+s.Special() != "",
		f.served.Load() && !f.isExtendedBy(s):
		return false
	}

	if s.ID != f.status.ID && !s.SamePermissions(f.status) {
		return false
	}

	f.closeReader()
	f.status = s
	env.Inodes.Rebind(f.node, s.ID)
	env.Kernel.InvalidateAttributes(f.node.ID) // the kernel reads only up to its cached length
	return true
}

// replaceBase handles a failure to read a remote gap, and reports whether the read should be
// retried. s is the current status at the file's path. As for a write, the file moves on to a newer
// version. mu is held.
func (f *File) replaceBase(s *dfs.FileStatus) bool {
	if s.File() == f.status.File() { // The file was renamed since the reader was opened.
		f.closeReader()
		return true
	}
	return f.mergeEarly(s) || (f.isOutdated(s) && f.advance(s) == nil)
}

// SeekExtent implements SEEK_DATA and SEEK_HOLE. Only a local copy without remote gaps reports
// holes.
func (h *Handle) SeekExtent(offset int64, whence int) (int64, error) {
	f := h.file
	f.mu.RLock()
	defer f.mu.RUnlock()

	switch {
	case whence != unix.SEEK_DATA && whence != unix.SEEK_HOLE:
		return 0, syscall.EINVAL
	case offset < 0 || offset >= f.status.Length:
		return 0, syscall.ENXIO
	case !f.needsReader():
		// Seeking is safe, because all other I/O on the copy uses explicit offsets.
		return unix.Seek(int(f.copy.Fd()), offset, whence)
	case whence == unix.SEEK_HOLE:
		return f.status.Length, nil
	}
	return offset, nil
}

// Flush implements close(2) and fsync(2). See File.Flush.
func (h *Handle) Flush() error {
	if err := h.checkLocks(); err != nil {
		return err
	}
	// If the flush merges in another client's writes, later reads must see them.
	defer h.file.dropStalePages()
	return h.use().Flush()
}

// Interrupt records that the application has stopped waiting for a flush.
func (h *Handle) Interrupt() { h.interrupted.Store(true) }

// StillInterrupted reports whether a flush that the application has stopped waiting for is still
// running.
func (h *Handle) StillInterrupted() bool {
	if !h.interrupted.Load() {
		return false
	}
	h.file.mu.RLock()
	defer h.file.mu.RUnlock()
	h.interrupted.Store(h.file.uploading)
	return h.file.uploading
}

// Release closes the handle and releases its locks. The caller has removed it from the handle
// table.
func (h *Handle) Release() {
	_ = h.checkLocks() // If the handle has lost a lock, this prevents its writes from being flushed below.
	h.file.release(h.writable)
	if locker := h.locker.Load(); locker != nil {
		for _, id := range h.file.locked.get() {
			filelock.For(h.file.env.Client).UnlockAll(context.Background(), id, locker)
		}
	}
}
