package content

import (
	"os"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/passthrough"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/client/filelock"
)

// record is the recovery record of a File. It is preceded by the node ID.
type record struct {
	file   *File
	copyID uint64 // identifies the staging file that holds the local copy; see staging.Dir.ID
	locked bool
}

func (r *record) code(c *recovery.Codec) {
	f := r.file
	recovery.Int(c, &r.copyID)
	recovery.Int(c, &f.lastAppend.request)
	recovery.Int(c, &f.lastAppend.bytes)
	recovery.Enum(c, &f.state, Fenced)
	recovery.Enum(c, &f.backingState, Revoked)
	c.Flags(&r.locked)
	c.Status(&f.status)
	f.gaps.Code(c)
	if f.state.unflushed() {
		f.changes.Code(c)
	}

	if f.backingState != NoBacking {
		if c.Decoding() {
			f.backing = &backing{File: new(passthrough.File)}
		}
		f.backing.Code(c)
	}
}

// Kind implements handle.Handle.
func (h *Handle) Kind() recovery.Kind { return recovery.KindFileHandle }

// Code implements handle.Handle.
func (h *Handle) Code(c *recovery.Codec) {
	c.Flags(&h.writable, &h.holdsLocks, &h.writeOnly)
	c.AtomicFlag(&h.failed)
}

// save updates the file's recovery record. It is called by unlock, and also before any step that a
// restarted daemon must not repeat. mu is held.
func (f *File) save() {
	switch {
	case f.env.Recovery == nil || f.evicted:
	case f.env.OnSave != nil:
		f.env.OnSave(infoOf(f), func() { saveRecord(f) })
	default:
		saveRecord(f)
	}
}

// saveRecord saves what cannot be refetched from the cluster: the state of an open file, and the
// status of a removed directory.
func saveRecord(f *File) {
	if f.status == nil || (f.handles == 0 && f.backingState == NoBacking && !f.status.IsDir()) {
		f.env.Recovery.Drop(&f.slot)
		return
	}
	r := record{f, f.env.Staging.ID(f.copy), f.locked.any()}
	f.env.Recovery.Save(&f.slot, recovery.KindContent, func(c *recovery.Codec) {
		recovery.Int(c, &f.node.ID)
		r.code(c)
	})
}

// dropRecord deletes the file's recovery record and prevents it from being saved again.
func dropRecord(f *File) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.evicted = true
	f.env.Recovery.Drop(&f.slot)
}

// restorer rebuilds files and their handles after a crash.
type restorer struct {
	env *Env
	// Backing files that the supervisor kept open and that no restored file uses yet.
	backingFiles map[int32]*os.File
	files        []*File // each has one extra reference until finish
	dataLost     map[*File]bool
	failed       map[*File]bool // files with a handle that must return EIO, even for cached pages
}

// Restore rebuilds the files and file handles of a crashed daemon, after the inode table. No
// request may be served meanwhile. It contacts the cluster only to repair an interrupted overwrite
// of a backing file. The caller must call finish once requests are being served.
func (e *Env) Restore(records *recovery.Records, backingFiles map[int32]*os.File) (finish func(), err error) {
	r := &restorer{env: e, backingFiles: backingFiles, dataLost: make(map[*File]bool), failed: make(map[*File]bool)}
	e.Staging.Restore(records)
	records.Each(recovery.KindContent, r.restoreFile)
	e.Handles.Restore(records, recovery.KindFileHandle, r.restoreHandle)
	if err := records.Err(); err != nil {
		return nil, err
	}

	e.Staging.RemoveUnclaimed()
	for id, file := range backingFiles {
		e.Passthrough.ReleaseUnclaimed(id, file)
	}

	for _, h := range handle.Select(e.Handles, func(h *Handle) bool { return h.failed.Load() }) {
		e.Handles.Update(h, nil) // Save the handle's failed flag, so that it survives another crash.
	}

	for _, f := range r.files {
		r.repair(f)
	}
	return r.finish, nil
}

