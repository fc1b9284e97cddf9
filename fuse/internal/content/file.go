package content

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/forebay/forebay/fuse/internal/flush"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/locate"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// File is the content of one node.
type File struct {
	env      *Env
	changing host.Mutex
	mu       sync.Mutex

	// Env.mu guards these fields.
	users       int
	hasTwoNodes bool

	// mu alone guards these fields.
	node   *inode.Node     // has the kernel's pages; see also backing.node
	status *dfs.FileStatus // the version that the node shows, with the latest attributes
	// unlocated is set if status was made by a flush, and so does not say where the bytes are.
	unlocated bool
	handles   []*Handle
	pages     pageCache

	// Both mutexes guard these fields, and the version in status while the file is open.
	open    *openFile // nil without handles
	backing *backing  // nil without passthrough
	// withdrawn is set while and after removeIfUnwritten removes the file. Opens then return Stale.
	withdrawn bool

	locks lockState
	slot  recovery.Slot // guarded by mu
}

// openFile is the state of a file that has handles.
type openFile struct {
	locator  *locate.File
	base     *version.Reader // reads the version in File.status
	draft    *draft          // nil until the first write
	checked  time.Time       // when the attributes were last refreshed from the cluster; guarded by mu
	lastPart appendPart      // guarded by mu

	// File.changing guards these fields.
	created     dfs.FileVersion // what this mount has created the file as
	creator     uint32          // the thread that did so, or 0
	emptied     dfs.FileVersion // the same as created, if it did so with O_TRUNC or O_EXCL
	exclusive   dfs.FileVersion // the same, if it did so with O_EXCL
	name        heldName        // set with created
	writeFailed bool            // some data was refused or lost
	lastAppend  appendResult
	// flushedLength is the length after the last flush.
	flushedLength int64
}

// lock acquires the file for a change.
func (f *File) lock() { _ = f.changing.Lock(context.Background()) }

// unlock saves the recovery record and undoes lock. A restarted daemon therefore sees the file as
// it was between two changes. The copy may also contain the effect of one unfinished request, but
// the kernel resends that request.
func (f *File) unlock() {
	f.save()
	f.changing.Unlock()
}

// update calls change with mu held.
func (f *File) update(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

// BaseStatus returns the status of the version that the node shows, without local changes.
func (f *File) BaseStatus() *dfs.FileStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.status
}

// setStatusLocked makes s, a status from the cluster, that of the node's version. mu is held.
func (f *File) setStatusLocked(s *dfs.FileStatus) { f.status, f.unlocated = s, false }

// openBaseLocked returns a reader of the node's version. mu is held.
func (f *File) openBaseLocked(locator *locate.File, lineage version.Lineage) *version.Reader {
	if f.unlocated {
		return f.env.versions.OpenUnlocated(f.status, lineage, locator)
	}

	base := f.env.versions.Open(f.status, locator)
	base.Lineage = lineage // The attributes in f.status may be those of a newer version.
	return base
}

// kernelNode returns the node that has the file's pages.
func (f *File) kernelNode() *inode.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.node
}

// name returns the file's most recent name, for log and error messages.
func (f *File) name() string {
	_, name := f.env.Inodes.LastName(f.kernelNode())
	return name
}

// content returns the bytes of the open file. Either mutex is held.
func (o *openFile) content() staging.Content {
	if o.draft == nil {
		return staging.Content{Base: o.base}
	}
	return staging.Content{Copy: o.draft.copy, Base: o.base}
}

// OpensForWriting reports whether open flags allow or cause a change of the file.
func OpensForWriting(flags uint32) bool {
	return flags&(syscall.O_ACCMODE|syscall.O_TRUNC) != syscall.O_RDONLY
}

