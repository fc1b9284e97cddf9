package content

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
)

// This file ties flock(2) and fcntl(2) locks to the file's data. The client grants the locks.
// Changes are flushed before a lock passes to another client, and the file is refreshed when a lock
// arrives from one. Changes made under a lost lock are fenced, because flushing them could undo the
// next holder's writes.

// lockedInodes is the set of inodes on which a node has ever had locks. There can be several after
// Handle.SwitchVersion.
type lockedInodes struct{ ids atomic.Pointer[[]dfs.InodeID] }

func (l *lockedInodes) get() []dfs.InodeID {
	if ids := l.ids.Load(); ids != nil {
		return *ids
	}
	return nil
}

func (l *lockedInodes) any() bool { return l.ids.Load() != nil }

func (l *lockedInodes) add(id dfs.InodeID) {
	for {
		old := l.ids.Load()
		ids := l.get()
		if slices.Contains(ids, id) || l.ids.CompareAndSwap(old, new(append(slices.Clone(ids), id))) {
			return
		}
	}
}

// lockOwner identifies the holder of one kind of lock.
type lockOwner struct {
	id    uint64
	flock bool
}

// NeedsFlush reports whether closing the handle can have changes to flush or locks to release.
// Otherwise the kernel can skip FLUSH, and the handle's locks end with RELEASE.
func (h *Handle) NeedsFlush() bool { return h.writable || h.file.locked.any() }

// lockRequest builds the request to lock this handle's file. If this mount has removed the file,
// the request has no path, and the lock applies only within this mount.
func (h *Handle) lockRequest(l dfs.Lock) (filelock.Request, error) {
	f := h.file
	path, err := f.env.Inodes.Path(f.node)
	return filelock.Request{
		Lock: l, File: f.env.Inodes.InodeOf(f.node), Path: path, Sync: h.FlushForHandoff,
	}, ignoreNotFound(err)
}

// ConflictingLock returns a lock that would block l, or nil.
func (h *Handle) ConflictingLock(l dfs.Lock) (*dfs.HeldLock, error) {
	r, err := h.lockRequest(l)
	if err != nil {
		return nil, err
	}
	return filelock.For(h.file.env.Client).Holder(context.Background(), r)
}

// Lock acquires a lock. With wait set, it blocks until the lock is free or ctx ends, without
// holding any mutex. It returns EIO, and no lock, if the handle's earlier writes were discarded.
func (h *Handle) Lock(ctx context.Context, l dfs.Lock, wait bool) error {
	f, c := h.file, h.file.env.Client
	r, err := h.lockRequest(l)
	if err != nil {
		return err
	}

	h.locker.CompareAndSwap(nil, &filelock.Handle{})
	r.By = h.locker.Load()
	r.Wait = wait
	r.Refresh, r.Lost = func() { refreshAfterLock(f) }, func() { handleLostLocks(f) }
	f.locked.add(r.File)
	if _, err := filelock.For(c).Lock(ctx, r); err != nil {
		return err
	}
	if h.failed.Load() {
		filelock.For(c).Unlock(context.WithoutCancel(ctx), r.File, l)
		return syscall.EIO
	}

	h.recordLockOwner(lockOwner{l.Owner, l.Flock}, true)
	return nil
}

// Unlock releases a lock.
func (h *Handle) Unlock(l dfs.Lock) {
	if l.Flock || (l.Start == 0 && l.End >= math.MaxInt64) {
		h.recordLockOwner(lockOwner{l.Owner, l.Flock}, false)
	}
	for _, id := range h.file.locked.get() {
		filelock.For(h.file.env.Client).Unlock(context.Background(), id, l)
	}
}

// UnlockOwner releases a process's fcntl locks on the file, as closing any descriptor must.
func (h *Handle) UnlockOwner(owner uint64) {
	h.recordLockOwner(lockOwner{id: owner}, false)
	for _, id := range h.file.locked.get() {
		filelock.For(h.file.env.Client).UnlockOwner(context.Background(), id, false, owner)
	}
}

