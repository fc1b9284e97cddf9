package content

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
)

// This file ties flock(2) and fcntl(2) locks to the file's data. The client grants the locks.
// Changes are flushed before a lock passes to another client or another node of the file, and the
// file is refreshed when a lock arrives from one. Changes made under a lost lock are fenced,
// because flushing them could undo the next holder's writes.

// safety says whether unflushed changes may be flushed.
type safety int

const (
	safe safety = iota
	// suspect means that another client may have held a lock since the changes were made. They are
	// flushed only if no other client has written or locked the file.
	suspect
	// fenced means that the changes were made under a lock that is lost. They are never flushed.
	fenced
)

// lockState is what a File knows about its locks.
type lockState struct {
	used atomic.Bool // an application has asked for a lock on the file
	// shared is set once locks have been taken while the file had another node. The client cannot
	// tell when a lock passes between nodes, so each lock then refreshes the file.
	shared atomic.Bool
	// arrivals counts the locks that came from the master, and refreshed is its value when the last
	// successful refresh began.
	arrivals, refreshed atomic.Uint64
}

// lockOwner identifies the holder of one kind of lock.
type lockOwner struct {
	id    uint64
	flock bool
}

// NeedsFlush reports whether closing the handle can have changes to flush or locks to release.
// Otherwise the kernel can skip FLUSH, and the handle's locks end with RELEASE.
func (h *Handle) NeedsFlush() bool {
	isLocked := func(f *File) bool { return f.locks.used.Load() }
	return h.writable || isLocked(h.file) || slices.ContainsFunc(h.file.siblings(), isLocked)
}

func (f *File) lockedInode() dfs.InodeID { return f.env.Inodes.InodeOf(f.kernelNode()) }

// siblings returns the Files of the other nodes that the kernel has for the same inode.
func (f *File) siblings() (files []*File) {
	for _, n := range f.env.Inodes.Siblings(f.kernelNode()) {
		if other := f.env.Of(n); other != f && !slices.Contains(files, other) {
			files = append(files, other)
		}
	}
	return files
}

// CheckOnlyOpenNode returns EBUSY if the file is also open through another node. The kernel keeps
// local locks by node, so the two would not exclude each other. It waits briefly, because RELEASE
// arrives after close(2) has returned.
func (h *Handle) CheckOnlyOpenNode() error {
	const attempts, pause = 100, 10 * time.Millisecond
	f := h.file
	isOpen := func(other *File) bool { return len(other.allHandles()) > 0 }
	for range attempts {
		if !slices.ContainsFunc(f.siblings(), isOpen) {
			return nil
		}
		_ = f.env.Host.Sleep(context.Background(), pause) // That context never ends.
	}

	f.env.Log.Warn("refusing to open a file while another version of it is open, because local locks "+
		"cannot cover both; close that one, or mount without --local-locks", "file", f.name())
	return syscall.EBUSY
}

// lockRequest builds the request to lock this handle's file. If this mount has removed the file,
// or it is in a dataset snapshot, the request has no path, and the lock applies only within this
// mount.
func (h *Handle) lockRequest(l dfs.Lock) (filelock.Request, error) {
	f := h.file
	path, err := f.env.Inodes.Path(f.kernelNode())
	if dfs.IsKind(err, dfs.NotFound) || f.kernelNode().InSnapshot() {
		path, err = "", nil
	}
	return filelock.Request{Lock: l, File: f.lockedInode(), Path: path, Sync: h.FlushForHandoff}, err
}

// ConflictingLock returns a lock that would block l, or nil.
func (h *Handle) ConflictingLock(l dfs.Lock) (*dfs.HeldLock, error) {
	r, err := h.lockRequest(l)
	if err != nil {
		return nil, err
	}
	return filelock.For(h.file.env.Client).Holder(context.Background(), r)
}