// OpenRequest describes an open(2).
type OpenRequest struct {
	Node *inode.Node
	// Status is the file's status in the cluster. If the node cannot show that version, the handle
	// gets the node's own.
	Status *dfs.FileStatus
	Flags  uint32 // O_TRUNC is not applied
	// NoLookup means that the kernel cannot look the name up again, as for a bind mount of the
	// file. If the node has no other handles, it then changes to the version in Status.
	NoLookup bool
	// NoPassthrough keeps the open from acquiring a backing file.
	NoPassthrough bool
}

// Open opens the file. It returns Stale if the kernel must open another node. The caller adds the
// handle to the handle table or releases it. f must be in use or open; see Env.Use.
func (f *File) Open(r OpenRequest) (*Handle, error) {
	h := &Handle{
		file: f, writable: OpensForWriting(r.Flags), readable: r.Flags&syscall.O_ACCMODE != syscall.O_WRONLY,
	}

	// Appends bypass the kernel's pages. The kernel would put them at the end that it knows, and
	// split them at a page that it lacks. Another client's append could then land between the
	// parts. A handle that only writes bypasses them too, because filling them costs as much as
	// staging the data.
	h.direct = h.writable && (!h.readable || (r.Flags&syscall.O_APPEND != 0 && f.env.CanMapDirect()))

	if !f.addToOpenFile(h, r) {
		if err := f.openExclusively(h, r); err != nil {
			return nil, err
		}
	}

	f.notePageUse(h)

	// The kernel may serve the reads without contacting a worker. For a small file, the close
	// tells.
	if !h.readsOnly() || r.Status.Length > maxPreloadBytes {
		fuseclient.For(f.env.Client).NoteAccess(r.Status)
	}
	f.dropOutdatedPages()
	return h, nil
}

// rereadSeconds limits how often the rereads of one file are reported.
const rereadSeconds = 10

