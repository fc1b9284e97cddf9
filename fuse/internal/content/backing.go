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

// This file handles files that use FUSE passthrough, where the kernel reads a local "backing file"
// directly. The backing file starts out as the cache file of a worker on this machine.
//
// The kernel requires all concurrent opens of a node to use the same backing file, and does not
// report the end of a mapping. So a node keeps its backing file until no process has that open or
// mapped, or until the kernel forgets the node.
//
// When another client writes a new version, the next lookup returns a new node, and existing
// handles keep the old version. Only if the file is open for writing or has been locked is the new
// version written into the backing file.
//
// The first local writer adopts the backing file: the worker drops it from its cache, and writes go
// into it, so that readers see them. An adopted file has no name on disk, so its unflushed data
// survives a crash of the daemon only as long as the supervisor keeps it open.

// These are the delays between closing a file's last handle and trying to release its backing file.
// Until the release, the worker cannot evict the file. The shorter delay applies to files that may
// have been written through mmap, because the release also flushes such writes.
const (
	idleReleaseDelay   = 10 * time.Second
	mappedReleaseDelay = time.Second
)

var releaseBackoff = flow.Backoff{Base: time.Second, Max: time.Minute}

// markIdle schedules the release of the backing file. It is called when the last handle is closed.
func (b *backing) markIdle() {
	b.attempts = 0
	b.releaseAt = time.Now().Add(idleReleaseDelay)
	if b.Mappable {
		b.releaseAt = time.Now().Add(mappedReleaseDelay)
	}
}

// openPassthrough opens the file with passthrough if it has or can get a backing file, and reports
// whether it did. mu is held.
func openPassthrough(f *File, s *dfs.FileStatus, flags uint32, out *fuse.OpenOut) (bool, error) {
	writes := OpensForWriting(flags)
	// Release an idle backing file if possible. Writes are faster through the kernel's page cache
	// than with a backing file. If the backing file is outdated, releasing it lets the newer
	// version get a backing file of its own.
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
	// Passthrough reads bypass the daemon, so assume that the application reads this version.
	f.served.Store(true)
	if f.backingState == Revoked {
		return false, dfs.Errorf(dfs.Stale, "open", f.env.nameOf(f.node), "its changes could not be flushed")
	}
	if f.state == Remote && f.status.File() == s.File() {
		f.status = s // the mode or owner may have changed
	}
	if _, err := f.updateBacking(s); err != nil {
		return false, err
	}

	// Only O_RDWR allows a writable mapping. The daemon does not see writes through a mapping, so
	// it must take the backing file over from the worker now. For O_WRONLY that can wait until the
	// first write, which is cheaper if the file is truncated first.
	if flags&syscall.O_ACCMODE == syscall.O_RDWR {
		err := f.stage(f.status.Length)
		if b := f.backing; err == nil && !b.Mappable {
			b.Mappable = true
			// Later changes of the fingerprint reveal writes through a mapping.
			b.Baseline, err = b.Fingerprint(f.status.Length)
		}
		if err != nil {
			return false, err
		}
	}

	if writes {
		// With this flag, read(2) and write(2) go to the daemon, and only mmap uses the backing
		// file.
		out.OpenFlags |= fuse.FOPEN_DIRECT_IO
	}

	f.handles++
	out.OpenFlags |= fuse.FOPEN_PASSTHROUGH
	out.BackingID = f.backing.ID
	return true, nil
}

// adoptBacking takes the backing file over from the worker and makes it the writable local copy,
// truncated to keep bytes. mu is held.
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

// IsSuperseded reports whether this node cannot serve version s, because its backing file holds
// other content that open handles must keep seeing. If so, it marks the node as superseded, and the
// caller must create a new node for s.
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

