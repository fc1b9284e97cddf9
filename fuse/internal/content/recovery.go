package content

import (
	"time"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/locate"
	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
)

// record is the recovery record of a File. It holds what cannot be refetched from the cluster: the
// state of a file that is open or has a backing file, and the status of a removed directory.
type record struct {
	node        uint64
	status      *dfs.FileStatus
	lineage     version.Lineage
	lastAppend  appendResult
	staleLength int64

	unlocated, locked, stale bool
	shrunk, pagesOutdated    bool

	// Whether these fields of openFile have the version in status.
	created, emptied, exclusive bool

	draft   *draftRecord
	backing *backingRecord
}

type draftRecord struct {
	copy    staging.Record
	modTime time.Time
	safety  safety
	changes *merge.Changes // nil unless the draft is dirty
}

func (r *record) code(c *recovery.Codec) {
	recovery.Int(c, &r.node)
	c.Status(&r.status)
	r.lineage.Code(c)
	recovery.Int(c, &r.lastAppend.request)
	recovery.Int(c, &r.lastAppend.bytes)
	recovery.Int(c, &r.staleLength)
	c.Flags(&r.unlocated, &r.locked, &r.stale, &r.shrunk, &r.pagesOutdated, &r.created, &r.emptied, &r.exclusive)

	if recovery.Optional(c, &r.draft) {
		d := r.draft
		d.copy.Code(c)
		c.Time(&d.modTime)
		recovery.Enum(c, &d.safety, fenced)
		if recovery.Optional(c, &d.changes) {
			d.changes.Code(c)
		}
	}

	if recovery.Optional(c, &r.backing) {
		r.backing.code(c)
	}
}

// Kind implements handle.Handle.
func (h *Handle) Kind() recovery.Kind { return recovery.KindFileHandle }

// Code implements handle.Handle.
func (h *Handle) Code(c *recovery.Codec) {
	c.Flags(&h.readable, &h.writable, &h.otherNode, &h.direct, &h.holdsLocks)
	c.AtomicFlag(&h.failed)
	recovery.Int(c, &h.backingID)
}

// save updates the file's recovery record. It is called by unlock, and also before any step that a
// restarted daemon must not repeat. changing is held.
func (f *File) save() {
	switch {
	case f.env.Recovery == nil:
	case f.env.OnSave != nil:
		f.env.OnSave(f.info(), f.saveRecord)
	default:
		f.saveRecord()
	}
}

func (f *File) saveRecord() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.status == nil || (f.open == nil && f.backing == nil && !f.status.IsDir()) {
		f.env.Recovery.Drop(&f.slot)
		return
	}

	r := record{
		node: f.node.ID, status: f.status, unlocated: f.unlocated, lineage: version.LineageOf(f.status),
		locked: f.locks.used.Load(), shrunk: f.pages.shrunk,
		stale: f.pages.stale, staleLength: f.pages.staleLength, pagesOutdated: f.pages.marks != f.pages.drops,
	}
	if f.backing != nil {
		r.backing = f.backing.record()
	}

	if o := f.open; o != nil {
		r.lineage = o.base.Lineage
		r.lastAppend = o.lastAppend
		r.created, r.emptied = o.created == f.status.File(), o.emptied == f.status.File()
		r.exclusive = o.exclusive == f.status.File()
		if d := o.draft; d != nil {
			r.draft = &draftRecord{copy: d.copy.Record(), modTime: d.modTime, safety: d.safety}
			if d.dirty {
				r.draft.changes = &d.changes
			}
		}
	}
	f.env.Recovery.Save(&f.slot, recovery.KindContent, r.code)
}

// restorer rebuilds files and their handles after a crash.
type restorer struct {
	env *Env
	// references has a handle for each restored file, which keeps it open until finish.
	references []*Handle
	dataLost   map[*File]bool
	failed     map[*File]bool // files with a handle that must return EIO, even for cached pages
}

// Restore rebuilds the files and file handles of a crashed daemon, after the inode table. No
// request may be served meanwhile. It does not contact the cluster. The caller must call finish
// once requests are being served.
func (e *Env) Restore(records *recovery.Records) (finish func(), err error) {
	// The version of a closed file is not recorded, so its next open needs a new node.
	e.Inodes.Each(func(n *inode.Node) { n.Set(inode.Outdated, !n.IsDir() && !n.InSnapshot()) })

	r := &restorer{env: e, dataLost: make(map[*File]bool), failed: make(map[*File]bool)}
	e.Staging.Restore(records)
	records.Each(recovery.KindContent, r.restoreFile)
	e.Handles.Restore(records, recovery.KindFileHandle, r.restoreHandle)
	if err := records.Err(); err != nil {
		return nil, err
	}

	e.Staging.RemoveUnclaimed()
	if e.BackingFiles != nil {
		e.BackingFiles.ReleaseUnclaimed()
	}

	for _, reference := range r.references {
		for _, h := range reference.file.handles {
			if h.failed.Load() {
				h.fail() // Save the flag, so that it survives another crash.
			}
		}
	}
	return r.finish, nil
}