// recordLockOwner records whether an owner may hold a lock through this handle. Locks do not
// survive a crash, so a restarted daemon fails the handles that held one.
func (h *Handle) recordLockOwner(owner lockOwner, holds bool) {
	env := h.file.env
	if locker := h.locker.Load(); env.Recovery == nil || locker == nil ||
		(!holds && filelock.For(env.Client).Lost(locker)) {
		return
	}

	env.Handles.Update(h, func() {
		h.lockOwners = slices.DeleteFunc(h.lockOwners, func(o lockOwner) bool { return o == owner })
		if holds {
			h.lockOwners = append(h.lockOwners, owner)
		}
		h.holdsLocks = len(h.lockOwners) > 0
	})
}

// FlushForHandoff flushes the file before a lock passes to another client. The lock passes even if
// the flush fails. The file then enters state Suspect, in which its changes are flushed only if no
// other client has written or locked it.
func (h *Handle) FlushForHandoff() {
	f := h.file
	f.lock()
	defer f.unlock()
	if err := f.flushLocked(); err != nil {
		if f.state == Dirty {
			f.state.set(Suspect)
		}
		f.env.Log.Warn("cannot flush a file before its lock passes to another client",
			"file", f.env.nameOf(f.node), "error", err)
	}
}

// checkLocks returns EIO if the handle has lost a lock or its writes were discarded.
func (h *Handle) checkLocks() error {
	if h.failed.Load() {
		return syscall.EIO
	}

	f, env := h.file, h.file.env
	if locker := h.locker.Load(); locker == nil || !filelock.For(env.Client).Lost(locker) {
		return nil
	}
	if lost := env.Client.Stats().LocksLost; env.loggedLockLosses.Swap(lost) != lost {
		env.Log.Error("the masters were unreachable for too long and this mount lost its locks; "+
			"locked files return EIO until they are reopened", "file", env.nameOf(f.node))
	}

	if h.Fence(filelock.For(env.Client).Losses()) {
		env.Log.Error("not flushing changes that were made under a lost lock", "file", env.nameOf(f.node))
		// Set the local copy aside, so that other handles see the cluster's data. This runs in the
		// background because it may wait for a master.
		go f.quarantineIfUnsafe()
	}
	return syscall.EIO
}

// Fence forbids flushing the file's changes if the client has lost a lock since they were made.
// losses is the client's current count of lost locks. Fence reports whether the state changed.
func (h *Handle) Fence(losses int) bool {
	f := h.file
	f.lock()
	defer f.unlock()
	if (f.state != Dirty && f.state != Suspect) || f.lockLosses == losses {
		return false
	}
	f.state.set(Fenced)
	return true
}

// handleLostLocks drops the kernel's pages, so that reads reach checkLocks and fail.
func handleLostLocks(f *File) {
	f.env.Kernel.InvalidatePages(f.node.ID)
	f.quarantineIfUnsafe()
}

// refreshAfterLock makes open handles see what other clients have written, as if the file had been
// reopened. Unflushed changes are kept unless another client has held a lock since they were made.
func refreshAfterLock(f *File) {
	path, err := f.env.Inodes.Path(f.node)
	if err != nil {
		return
	}

	quarantined := f.quarantineIfUnsafe()
	s, err := f.env.Client.Stat(context.Background(), string(path))
	if err != nil || f.env.Inodes.InodeOf(f.node) != s.ID || !s.Completed {
		return
	}

	f.collectMappedPages(s)
	if moveToVersion(f, s) || quarantined {
		f.env.Kernel.InvalidatePages(f.node.ID)
		f.pagesDropped(s.File())
	}
}

// moveToVersion switches an open file to version s and reports whether it did. It returns false if
// s is not newer, or if unflushed changes cannot be merged into s.
func moveToVersion(f *File, s *dfs.FileStatus) bool {
	f.lock()
	defer f.unlock()

	if f.mergeEarly(s) {
		return true
	}
	if f.handles == 0 || !f.isOutdated(s) {
		return false
	}

	if f.backingState == NoBacking {
		f.acquire(s)
		f.handles--
		return true
	}

	updated, err := f.updateBacking(s)
	if err != nil { // the lock's holder must not read the old version
		f.env.Log.Warn("cannot read the current version of a locked file", "file", s.Path, "error", err)
		for _, h := range f.env.handlesOf(f) {
			h.fail()
		}
	}
	return updated && err == nil
}

