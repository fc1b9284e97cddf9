package content

import (
	"context"
	"syscall"

	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// The creation of a file opens its first write. Until that ends, other clients see an empty file,
// and the under store sees nothing. The first flush ends it, or else the last close. An earlier
// close must not, because a shell closes a descriptor of each file that it redirects to before
// anything is written, and other programs would take the empty object for the result.

// isUnwritten reports whether s is a new file that has neither content nor an object yet.
func isUnwritten(s *dfs.FileStatus) bool {
	return s.Version == 1 && s.Length == 0 && s.Persist != dfs.Persisted
}

// Created gives the file the write w, with which the open of h by a thread has created it as s,
// through c. If that open's flags had O_TRUNC or O_EXCL, the file's writes are not merged into bytes
// of another client.
func (h *Handle) Created(c *client.Client, s *dfs.FileStatus, w *client.Writer, flags, thread uint32) {
	f := h.file
	f.lock()
	defer f.unlock()

	o := f.open
	f.supersedeUnsent()
	o.created = s.File()
	o.creator = thread
	if flags&(syscall.O_TRUNC|syscall.O_EXCL) != 0 {
		o.emptied = s.File()
	}
	if flags&syscall.O_EXCL != 0 {
		o.exclusive = s.File()
	}

	if w == nil { // The write has claimed the name, or was that of a daemon that has crashed.
		return
	}

	o.name.creator = c
	f.holdName(w)
}

// holdName gives the write w of the unwritten file to its flusher. changing is held.
func (f *File) holdName(w *client.Writer) {
	f.open.name.session = f.env.noteSession()

	// Without staging space, the first write reports that. Another open may have come first.
	if d, err := f.stageIfRoom(0); err == nil && !d.flusher.HasWrite() && f.isProvisional() {
		d.flusher.Created(w)
	} else {
		f.env.Host.Go("fuse abort", w.Abort)
	}
}

// awaitsContent reports whether this mount has created the file, and has neither written nor
// uploaded it. changing is held.
func (f *File) awaitsContent() bool {
	o, s := f.open, f.BaseStatus()
	return o != nil && !f.isDirty() && o.created == s.File() && isUnwritten(s) && !o.writeFailed
}

// uploadIfClosedEmpty makes the next flush upload a file that awaitsContent, unless its creator or
// the thread that closes h can still write it. It fails if the file hasLostName.
func (h *Handle) uploadIfClosedEmpty(thread uint32) error {
	f := h.file
	f.lock()
	defer f.unlock()

	if f.open != nil && h.writable && f.hasLostName(f.BaseStatus()) {
		return f.giveUpName()
	}
	if !f.awaitsContent() {
		return nil
	}

	if writes := f.env.ThreadWrites; writes != nil {
		_, name := f.env.Inodes.LastName(f.kernelNode())
		id := uint64(f.BaseStatus().ID)
		if writes(thread, name, id) || (thread != f.open.creator && writes(f.open.creator, name, id)) {
			return nil
		}
	}
	return h.markUnwrittenDirty()
}

// Sync is like Flush, but also uploads a file that was created and never written.
func (h *Handle) Sync() error {
	h.file.lock()
	err := h.markUnwrittenDirty()
	h.file.unlock()

	if err != nil {
		return err
	}
	return h.Flush()
}

// markUnwrittenDirty makes the next flush upload the file, if it has never been written. It records
// no change, so that flush cannot undo another client's write. changing is held.
func (h *Handle) markUnwrittenDirty() error {
	f := h.file
	own := f.BaseStatus()
	if f.open == nil || f.isDirty() || !isUnwritten(own) {
		return nil
	}

	ctx, cancel := f.env.quickly()
	defer cancel()
	s, err := f.open.base.Current(ctx)
	overtaken := dfs.IsKind(err, dfs.Stale) || (err == nil && !isUnwritten(s))
	if dfs.IsKind(err, dfs.Stale) && f.createAgain(context.Background()) {
		overtaken = false
	}
	if overtaken && f.open.exclusive != own.File() { // With O_EXCL, the flush finds out who has won.
		return nil // It has been removed, written or uploaded since it was opened.
	}

	d, err := f.stage(0)
	if err != nil {
		return err
	}

	d.changes.Rewritten = false
	h.markModified(d)
	f.update(func() { d.modTime = own.ModTime })
	return nil
}

// NameTaken implements flush.File.
func (t flushedFile) NameTaken() error {
	f, o := t.f, t.f.open
	switch f.BaseStatus().File() {
	case o.exclusive:
		return f.giveUpName()
	case o.emptied:
		o.draft.changes.DiscardBaseIfCovered(o.draft.copy.Length())
	}
	return nil
}

// hasLostName reports whether s, a version of the file, is an object that another writer has stored
// after an open with O_EXCL that did not claim the name, and before its first flush. changing is held.
func (f *File) hasLostName(s *dfs.FileStatus) bool {
	return f.open.exclusive.Version == 1 && s.Version > 1 && s.Persist == dfs.Persisted && !s.NeverSynced
}

// giveUpName returns the error for the loser of an exclusive create, and sets aside what it has
// written. changing is held.
func (f *File) giveUpName() error {
	o := f.open
	o.exclusive, o.created = dfs.FileVersion{}, dfs.FileVersion{}
	f.env.Log.Error("another program has created a file that was opened with O_EXCL", "file", f.name())
	if f.isDirty() && o.draft.copy.Length() > 0 {
		f.setAside()
	} else if f.isDirty() {
		f.markFlushed(nil, version.Lineage{})
	}
	return dfs.Errorf(dfs.AlreadyExists, "create", f.name(), "another program has created it in the under store")
}

// replacesRivals reports whether the changes are the first of a file that this mount has created
// without O_EXCL. They replace what another program has put there. changing is held.
func (f *File) replacesRivals() bool {
	base := f.BaseStatus().File()
	return f.open.created == base && f.open.exclusive != base
}

// removeIfUnwritten removes a file that this mount has created, and whose content it has failed to
// upload, because an empty file looks like a result. In the under store it removes only
// the empty object that has claimed the name. It spares a file that has been locked, which others
// may be waiting for. changing is held.
func (f *File) removeIfUnwritten() {
	o := f.open
	if f.BaseStatus().File() != o.emptied || f.locks.used.Load() {
		return
	}

	ctx, cancel := f.env.quickly()
	defer cancel()

	s, err := o.base.Current(ctx)
	if err != nil || s.File() != o.emptied {
		return
	}

	// close(2) has returned already, so the program may be opening the file for another attempt.
	f.update(func() { f.withdrawn = len(f.handles) == 1 })
	if !f.withdrawn {
		return
	}

	// A file cannot be removed on a condition while it has an open write, even a dead daemon's.
	if !f.isDirty() {
		if w, err := f.env.Client.Create(ctx, string(s.Path), client.WithIfVersion(o.emptied)); err == nil {
			w.Abort()
		}
	}

	discard := client.RemoveOptions{CacheOnly: isUnwritten(s), Force: true, Only: o.emptied}
	if err := f.env.Client.Remove(ctx, string(s.Path), discard); err != nil {
		f.update(func() { f.withdrawn = false })
		f.env.Log.Warn("cannot remove the empty file that a failed write has left", "file", s.Path, "error", err)
	}
}