func (r *restorer) restoreFile(slot recovery.Slot, c *recovery.Codec) {
	env := r.env
	var rec record
	rec.code(c)
	if c.Failed() {
		return
	}

	n := env.Inodes.Get(rec.node)
	if n == nil && rec.backing != nil {
		n = env.Inodes.Get(rec.backing.node)
	}
	if n == nil && rec.status.IsDir() { // The crash interrupted a FORGET of this node.
		env.Recovery.Drop(&slot)
		return
	} else if n == nil { // Restore the file anyway, so that finish can save any unflushed data.
		n = env.Inodes.Orphan(rec.node)
	}

	f := env.Use(n)
	defer f.Done()

	f.slot, f.status = slot, rec.status
	if rec.status.IsDir() {
		return
	}

	f.pages = pageCache{stale: rec.stale, staleLength: rec.staleLength, shrunk: rec.shrunk}
	if rec.pagesOutdated {
		f.pages.marks, f.pages.grown = 1, true
	}

	f.locks.used.Store(rec.locked)
	f.locks.shared.Store(rec.locked) // The record does not show whether a refresh was due.
	r.restoreOpenFile(f, &rec)
	r.restoreBacking(f, rec.backing)
}

func (r *restorer) restoreOpenFile(f *File, rec *record) {
	env := r.env
	o := &openFile{locator: locate.New(env.Client, env.Inodes, f.node), lastAppend: rec.lastAppend}
	if rec.created {
		o.created = f.status.File()
	}
	if rec.emptied {
		o.emptied = f.status.File()
	}
	if rec.exclusive {
		o.exclusive = f.status.File()
	}

	f.unlocated = rec.unlocated
	o.base = f.openBaseLocked(o.locator, rec.lineage)

	reference := &Handle{file: f}
	f.open, f.handles = o, []*Handle{reference}
	r.references = append(r.references, reference)
	env.setActive(f, f.node.ID, true)
	if rec.draft == nil {
		return
	}

	dirty := rec.draft.changes != nil
	copy, err := env.Staging.Reopen(rec.draft.copy)
	if err != nil {
		env.Log.Error("the staging copy of an open file is gone; it returns EIO until it is reopened",
			"file", f.name(), "error", err)
	}

	if copy == nil { // It is missing, or was set aside just before the crash.
		r.dataLost[f] = err != nil || dirty
		if r.dataLost[f] {
			f.pages.stale, o.writeFailed = true, true
		}
		return
	}

	d := f.newDraft(copy, rec.draft.modTime)
	o.draft = d
	d.lockLosses = filelock.For(env.Client).Losses()
	d.changes = merge.New(f.status)
	if dirty {
		d.dirty, d.changes = true, *rec.draft.changes
		d.flushAt = env.Host.Now().Add(backgroundFlushDelay) // The writer may be halfway through the file.
		d.safety, d.uploading = rec.draft.safety, d.changes.Attempt.Version
		if d.changes.HasTail() {
			d.tail = tailRead
		}
	}

	if length := copy.Length(); length < rec.draft.copy.Length() { // The crash interrupted a truncation.
		d.changes.Truncated(length)
		reference.markModified(d)
	}
	if rec.locked {
		f.setSafety(suspect)
	}
}

func (r *restorer) restoreBacking(f *File, rec *backingRecord) {
	if rec == nil || r.env.BackingFiles == nil {
		return
	}

	n := r.env.Inodes.Get(rec.node)
	if n == nil {
		return
	}

	file := r.env.BackingFiles.Reattach(rec.id, rec.holder)
	if file == nil { // The crash interrupted its release.
		return
	}

	r.env.files[n], f.hasTwoNodes = f, n != f.node
	f.backing = &backing{
		file: file, node: n, behind: rec.behind, length: rec.length, originalLength: rec.originalLength,
	}
	r.env.Staging.Adjust(rec.length - rec.originalLength)
}

func (r *restorer) restoreHandle(nodeID uint64, c *recovery.Codec) handle.Handle {
	h := &Handle{}
	h.Code(c)
	n := r.env.Inodes.Get(nodeID)
	if n == nil || r.env.Of(n).open == nil {
		return nil
	}

	f := r.env.Of(n)
	h.file = f
	h.wrote = h.writable && f.isDirty() // The record does not show which handles wrote.
	f.handles = append(f.handles, h)

	if h.holdsLocks {
		r.env.Log.Error("a lock was lost when the FUSE daemon died; the file returns EIO until it is reopened",
			"file", f.name())
		f.locks.used.Store(true)
		f.setSafety(fenced)
	}

	if h.holdsLocks || r.dataLost[f] {
		h.holdsLocks, r.failed[f] = false, true
		h.failed.Store(true)
	}
	return h
}

// finish completes what the crash has interrupted, and drops the extra reference to each file. That
// closes any file whose last handle was being released. finish invalidates kernel pages, which
// blocks unless the daemon is already serving requests.
func (r *restorer) finish() {
	for _, reference := range r.references {
		f := reference.file
		if r.failed[f] {
			f.handleExpiredLocks()
		}
		f.dropOutdatedPages()

		f.lock()
		if err := f.repairBacking(); err != nil {
			r.env.Log.Error("cannot finish updating a backing file; will retry", "file", f.name(), "error", err)
		}
		if !f.HasWriters() {
			_ = f.flush() // The last release tries again, and logs an error.
		}
		f.unlock()

		f.release(reference)
	}
}
