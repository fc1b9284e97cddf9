package content

import (
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
)

// This file handles files that use passthrough.
//
// The kernel requires all concurrent opens of a node to use the same backing file, and does not
// report the end of a mapping. So a node keeps its backing file until no process has that open or
// mapped, or until the kernel forgets the node.
//
// When another client writes a new version, the next lookup returns a new node, and existing
// handles keep the old version. Only if the file is open for writing or has been locked is the new
// version written into the backing file.
//
// The first local writer adopts the backing file as its copy, so that readers see the writes. An
// adopted file has no name on disk: its unflushed data is lost if the supervisor dies too.

// Delays before trying to release a backing file without handles. Until then the worker cannot
// evict it, and writes through a mapping are not flushed.
const (
	idleReleaseDelay   = 10 * time.Second
	mappedReleaseDelay = time.Second
)

var releaseBackoff = flow.Backoff{Base: time.Second, Max: time.Minute}

// markIdle schedules the release after the last handle was closed.
func (b *backing) markIdle() {
	b.attempts, b.releaseAt = 0, time.Now().Add(idleReleaseDelay)
	if b.Mappable {
		b.releaseAt = time.Now().Add(mappedReleaseDelay)
	}
}

// openPassthrough opens the file with passthrough if it has or can get a backing file, and reports
// whether it did. mu is held.
func openPassthrough(f *File, s *dfs.FileStatus, flags uint32, out *fuse.OpenOut) (bool, error) {
	writes := OpensForWriting(flags)
	// Release an idle backing file if possible. A writer is faster with the page cache, and a newer
	// version is better served by its own backing file.
	if f.backingState != NoBacking && f.handles == 0 && (writes || f.isOutdated(s)) {
		f.env.Backed.releaseIfUnused(f)
	}
	if f.backingState == NoBacking && f.handles == 0 && !writes {
		f.env.Backed.acquire(f, s)
	}
	if f.backingState == NoBacking {
		return false, nil
	}
	f.pages.version = dfs.FileVersion{}
	f.served.Store(true) // the daemon will not see the reads
	if f.backingState == Revoked {
		return false, dfs.Errorf(dfs.Stale, "open", f.env.nameOf(f.node), "its changes could not be flushed")
	}
	if f.state == Remote && f.status.File() == s.File() {
		f.status = s // the mode or owner may have changed
	}
	if _, err := f.updateBacking(s); err != nil {
		return false, err
	}
	// Only O_RDWR allows a writable mapping, which needs the file to be adopted now. O_WRONLY can
	// wait, because a truncation often comes first.
	if flags&syscall.O_ACCMODE == syscall.O_RDWR {
		err := f.stage(f.status.Length)
		if b := f.backing; err == nil && !b.Mappable {
			b.Mappable = true
			b.Baseline, err = b.Fingerprint(f.status.Length) // the daemon has seen all earlier writes
		}
		if err != nil {
			return false, err
		}
	}
	if writes {
		out.OpenFlags |= fuse.FOPEN_DIRECT_IO // reads and writes come to the daemon, but mappings do not
	}
	f.handles++
	out.OpenFlags |= fuse.FOPEN_PASSTHROUGH
	out.BackingID = f.backing.ID
	return true, nil
}

// adoptBacking sets f.copy to the backing file, truncated to keep bytes. mu is held.
func adoptBacking(f *File, keep int64) error {
	f.env.Passthrough.Adopt(f.backing.File, f.status)
	file := f.backing.File.File
	if keep < f.status.Length {
		if err := file.Truncate(keep); err != nil {
			return stagingError(err)
		}
	}
	f.copy = file
	f.backingState.set(Adopted)
	return nil
}

// IsSuperseded reports whether the node must stay with its backing file's version, so that s needs
// a new node. If so, it marks the node.
func (f *File) IsSuperseded(s *dfs.FileStatus) bool {
	f.mu.RLock()
	superseded, outdated := f.backingState == Revoked, f.backingState.usable() && f.isOutdated(s)
	f.mu.RUnlock()
	if outdated && !f.locked.any() {
		superseded = !slices.ContainsFunc(f.env.handlesOf(f), func(h *Handle) bool { return h.writable })
	}
	if superseded {
		f.node.Superseded.Store(true)
	}
	return superseded
}