// Lock acquires a lock, after which the handle sees what earlier holders have written. With wait
// set, it blocks until the lock is free or ctx ends, without holding any mutex. It returns EIO, and
// no lock, if the handle's earlier writes were discarded.
func (h *Handle) Lock(ctx context.Context, l dfs.Lock, wait bool) error {
	f, locks := h.file, filelock.For(h.file.env.Client)
	r, err := h.lockRequest(l)
	if err != nil {
		return err
	}

	h.locker.CompareAndSwap(nil, &filelock.Handle{})
	r.By = h.locker.Load()
	r.Wait = wait
	r.Refresh = func() { f.locks.arrivals.Add(1) }
	r.Expired = f.handleExpiredLocks
	r.Removed = f.isRemoved
	if !f.locks.used.Swap(true) {
		f.keepName()
	}
	if _, err := locks.Lock(ctx, r); err != nil {
		return err
	}

	if f.kernelNode().InSnapshot() { // The file cannot change, even if a crash loses the lock.
		return nil
	}

	err = f.refreshAfterLock()
	if err == nil && h.failed.Load() {
		err = syscall.EIO
	}
	if err != nil {
		locks.Unlock(context.WithoutCancel(ctx), r.File, l)
		return err
	}

	h.recordLockOwner(lockOwner{l.Owner, l.Flock}, true)
	return nil
}

// Unlock releases a lock.
func (h *Handle) Unlock(l dfs.Lock) {
	h.file.endAppendIf(func(part appendPart) bool { return part.handle == h })
	if l.Flock || (l.Start == 0 && l.End >= math.MaxInt64) {
		h.recordLockOwner(lockOwner{l.Owner, l.Flock}, false)
	}
	filelock.For(h.file.env.Client).Unlock(context.Background(), h.file.lockedInode(), l)
}

// UnlockOwner releases a process's fcntl locks on the file, as closing any descriptor must.
func (h *Handle) UnlockOwner(owner uint64) {
	h.recordLockOwner(lockOwner{id: owner}, false)
	filelock.For(h.file.env.Client).UnlockOwner(context.Background(), h.file.lockedInode(), false, owner)
}

