package content

import (
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/passthrough"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// File is the content of one node. A file without handles has no local copy, unless that is a
// backing file that may still be mapped.
type File struct {
	env  *Env
	node *inode.Node

	// changing is held by every operation that changes the file's content or version. A flush keeps
	// it while it releases mu to upload, so that the file can be read and opened meanwhile.
	changing sync.Mutex
	// mu guards the fields below, except atomic ones. File.lock acquires both mutexes.
	mu    sync.RWMutex
	state State
	// status describes the open version, except that its length and mtime are those of the local
	// copy. It is nil if the file was never opened.
	status  *dfs.FileStatus
	checked time.Time // when the attributes in status were last refreshed from the cluster
	handles int       // open handles, plus temporary references held by this package
	writers int

	reader *client.File // reads what the local copy lacks from the workers; opened on first use
	served atomic.Bool  // the kernel has received bytes of the open version

	copy    *os.File      // the local copy; nil if and only if state is Remote
	gaps    sparse.Gaps   // the ranges that the copy does not store; none if it is a backing file
	changes merge.Changes // the unflushed changes; valid only in states Dirty, Suspect and Fenced
	// epoch is incremented whenever the unflushed changes are flushed or set aside by quarantine.
	epoch      atomic.Uint64
	lastAppend appendResult    // lets a restarted daemon recognize an append that the kernel resends
	emptied    dfs.FileVersion // the empty version created by O_CREAT with O_TRUNC or O_EXCL
	movedTo    dfs.Path        // where the last flush found the file after another client's rename

	uploading bool      // a flush is waiting for the cluster, without mu
	stream    *stream   // the upload that runs while the file is being written, or nil
	run       writeRun  // the latest sequential writes
	flushAt   time.Time // when unflushed changes are due for a background flush

	backingState BackingState
	backing      *backing      // nil if and only if backingState is NoBacking
	retryPID     atomic.Uint32 // the last thread to which CheckSuperseded returned Stale

	pages pageCache

	locked     lockedInodes
	lockLosses int // the client's count of lost locks when the copy became dirty

	slot    recovery.Slot
	evicted bool // the kernel has forgotten the node, so no more recovery records are saved
}

// backing is a backing file and its schedule for release.
type backing struct {
	*passthrough.File
	releaseAt time.Time // when to try releasing it, if the file has no handles
	attempts  int
}

// appendResult records the request ID and size of a file's most recent append. One is enough,
// because the kernel sends appends to a file one at a time.
type appendResult struct {
	request uint64
	bytes   int
}

// lock acquires the file for a change.
func (f *File) lock() {
	f.changing.Lock()
	f.mu.Lock()
}

// unlock saves the recovery record and undoes lock. A restarted daemon therefore sees the file as
// it was between two critical sections. The local copy may also contain the effect of one
// unfinished request, but the kernel resends that request.
func (f *File) unlock() {
	f.save()
	f.mu.Unlock()
	f.changing.Unlock()
}

// whileUploading calls wait without mu. The caller has called lock, so the file's content and
// version stay as they are.
func (f *File) whileUploading(wait func()) {
	f.uploading = true
	f.save()
	f.mu.Unlock()
	defer func() {
		f.mu.Lock()
		f.uploading = false
	}()
	wait()
}

// openDuringUpload adds a handle to a file that is being uploaded, without waiting for the upload.
// It reports whether it could.
func (f *File) openDuringUpload(h *Handle, s *dfs.FileStatus) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	if !f.uploading || f.backingState != NoBacking || f.isNewer(s) {
		return false
	}

	f.handles++
	h.droppedPagesFor = f.status.File()
	if h.writable {
		f.writers++
	}
	return true
}

// OpensForWriting reports whether open flags allow or cause a change of the file.
func OpensForWriting(flags uint32) bool {
	return flags&(syscall.O_ACCMODE|syscall.O_TRUNC) != syscall.O_RDONLY
}

