package content

import (
	"context"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client/filelock"
)

// Handle is an open file description. Permissions are checked only at open, as POSIX requires.
type Handle struct {
	handle.Header
	file      *File
	readable  bool
	writable  bool
	backingID int32 // not 0 if the kernel has opened the backing file
	// Reads and writes bypass the kernel's pages if either of these is set.
	otherNode bool // it was not opened through the node that has the pages; see File.checkNode
	direct    bool // it only writes, or appends; see File.Open

	wrote       bool // it has made some of the unflushed changes; guarded by File.changing
	interrupted atomic.Bool
	served      atomic.Bool // the kernel has sent a READ
	failed      atomic.Bool // its writes were discarded, so requests return EIO

	// The open of a small file either expects its pages in the kernel, or has preloaded it although
	// the kernel has read it before. The first READ clears both flags. See Env.pagesEvicted.
	expectsPages, preloaded atomic.Bool

	locker atomic.Pointer[filelock.Handle] // nil until the first lock
	// The handle table's mutex guards lockOwners and holdsLocks, which are kept only for recovery.
	lockOwners []lockOwner
	holdsLocks bool
}

// Node returns the node that has the file's pages, which may not be the one that was opened.
func (h *Handle) Node() *inode.Node { return h.file.kernelNode() }

// Writable reports whether the handle was opened for writing.
func (h *Handle) Writable() bool { return h.writable }

func (h *Handle) readsAndWrites() bool { return h.readable && h.writable }

func (h *Handle) readsOnly() bool { return h.readable && !h.writable }

// mayFollow reports whether the handle can read the appends of other handles, and makes none.
func (h *Handle) mayFollow() bool { return h.readable && !h.direct }

// Direct reports whether the kernel sends each read and write as a request.
func (h *Handle) Direct() bool { return h.otherNode || h.direct }

func (h *Handle) writesPages() bool { return h.writable && !h.Direct() }

// FillOpenReply sets the flags and the backing ID of the reply to the handle's OPEN.
func (h *Handle) FillOpenReply(out *fuse.OpenOut) {
	out.OpenFlags, out.BackingID = 0, h.backingID
	if h.backingID != 0 {
		out.OpenFlags = fuse.FOPEN_PASSTHROUGH
	} else if !h.otherNode { // A node has only one version, so an open never outdates its pages.
		out.OpenFlags = fuse.FOPEN_KEEP_CACHE
	}

	if h.Direct() {
		out.OpenFlags |= fuse.FOPEN_DIRECT_IO
	}
}

// fail makes further requests return EIO.
func (h *Handle) fail() {
	h.failed.Store(true)
	h.file.env.Handles.Update(h, nil)
}

// checkUsable returns EIO if the handle has lost a lock or its writes were discarded. It sets aside
// the changes that were made under a lost lock. While the handle's locks have expired, it blocks.
func (h *Handle) checkUsable() error {
	if h.failed.Load() {
		return syscall.EIO
	}

	f, env := h.file, h.file.env
	state := h.lockState()
	for ; state == filelock.Expired; state = h.lockState() {
		if err := f.awaitReclaim(); err != nil {
			return err
		}
	}
	if state == filelock.Held {
		return nil
	}

	if lost := env.Client.Stats().LocksLost; env.loggedLockLosses.Swap(lost) != lost {
		env.Log.Error("another client took this mount's lock while the masters were unreachable; "+
			"the file returns EIO until it is reopened", "file", f.name())
	}

	if h.Fence(filelock.For(env.Client).Losses()) {
		env.Log.Error("not flushing changes that were made under a lost lock", "file", f.name())
	}
	return syscall.EIO
}

func (h *Handle) lockState() filelock.State {
	locker := h.locker.Load()
	if locker == nil {
		return filelock.Held
	}
	return filelock.For(h.file.env.Client).State(locker)
}

func (h *Handle) hasLostLock() bool { return h.lockState() == filelock.Lost }

// Flush implements close(2) and fsync(2). See File.Flush.
func (h *Handle) Flush() error {
	if err := h.checkUsable(); err != nil {
		return err
	}
	// If the flush merges in another client's writes, later reads must see them.
	defer h.file.dropOutdatedPages()
	return h.file.Flush()
}

// Close is Flush for a thread's close(2), after which more changes are unlikely.
func (h *Handle) Close(thread uint32) error {
	if err := h.uploadIfClosedEmpty(thread); err != nil {
		return err
	}
	if err := h.Flush(); err != nil || !h.writable {
		return err
	}

	f := h.file
	f.lock()
	defer f.unlock()
	if f.open != nil {
		f.handOver()
	}
	return nil
}

// Interrupt records that the application has stopped waiting for a flush.
func (h *Handle) Interrupt() { h.interrupted.Store(true) }

// StillInterrupted reports whether a flush that the application has stopped waiting for is still
// running.
func (h *Handle) StillInterrupted() bool {
	if h.interrupted.Load() && h.file.changing.TryLock() {
		h.file.changing.Unlock()
		h.interrupted.Store(false)
	}
	return h.interrupted.Load()
}

// Release closes the handle and releases its locks. The caller has removed it from the handle
// table.
func (h *Handle) Release() {
	f := h.file
	if h.preloaded.Load() {
		f.env.pagesEvicted.Store(false)
	}

	_ = h.checkUsable() // If the handle has lost a lock, this prevents its writes from being flushed below.
	f.noteReread(h)
	f.release(h)
	if locker := h.locker.Load(); locker != nil {
		filelock.For(f.env.Client).UnlockAll(context.Background(), f.lockedInode(), locker)
	}
	f.retireIfIdle(0)
}