// CheckSuperseded returns Stale for a superseded node, so that the kernel repeats the lookup before
// it opens or truncates an old version. A thread that returns with the same node came through
// /proc/self/fd and is let through. Threads outside the mount's PID namespace all have PID 0, and
// are always sent back.
func (f *File) CheckSuperseded(pid uint32) error {
	if !f.node.Superseded.Load() || pid != 0 && f.retryPID.CompareAndSwap(pid, 0) {
		return nil
	}
	f.retryPID.Store(pid)
	return dfs.Errorf(dfs.Stale, "open", f.env.nameOf(f.node), "another client has written a new version")
}

// updateBacking writes s into the backing file if s is newer and there are no unflushed changes. It
// reports whether it tried. mu is held.
func (f *File) updateBacking(s *dfs.FileStatus) (bool, error) {
	if !f.backingState.usable() {
		return false, nil
	}
	if err := f.detectMappedWrites(); err != nil || !f.isOutdated(s) {
		return false, err
	}
	return true, overwriteBacking(f, s)
}

// overwriteBacking replaces the backing file's content by version s. It fetches the version and
// allocates space first, so an error up to then changes nothing. A concurrent reader without a lock
// may see parts of both versions. mu is held.
func overwriteBacking(f *File, s *dfs.FileStatus) error {
	dir := f.env.Staging
	if err := f.stage(f.status.Length); err != nil {
		return err
	}
	if err := dir.Resize(0, s.Length); err != nil { // for the fetched copy
		return err
	}
	defer dir.Adjust(-s.Length)
	if err := dir.Resize(f.status.Length, s.Length); err != nil {
		return err
	}
	fetched, err := dir.Create()
	if err == nil {
		defer dir.Discard(fetched)
		err = fetch(f.env.Client, s, fetched, s.Length)
	}
	if err == nil && s.Length > 0 {
		err = stagingError(unix.Fallocate(int(f.copy.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, s.Length))
	}
	if err != nil {
		dir.Adjust(f.status.Length - s.Length)
		return err
	}
	f.status = new(*s)
	err = copyIntoBacking(f, merge.Image{File: fetched, Length: s.Length}, 0)
	if err == nil {
		f.backing.Baseline, err = f.backing.Fingerprint(s.Length)
	}
	if err != nil {
		revokeBacking(f)
	}
	return err
}

// mergeIntoBacking is the last step of a merge for an adopted file. mu is held.
func mergeIntoBacking(f *File, s *dfs.FileStatus, merged merge.Image, remaining merge.Changes) error {
	from := int64(0)
	if remaining.Untracked { // the merge found these bytes equal, and a mapping may be writing to them
		from = f.changes.FixedLength(f.status.Length)
	}
	if err := copyIntoBacking(f, merged, from); err != nil {
		f.quarantine()
		return stagingError(err)
	}
	f.env.Staging.Adjust(merged.Length - f.status.Length)
	f.changes = remaining
	f.rebase(s, merged.Length)
	f.markPagesStale()
	return f.detectMappedWrites()
}

// copyIntoBacking overwrites the adopted file with src, starting at an offset. The recovery record
// says Overwriting until its next update, so a restarted daemon does not flush a mix. mu is held.
func copyIntoBacking(f *File, src merge.Image, from int64) error {
	f.backingState.set(Overwriting)
	f.save()
	f.backingState.set(Adopted)
	if err := merge.CopyRange(f.copy, from, src.File, from, max(from, src.Length)); err != nil {
		return err
	}
	return f.copy.Truncate(src.Length)
}

// revokeBacking gives up an adopted file that matches no version. mu is held.
func revokeBacking(f *File) {
	f.env.Staging.Adjust(-f.status.Length)
	f.clearCopy()
	f.backingState.set(Revoked)
}

// detectMappedWrites marks an adopted file dirty if it was written through a mapping. It takes the
// new baseline before the flush reads the file, so later writes are found next time. mu is held.
func (f *File) detectMappedWrites() error {
	if !f.backingState.isCopy() || !f.backing.Mappable {
		return nil
	}
	now, err := f.backing.Fingerprint(f.status.Length)
	if err == nil {
		err = stagingError(f.copy.Sync()) // after writeback, the next write updates the mtime
	}
	if err != nil {
		return err
	}
	if now != f.backing.Baseline {
		if f.trackChanges(); !f.state.unflushed() {
			f.markModified(f.status.Length)
		}
		f.changes.Untracked = true
	}
	f.backing.Baseline = now
	return nil
}

// BackedFiles is the set of files that have a backing file. It releases those that are no longer
// used. Its mutex comes after a File's.
type BackedFiles struct {
	mu    sync.Mutex
	files map[*File]bool
}

// Contains reports whether f has a backing file, without locking f.
func (b *BackedFiles) Contains(f *File) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.files[f]
}