// noteReread is called before a handle is released. If it has needed no data from the daemon, the
// kernel has served it without the knowledge of the workers, who report accesses to the leader.
func (f *File) noteReread(h *Handle) {
	if !h.readsOnly() {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	const closedOnce = 1
	c := fuseclient.For(f.env.Client)
	noted := &f.node.ReadNoted
	first := noted.CompareAndSwap(0, closedOnce)
	if h.served.Load() || f.status == nil {
		return
	}

	c.NoteAccess(f.status)
	now := uint32(f.env.Host.Now().Unix())
	if !first && !h.preloaded.Load() && !f.unlocated && now-noted.Load() >= rereadSeconds && c.NoteReread(f.status) {
		noted.Store(now)
	}
}

// addToOpenFile adds a handle if that changes nothing else, and reports whether it did. It does not
// wait for an upload.
func (f *File) addToOpenFile(h *Handle, r OpenRequest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	usesBacking := f.backing != nil && f.backing.node == r.Node
	if f.open == nil || f.withdrawn || r.Node != f.node || usesBacking || f.isNewerLocked(r.Status) {
		return false
	}

	f.handles = append(f.handles, h)
	f.refreshAttributesLocked(r.Status)
	return true
}

func (f *File) openExclusively(h *Handle, r OpenRequest) error {
	f.collectMappedPages(r.Status)
	f.lock()
	defer f.unlock()

	if f.withdrawn {
		return dfs.Errorf(dfs.Stale, "open", f.name(), "it was removed after a failed write: create it again")
	}
	if err := f.checkNode(h, r); err != nil {
		return err
	}

	if f.open == nil {
		f.startOpen(h, r)
	} else {
		// Catch up first, so that the new handle does not count as a reader of the old version.
		err := f.catchUp(r.Status)
		if err != nil && !f.isDirty() { // The flush reports why changes cannot be merged.
			return err
		}
		f.update(func() { f.handles = append(f.handles, h) })
	}

	if b := f.backing; b != nil && b.node == r.Node {
		f.update(func() { h.backingID = b.file.ID() })
	}
	return nil
}

// startOpen opens a closed file, with h as its first handle. changing is held.
func (f *File) startOpen(h *Handle, r OpenRequest) {
	env, s := f.env, r.Status
	if r.NoLookup && f.backing == nil && !f.CanOpen(s) {
		f.update(func() {
			f.setStatusLocked(s)
			f.pages.stale, f.pages.shrunk = false, false
			f.pages.grown = true
			f.node.Set(inode.Read, false)
			f.pages.marks, f.pages.dropFrom = f.pages.marks+1, 0
		})
	}

	f.mu.Lock()
	if f.status == nil || f.status.File() == s.File() {
		f.setStatusLocked(s)
	}

	o := &openFile{locator: locate.New(env.Client, env.Inodes, f.node), checked: env.Host.Now()}
	o.base = f.openBaseLocked(o.locator, version.LineageOf(f.status))
	f.open, f.handles = o, append(f.handles, h)
	eligible := f.status == s && !h.otherNode && !f.pages.stale && !h.writable && !r.NoPassthrough
	env.setActive(f, f.node.ID, true)
	f.mu.Unlock()

	if eligible && f.backing == nil {
		f.acquireBacking(h, s)
	}
}

// release removes a handle. If that was the last, the copy is discarded, or left in the staging
// directory if it cannot be flushed.
//
// release flushes only if no other writers remain. The kernel sends RELEASE after close(2) has
// returned, so another process may have opened and truncated the file by then, and flushing would
// publish that unfinished state. Errors can only be logged.
func (f *File) release(h *Handle) {
	if !h.writable && f.removeHandle(h) {
		return
	}

	f.lock()
	defer f.unlock()

	if !f.hasHandle(func(other *Handle) bool { return other != h && other.writable }) {
		var err error
		if f.awaitsContent() {
			err = h.markUnwrittenDirty()
		}
		if err := cmp.Or(err, f.flush()); err != nil {
			f.env.Log.Warn("cannot flush a closed file", "file", f.name(), "error", err)
		}
		f.handOver()
	}

	if f.removeHandle(h) {
		return
	}
	f.giveUpChanges()

	o := f.open
	f.mu.Lock()
	f.handles = slices.DeleteFunc(f.handles, func(other *Handle) bool { return other == h })
	closed := len(f.handles) == 0 // Another handle may have been added meanwhile.
	if closed {
		f.status = f.viewLocked()
		f.open, f.handles = nil, nil
		f.env.setActive(f, f.node.ID, f.backing != nil)
	}
	f.mu.Unlock()

	if closed {
		f.save() // The record must not refer to a discarded copy.
		o.base.Close()
		o.draft.discard()
		o.name.endClaim()
	}
}

// giveUpChanges sets aside what a file's last flush has left unsent. changing is held.
func (f *File) giveUpChanges() {
	var reservation *flush.Reservation
	if place, _ := f.open.locator.Place(); f.mayResend() && place.Path != "" {
		reservation = f.env.resender.Reserve(place.Path) // Programs may look for the file once it is removed.
		defer reservation.Release()
	}

	if f.open.writeFailed || (f.isDirty() && f.open.draft.copy.Length() > 0) {
		f.removeIfUnwritten()
	}
	if f.isDirty() {
		f.setAsideFor(reservation)
	}
}

// removeHandle removes h and returns true, unless h is the last handle.
func (f *File) removeHandle(h *Handle) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	if h.backingID != 0 && f.backing != nil {
		f.backing.markUsed(f.env.Host.Now())
	}
	if len(f.handles) == 1 {
		return false
	}

	f.handles = slices.DeleteFunc(f.handles, func(other *Handle) bool { return other == h })
	return true
}

// hasHandle reports whether a handle matches. match is called with mu held.
func (f *File) hasHandle(match func(*Handle) bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.handles, match)
}

// allHandles returns the open handles.
func (f *File) allHandles() []*Handle {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.handles)
}

// HasWriters reports whether the file is open for writing.
func (f *File) HasWriters() bool { return f.hasHandle((*Handle).Writable) }