// Open opens the file, whose status in the cluster is s, and sets the caching flags in out. It does
// not apply O_TRUNC. The caller adds the handle to the handle table or releases it.
func (f *File) Open(s *dfs.FileStatus, flags uint32, out *fuse.OpenOut) (*Handle, error) {
	h := &Handle{file: f, writable: OpensForWriting(flags), writeOnly: flags&syscall.O_ACCMODE == syscall.O_WRONLY}
	if f.openDuringUpload(h, s) {
		return h, nil
	}

	f.collectMappedPages(s)
	f.lock()
	defer f.unlock()

	direct, err := openPassthrough(f, s, flags, out)
	if err != nil {
		return nil, err
	}

	if !direct {
		f.acquire(s)
		f.mergeEarly(s)
		// Keep the kernel's page cache only if it holds this version. A local copy can change
		// without getting a new version number, so a file that has one never keeps its pages.
		if version := f.status.File(); f.state == Remote && f.pages.version == version {
			out.OpenFlags |= fuse.FOPEN_KEEP_CACHE
		} else {
			h.droppedPagesFor = version
		}
	}

	if direct || out.OpenFlags&fuse.FOPEN_KEEP_CACHE != 0 {
		// Report the access here, because the kernel will serve the reads without contacting a
		// worker.
		fuseclient.For(f.env.Client).NoteAccess(s)
	}

	if h.writable {
		f.writers++
	}
	return h, nil
}

// acquire adds a reference and moves the file to the version in s, if it can. mu is held.
//
// A clean copy of the current version is kept, which saves the next writer a fetch. A clean copy of
// an older version is discarded. A dirty copy is kept and merged later.
func (f *File) acquire(s *dfs.FileStatus) {
	f.handles++
	f.checked = time.Now()
	if f.state.hasCopy() && f.status.ID == s.ID {
		f.status = withAttributes(f.status, s)
	}

	if f.backingState != NoBacking {
		// A file with a backing file cannot switch versions here. See updateBacking.
		if f.state == Remote && f.status.File() == s.File() {
			f.status = s
		}
		return
	}

	if f.status != nil && s.Version < f.status.Version { // s was fetched before this mount's last flush
		s = f.status
	}
	if f.state == Fenced && s != f.status {
		f.quarantine()
		f.status = s
	}
	if f.state == Clean && f.status.File() != s.File() {
		f.env.discard(merge.Image{File: f.copy, Length: f.status.Length})
		f.clearCopy()
	}

	if f.state == Remote {
		if f.status != nil && f.status.File() != s.File() {
			f.closeReader()
			f.served.Store(false)
		}
		f.status = s
	}
}

// release drops a reference to the file. Dropping the last reference discards the local copy, or
// leaves it in the staging directory if it cannot be flushed.
//
// release flushes only if no writers remain. The kernel sends RELEASE after close(2) has returned,
// so another process may have opened and truncated the file by then, and flushing would publish
// that unfinished state. Errors can only be logged.
func (f *File) release(writer bool) {
	f.lock()
	defer f.unlock()

	if writer {
		f.writers--
	}

	if f.writers == 0 {
		if err := f.flushLocked(); err != nil {
			f.env.Log.Warn("cannot flush a closed file", "file", f.env.nameOf(f.node), "error", err)
		}
	}

	f.handles--
	if f.handles > 0 {
		return
	}

	f.closeReader()
	f.env.discard(f.pages.superseded)
	f.pages.superseded, f.movedTo = merge.Image{}, ""
	if f.backing != nil {
		f.backing.markIdle()
	}

	switch {
	case f.state.unflushed():
		f.removePlaceholder()
		f.preserveUnflushed(f.env.nameOf(f.node))
	case f.state == Clean && !f.backingState.isCopy(): // a backing file may still be mapped
		f.env.discard(merge.Image{File: f.copy, Length: f.status.Length})
		f.clearCopy()
	}
}

// clearCopy forgets the local copy and enters state Remote. The caller closes or discards the
// copy's file. mu is held.
func (f *File) clearCopy() {
	f.cancelStream()
	f.clearGaps()
	f.copy = nil
	f.state.set(Remote)
}

func (f *File) closeReader() {
	if f.reader != nil {
		_ = f.reader.Close() // read-only, so no data can be lost
		f.reader = nil
	}
}

// isOutdated reports whether s is a newer version and there are no unflushed changes. mu is held.
func (f *File) isOutdated(s *dfs.FileStatus) bool {
	return !f.state.unflushed() && f.isNewer(s)
}

// isNewer reports whether s is a newer version of the open file. mu is held.
func (f *File) isNewer(s *dfs.FileStatus) bool {
	return s.ID == f.status.ID && s.Version > f.status.Version
}