// checkFlushable returns nil if it is safe to flush the file's changes. If another client may have
// held a lock since the changes were made, flushing is safe only if no other client has written the
// file or holds a lock on it now. Otherwise checkFlushable ensures that the changes are never
// flushed, and returns SessionExpired. mu is held.
func (f *File) checkFlushable() error {
	if !f.state.unflushed() || !f.locked.any() {
		return nil
	}

	ctx := context.Background()
	env := f.env
	losses := filelock.For(env.Client).Losses()
	if f.state == Dirty && f.lockLosses == losses {
		return nil
	}

	for _, h := range env.handlesOf(f) {
		if locker := h.locker.Load(); locker != nil && f.lockLosses != losses && filelock.For(env.Client).Lost(locker) {
			f.state.set(Fenced)
		}
	}

	errLockLost := dfs.Errorf(dfs.SessionExpired, "write", env.nameOf(f.node),
		"the changes were made under a lost lock, and are preserved in the staging directory")
	path, err := env.Inodes.Path(f.node)
	var s *dfs.FileStatus
	if err == nil {
		s, err = env.Client.Stat(ctx, string(path))
	}

	switch {
	case f.state == Fenced && (err != nil || s.ID != f.status.ID):
		return errLockLost
	case dfs.IsKind(err, dfs.NotFound), err == nil && s.ID != f.status.ID:
		// Another client has renamed or removed the file, so its locks cannot be checked by path.
		// Let the flush search for the file.
		return nil
	case err != nil:
		return err
	}

	if f.state != Fenced && s.Version <= f.status.Version {
		lockedByOthers, err := filelock.For(env.Client).LockedByOthers(ctx, path)
		if err != nil {
			return err
		}
		if !lockedByOthers {
			f.state.set(Dirty)
			f.lockLosses = losses
			return nil
		}
	}

	if s.Version < f.status.Version { // s is out of date, so it cannot replace the copy
		f.state.set(Fenced)
		return errLockLost
	}

	f.quarantine()
	f.status = s

	// Use a goroutine, because invalidation waits for requests that need mu.
	go env.Kernel.InvalidatePages(f.node.ID)
	return errLockLost
}

// quarantineIfUnsafe runs checkFlushable and reports whether it quarantined the copy.
func (f *File) quarantineIfUnsafe() bool {
	f.lock()
	defer f.unlock()
	return f.checkFlushable() != nil && f.state == Remote
}

// quarantine sets aside a local copy that must not be flushed, leaving it in the staging directory
// for an operator. Handles that have written since the last flush return EIO from then on. The
// caller sets the new status. mu is held.
func (f *File) quarantine() {
	for _, h := range f.env.handlesOf(f) {
		if h.wroteEpoch.Load() == f.epoch.Load()+1 {
			h.fail()
		}
	}
	f.preserveUnflushed(f.status.Name)
	f.epoch.Add(1)
	f.served.Store(false)
}

// preserveUnflushed gives up the copy and leaves it in the staging directory for an operator. mu is
// held.
func (f *File) preserveUnflushed(name string) {
	var path string
	var err error
	if f.backingState.isCopy() {
		path, err = f.env.Staging.PreserveCopy(f.copy, f.status.ID, name)
		f.backingState.set(Revoked)
	} else {
		f.cancelStream()
		saved := name
		if f.gaps.HasRemote() {
			saved = "partial-" + name
			f.env.Log.Error("the preserved copy of a file has zeros in the ranges that were not changed", "file", name,
				"ranges", f.gaps)
		}
		path, err = f.env.Staging.Preserve(f.copy, f.status.ID, saved)
		_ = f.copy.Close()
	}

	f.env.Log.Error("changes to a file did not reach the cluster and were preserved locally",
		"file", name, "at", path)
	if err != nil {
		f.env.Log.Error("cannot give the preserved changes their own name", "file", name, "error", err)
	}

	f.env.Staging.Adjust(-f.status.Length)
	f.clearCopy()
	// The kernel's cached pages came from the abandoned copy, so they match no version.
	f.pages.version = dfs.FileVersion{}
}