// CheckSuperseded returns Stale if a newer version of the file has its own node. The kernel then
// repeats the lookup instead of opening or truncating the old version.
//
// If the same thread retries with this same node, it is reopening the file through /proc/self/fd,
// and CheckSuperseded returns nil. Threads outside the mount's PID namespace all have PID 0 and
// cannot be distinguished, so they always get Stale.
func (f *File) CheckSuperseded(pid uint32) error {
	if !f.node.Superseded.Load() || (pid != 0 && f.retryPID.CompareAndSwap(pid, 0)) {
		return nil
	}
	f.retryPID.Store(pid)
	return dfs.Errorf(dfs.Stale, "open", f.env.nameOf(f.node), "another client has written a new version")
}

// updateBacking writes the content of version s into the backing file, if s is newer and there are
// no unflushed changes. It reports whether it attempted the write. mu is held.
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
	if err := dir.Resize(0, s.Length); err != nil { // Reserve staging space for the download.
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

// mergeIntoBacking completes a merge with version s for a file whose local copy is its backing
// file. It copies the merged content into the backing file. mu is held.
func mergeIntoBacking(f *File, s *dfs.FileStatus, merged merge.Image, remaining merge.Changes) error {
	from := int64(0)
	if remaining.Untracked {
		// Skip the prefix that the merge found identical in both versions. An application may be
		// writing to it through a mapping.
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

// copyIntoBacking overwrites the backing file with src, starting at offset from. It first saves the
// state Overwriting in the recovery record, so that after a crash the next daemon does not flush a
// mix of two versions. mu is held.
func copyIntoBacking(f *File, src merge.Image, from int64) error {
	f.backingState.set(Overwriting)
	f.save()
	f.backingState.set(Adopted)
	if err := merge.CopyRange(f.copy, from, src.File, from, max(from, src.Length)); err != nil {
		return err
	}
	return f.copy.Truncate(src.Length)
}

// revokeBacking stops using the backing file as the local copy, after a failed overwrite has left
// it with parts of two versions. mu is held.
func revokeBacking(f *File) {
	f.env.Staging.Adjust(-f.status.Length)
	f.clearCopy()
	f.backingState.set(Revoked)
}

// detectMappedWrites marks the file dirty if its backing file was written through mmap, which it
// detects by comparing the file's fingerprint with the previous one. It runs before a flush reads
// the file, so a write during the flush is detected by the next call. mu is held.
func (f *File) detectMappedWrites() error {
	if !f.backingState.isCopy() || !f.backing.Mappable {
		return nil
	}

	now, err := f.backing.Fingerprint(f.status.Length)
	if err == nil {
		// Sync makes the pages clean, so that the next write through a mapping updates the mtime
		// again.
		err = stagingError(f.copy.Sync())
	}

	if err != nil {
		return err
	}

	if now != f.backing.Baseline {
		f.trackChanges()
		if !f.state.unflushed() {
			f.markModified(f.status.Length)
		}
		f.changes.Untracked = true
	}

	f.backing.Baseline = now
	return nil
}

// BackedFiles is the set of files that have a passthrough backing file. It releases backing files
// that are no longer used. Lock order: File.mu before BackedFiles.mu.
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

// acquire tries to get a backing file for version s of f, which has no open handles. It does
// nothing if that version is not eligible for passthrough. f.mu is held.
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
	if inUse && !f.backingState.isCopy() {
		// The process that has the file open may be the worker, so ask the worker to close it.
		f.env.Passthrough.CloseOnWorker(f.backing.File, f.status)
		inUse = f.backing.InUse()
	}

	if inUse || f.detectMappedWrites() != nil || f.state.unflushed() {
		return false
	}

	b.remove(f)
	return true
}

// ReleaseIfIdle flushes f and releases its backing file, if f has no handles and its release is due
// at now. If the backing file is still mapped, ReleaseIfIdle schedules another attempt with
// backoff.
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

	f.lock()
	defer f.unlock()

	if idle() && !b.releaseIfUnused(f) {
		f.backing.attempts++
		f.backing.releaseAt = now.Add(releaseBackoff.Delay(f.env.Host, f.backing.attempts))
	}
}

// release flushes and releases a backing file that the kernel can no longer use.
func (b *BackedFiles) release(f *File) {
	f.lock()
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