// All returns the files in the set.
func (b *BackedFiles) All() []*File {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Keys(b.files))
}

func (b *BackedFiles) add(f *File) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.files == nil {
		b.files = make(map[*File]bool)
	}
	b.files[f] = true
}

// acquire gives a file without handles a backing file, if version s qualifies. f.mu is held.
func (b *BackedFiles) acquire(f *File, s *dfs.FileStatus) {
	if f.status != nil && s.Version < f.status.Version {
		s = f.status
	}
	if file := f.env.Passthrough.Acquire(s); file != nil {
		f.backing, f.status = &backing{File: file}, s
		f.backingState.set(Shared)
		b.add(f)
	}
}

// remove releases the file's backing file, if any. f.mu is held.
func (b *BackedFiles) remove(f *File) {
	if f.backingState == NoBacking {
		return
	}
	if f.backingState.isCopy() {
		f.env.Staging.Adjust(-f.status.Length)
		f.clearCopy()
	}
	f.env.Passthrough.Release(f.backing.File)
	f.backing = nil
	f.backingState.set(NoBacking)
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.files, f)
}

// releaseIfUnused releases the backing file of a file without handles, unless it is mapped or has
// unflushed changes. It reports whether it did. f.mu is held.
func (b *BackedFiles) releaseIfUnused(f *File) bool {
	if f.state.unflushed() {
		return false
	}
	inUse := f.backing.InUse()
	if inUse && !f.backingState.isCopy() { // the other user may be the worker
		f.env.Passthrough.CloseOnWorker(f.backing.File, f.status)
		inUse = f.backing.InUse()
	}
	if inUse || f.detectMappedWrites() != nil || f.state.unflushed() {
		return false
	}
	b.remove(f)
	return true
}

// ReleaseIfIdle flushes and releases a backing file whose idle delay has passed at now. While the
// file stays mapped, it is retried at growing intervals.
func (b *BackedFiles) ReleaseIfIdle(f *File, now time.Time) {
	idle := func() bool { return f.backingState != NoBacking && f.handles == 0 }
	f.mu.RLock()
	due := idle() && !now.Before(f.backing.releaseAt)
	f.mu.RUnlock()
	if !due {
		return
	}
	if err := f.Flush(); err != nil {
		f.env.Log.Warn("cannot flush writes made through a mapping; will retry",
			"file", f.env.nameOf(f.node), "error", err)
	}
	f.mu.Lock()
	defer f.unlock()
	if idle() && !b.releaseIfUnused(f) {
		f.backing.attempts++
		f.backing.releaseAt = now.Add(releaseBackoff.Delay(f.env.Host, f.backing.attempts))
	}
}

// release flushes and releases a backing file that the kernel can no longer use.
func (b *BackedFiles) release(f *File) {
	f.mu.Lock()
	defer f.unlock()
	if f.backingState == NoBacking {
		return
	}
	if err := f.flushLocked(); err != nil && f.state.unflushed() {
		f.preserveUnflushed(f.env.nameOf(f.node))
	}
	b.remove(f)
}

// Shutdown flushes and releases all backing files after the connection has ended.
func (b *BackedFiles) Shutdown() {
	for _, f := range b.All() {
		b.release(f)
	}
}