// restoreFile restores one File from its recovery record. It assigns the states directly, bypassing
// the transition checks, because a crash can interrupt a sequence of transitions.
func (r *restorer) restoreFile(slot recovery.Slot, c *recovery.Codec) {
	env, id := r.env, uint64(0)
	recovery.Int(c, &id)

	n := env.Inodes.Get(id)
	if n == nil {
		// The crash interrupted a FORGET of this node. Restore the file anyway, so that finish can
		// save any unflushed data.
		n = env.Inodes.Orphan(id)
	}

	f := Of(n)
	rec := record{file: f}
	rec.code(c)
	f.slot = slot
	if c.Failed() {
		return
	}

	f.handles = 1
	f.lockLosses = filelock.For(env.Client).Losses()
	f.served.Store(true) // The record does not show whether the file was read, so assume that it was.
	r.files = append(r.files, f)
	r.restoreBacking(f)
	unflushed := f.state.unflushed()

	if err := r.restoreCopy(f, rec.copyID); err != nil {
		env.Log.Error("the staging copy of an open file is gone; it returns EIO until it is reopened",
			"file", env.nameOf(n), "error", err)
		f.copy, r.dataLost[f] = nil, true
		if f.backingState.isCopy() {
			f.backingState = Revoked
		}
	}

	switch {
	case f.copy == nil:
		// There is no local copy. If the record has unflushed changes, the copy is missing, or was
		// set aside or flushed just before the crash.
		f.gaps = nil
		f.state, r.dataLost[f] = Remote, r.dataLost[f] || unflushed
	case unflushed && f.backingState == Overwriting:
		// The crash interrupted a merge into the backing file, so the local changes are lost.
		f.state, r.dataLost[f] = Clean, true
	}

	if rec.locked {
		f.locked.add(f.status.ID)
		if f.state == Dirty {
			f.state = Suspect
		}
	}
}

func (r *restorer) restoreBacking(f *File) {
	if f.backingState == NoBacking {
		return
	}

	id := f.backing.ID
	file := r.backingFiles[id]
	if file == nil { // The crash interrupted the release of this backing file. Restore completes the release.
		r.backingFiles[id] = nil
		f.backing = nil
		f.backingState = NoBacking
		return
	}

	delete(r.backingFiles, id)
	r.env.Passthrough.Reattach(f.backing.File, file)
	r.env.Backed.add(f)
	if f.backingState.isCopy() {
		f.copy = file
	}
}

// restoreCopy reopens the local copy, if there is one. If the copy's length differs from the
// recorded one, the crash interrupted a request, which the kernel will resend. A longer copy is
// truncated to the recorded length, so that a resent append is not applied twice.
func (r *restorer) restoreCopy(f *File, id uint64) error {
	file, err := r.env.Staging.Claim(id)
	if file != nil {
		f.copy = file
	}
	if err != nil || f.copy == nil {
		return err
	}

	f.state = max(f.state, Clean)
	info, err := f.copy.Stat()
	switch {
	case err != nil, f.backingState == Overwriting:
	case info.Size() > f.status.Length:
		err = f.copy.Truncate(f.status.Length)
	case info.Size() < f.status.Length:
		f.trackChanges()
		f.changes.Truncated(info.Size())
		f.gaps = f.gapsAtLength(info.Size())
		f.markModified(info.Size())
	}

	if err == nil {
		r.env.Staging.Adjust(f.stagedBytes())
	}
	return err
}

func (r *restorer) restoreHandle(nodeID uint64, c *recovery.Codec) handle.Handle {
	h := &Handle{}
	h.Code(c)
	n := r.env.Inodes.Get(nodeID)
	if n == nil {
		return nil
	}

	f := Of(n)
	h.file = f
	f.handles++

	if h.writable {
		f.writers++
		if f.state.unflushed() {
			h.markWritten() // The record does not show which handles wrote, so assume that this one did.
		}
	}

	if h.holdsLocks {
		r.env.Log.Error("a lock was lost when the FUSE daemon died; the file returns EIO until it is reopened",
			"file", r.env.nameOf(n))
		f.locked.add(r.env.Inodes.InodeOf(n))
		if f.state.unflushed() {
			f.state = Fenced
		}
	}

	if h.holdsLocks || r.dataLost[f] {
		h.holdsLocks, r.failed[f] = false, true
		h.failed.Store(true)
	}
	return h
}

// repair redoes an overwrite of a backing file that the crash interrupted. The repair cannot be
// deferred until the next read, because passthrough reads bypass the daemon.
func (r *restorer) repair(f *File) {
	f.lock()
	defer f.unlock()

	if f.backingState != Overwriting {
		return
	}

	if err := overwriteBacking(f, f.status); err != nil {
		r.env.Log.Error("cannot finish updating a passthrough file; it mixes two versions until it is reopened",
			"file", r.env.nameOf(f.node), "error", err)
		if f.backingState != Revoked {
			revokeBacking(f)
		}
	}
}

// finish drops the extra reference that restoreFile took on each file. That closes any file whose
// last handle was being released during the crash. finish invalidates kernel pages, which blocks
// unless the daemon is already serving requests.
func (r *restorer) finish() {
	for _, f := range r.files {
		if r.failed[f] {
			handleLostLocks(f)
		}
		f.release(false)
		if r.env.Inodes.Get(f.node.ID) != f.node && f.status.IsDir() {
			// The kernel has already forgotten this directory, so no FORGET will delete its record.
			dropRecord(f)
		}
	}
}