// recordLockOwner records whether an owner may hold a lock through this handle. Locks do not
// survive a crash, so a restarted daemon fails the handles that held one.
func (h *Handle) recordLockOwner(owner lockOwner, holds bool) {
	env := h.file.env
	if env.Recovery == nil || h.locker.Load() == nil || (!holds && h.hasLostLock()) {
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

// FlushForHandoff flushes the file's nodes before a lock passes to another client.
func (h *Handle) FlushForHandoff() {
	h.file.flushForHandoff()
	for _, other := range h.file.siblings() {
		other.flushForHandoff()
	}
}

// flushForHandoff flushes changes that may have been made under a lock. The lock passes even if the
// flush fails, and the changes then become suspect.
func (f *File) flushForHandoff() {
	if !f.locks.used.Load() {
		return
	}

	f.lock()
	defer f.unlock()

	if err := f.flush(); err != nil {
		f.setSafety(suspect)
		f.env.Log.Warn("cannot flush a file before its lock passes on", "file", f.name(), "error", err)
	}
}

// setSafety makes unflushed changes less safe. changing is held.
func (f *File) setSafety(s safety) {
	if f.isDirty() {
		f.update(func() { f.open.draft.safety = max(f.open.draft.safety, s) })
	}
}

// isSafe reports whether the changes of a dirty file can be flushed without further checks.
// changing is held.
func (f *File) isSafe() bool {
	d := f.open.draft
	if d.safety != safe || !f.locks.used.Load() {
		return d.safety == safe
	}

	// The order matters, because a lost lock needs no reclaim.
	locks := filelock.For(f.env.Client)
	return !locks.NeedsReclaim(f.lockedInode()) && d.lockLosses == locks.Losses()
}

// awaitReclaim blocks until the file's expired locks, if there are any, are reclaimed or lost.
func (f *File) awaitReclaim() error {
	return filelock.For(f.env.Client).AwaitReclaim(context.Background(), f.lockedInode())
}

// isRemoved reports whether this mount has removed the file.
func (f *File) isRemoved() bool {
	_, err := f.env.Inodes.Path(f.kernelNode())
	return dfs.IsKind(err, dfs.NotFound)
}

// Fence sets the file's changes aside if the client has lost a lock since they were made. losses is
// the client's current count of lost locks. Fence reports whether it did.
func (h *Handle) Fence(losses int) bool {
	f := h.file
	f.lock()
	defer f.unlock()

	if !f.isDirty() || f.open.draft.lockLosses == losses {
		return false
	}
	f.setAside()
	return true
}

// handleExpiredLocks drops the kernel's pages, so that reads reach checkUsable. If the locks turn
// out to be lost, it sets the changes aside.
func (f *File) handleExpiredLocks() {
	f.invalidatePages(f.kernelNode().ID, 0)
	if f.awaitReclaim() != nil {
		return
	}

	f.lock()
	defer f.unlock()
	_ = f.checkFlushable()
}

// refreshAfterLock makes open handles see what other clients and nodes have written. Unflushed
// changes are kept unless another client has held a lock since they were made.
func (f *File) refreshAfterLock() error {
	for _, other := range f.siblings() {
		f.locks.shared.Store(true)
		other.locks.shared.Store(true)
		other.flushForHandoff()
	}

	arrivals := f.locks.arrivals.Load()
	if arrivals == f.locks.refreshed.Load() && !f.locks.shared.Load() && !f.IsStale() {
		return nil
	}

	// The refresh fails with Stale if the version is replaced while a backing file is updated.
	const maxAttempts = 3
	err := f.refresh()
	for attempt := 1; dfs.IsKind(err, dfs.Stale) && attempt < maxAttempts; attempt++ {
		err = f.refresh()
	}

	if err == nil {
		f.locks.refreshed.Store(arrivals)
	}
	return err
}

// refresh moves the file to its current version, whatever the relation of that to the node's.
func (f *File) refresh() error {
	f.mu.Lock()
	locator := f.open.locator
	f.mu.Unlock()

	s, err := locator.Stat(context.Background())
	if dfs.IsKind(err, dfs.Stale) {
		return nil // A removed file has no newer version.
	} else if err != nil {
		return err
	}

	f.collectMappedPages(s)
	defer f.dropOutdatedPages()
	f.lock()
	defer f.unlock()

	_ = f.checkFlushable() // It sets unsafe changes aside.
	switch own := f.BaseStatus(); {
	case f.isNewer(s):
		if err := f.advance(s, showAlways); !errors.Is(err, merge.ErrConflict) { // The flush reports a conflict.
			return err
		}
	case f.IsStale() && s.Version >= own.Version:
		return f.revive(s)
	}
	return f.repairBacking()
}

// revive lets a stale node show its content again, whose version is s. changing is held.
func (f *File) revive(s *dfs.FileStatus) error {
	f.mu.Lock()
	f.refreshAttributesLocked(s)
	before := f.reportedLocked()
	content := f.open.content()
	length := f.viewLocked().Length
	f.mu.Unlock()

	if err := f.rewriteBacking(content, 0, length); err != nil {
		return err
	}

	f.update(func() {
		f.pages.stale, f.pages.grown = false, true
		f.markPagesOutdatedLocked(0, before, content)
	})
	return nil
}

// checkFlushable returns nil if it is safe to flush the file's changes. If another client may have
// held a lock since the changes were made, flushing is safe only if no other client has written the
// file or holds a lock on it now. Otherwise checkFlushable sets the changes aside, and returns
// SessionExpired. changing is held.
func (f *File) checkFlushable() error {
	if !f.isDirty() || f.isSafe() {
		return nil
	}
	if err := f.awaitReclaim(); err != nil || f.isSafe() {
		return err
	}

	d, locks := f.open.draft, filelock.For(f.env.Client)
	losses := locks.Losses()
	if d.lockLosses != losses && slices.ContainsFunc(f.allHandles(), (*Handle).hasLostLock) {
		f.setSafety(fenced)
	}

	if d.safety != fenced {
		undisturbed, err := f.isUndisturbed()
		if err != nil {
			return err
		}
		if undisturbed {
			d.lockLosses = losses
			f.update(func() { d.safety = safe })
			return nil
		}
	}

	f.setAside()
	return dfs.Errorf(dfs.SessionExpired, "write", f.name(),
		"the changes were made under a lost lock, and are preserved in the staging directory")
}

// isUndisturbed reports whether no other client has written the dirty file or holds a lock on it.
// changing is held.
func (f *File) isUndisturbed() (bool, error) {
	ctx := context.Background()
	s, err := f.open.locator.Stat(ctx)
	switch {
	case dfs.IsKind(err, dfs.Stale):
		return true, nil // Let the flush search for the file.
	case err != nil || f.isNewer(s):
		return false, err
	}

	lockedByOthers, err := filelock.For(f.env.Client).LockedByOthers(ctx, s.Path)
	return !lockedByOthers, err
}