// withAttributes returns a copy of own with the mode, ownership, extended attributes, link count
// and ctime of s.
func withAttributes(own, s *dfs.FileStatus) *dfs.FileStatus {
	both := *own
	both.Mode = s.Mode
	both.Owner = s.Owner
	both.Group = s.Group
	both.Xattr = s.Xattr
	both.Links = s.Links
	both.ChangeTime = s.ChangeTime
	return &both
}

// DirtyStatus returns the file's local status if it has changes that are waiting to be flushed, and
// nil otherwise. It also returns the time since the attributes were last refreshed from the
// cluster.
func (f *File) DirtyStatus() (*dfs.FileStatus, time.Duration) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.state != Dirty && f.state != Suspect {
		return nil, 0
	}
	return new(*f.status), time.Since(f.checked)
}

// Overlay returns the cluster's status s, updated with unflushed changes and with any version that
// this mount has flushed since s was fetched. An old length would make the kernel cut off reads.
// If s extends the open version, the open file moves on to s.
func (f *File) Overlay(s *dfs.FileStatus) *dfs.FileStatus {
	f.followAppends(s)
	f.mu.RLock()
	defer f.mu.RUnlock()

	switch {
	case f.state == Fenced:
		return s
	case !f.state.unflushed() && (f.status == nil || f.status.ID != s.ID || f.status.Version <= s.Version):
		return s
	case f.state.unflushed() && f.status.ID == s.ID:
		return withAttributes(f.status, s)
	}
	return new(*f.status)
}

// LastStatus returns the last known status, or nil if the file was never opened. The status is kept
// after the last close, because the kernel can request the attributes of a removed file.
func (f *File) LastStatus() *dfs.FileStatus {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.status == nil {
		return nil
	}
	return new(*f.status)
}

// OpenStatus is like LastStatus, but returns nil if the file is not open.
func (f *File) OpenStatus() *dfs.FileStatus {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.handles == 0 || f.status == nil {
		return nil
	}
	return new(*f.status)
}

// HasWriters reports whether the file is open for writing.
func (f *File) HasWriters() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.writers > 0
}

// CreatedEmpty records that an open with O_TRUNC or O_EXCL has created the file. Its writes are
// then not merged into bytes that another client has written.
func (f *File) CreatedEmpty(s *dfs.FileStatus) {
	f.lock()
	defer f.unlock()
	f.emptied = s.File()
}

// DeferModTime sets the mtime of a copy with unflushed changes, to be sent with the flush. It
// reports whether there is such a copy.
func (f *File) DeferModTime(t time.Time) bool {
	f.lock()
	defer f.unlock()
	if !f.state.unflushed() {
		return false
	}
	f.status = new(*f.status)
	f.status.ModTime = t
	f.changes.Written = time.Now()
	f.changes.ModTimeSet = true
	return true
}

// SetAttributes records attributes that this mount has changed in the cluster.
func (f *File) SetAttributes(a client.Attributes) {
	f.lock()
	defer f.unlock()

	if f.status == nil {
		return
	}

	f.status = new(*f.status)
	assign(&f.status.Mode, a.Mode)
	assign(&f.status.Owner, a.Owner)
	assign(&f.status.Group, a.Group)

	if f.state.unflushed() {
		// A flush keeps the cluster's mtime if that has changed and the cluster's ctime is later
		// than f.changes.Written. It assumes then that another client has called utimes. This
		// mount's own attribute change has also advanced the ctime, so advance Written too.
		f.changes.Written = time.Now()
	} else {
		assign(&f.status.ModTime, a.ModTime)
	}
}

func assign[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

// SetLinkCount records the link count in s, if s describes this file.
func (f *File) SetLinkCount(s *dfs.FileStatus) {
	f.lock()
	defer f.unlock()
	if f.status != nil && f.status.ID == s.ID {
		f.status = new(*f.status)
		f.status.Links = s.Links
	}
}

// RememberDirectory keeps the status of a directory that is about to be removed. It may still be a
// process's working directory.
func (f *File) RememberDirectory(s *dfs.FileStatus) {
	f.lock()
	defer f.unlock()
	f.acquire(s)
	f.handles--
}

// Evict releases the file's resources after the kernel has forgotten its node. It never waits for a
// regular file's mutex, because FORGET is handled by a goroutine that reads requests from the
// kernel, and blocking those would stall the mount.
func (f *File) Evict() {
	if f.node.IsDir() && f.env.Recovery != nil {
		dropRecord(f)
	}
	if f.env.Backed.Contains(f) {
		go f.env.Backed.release(f) // flushes mapped writes first; Shutdown waits for it
	}
}
