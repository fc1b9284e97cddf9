package content

import (
	"context"
	"syscall"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// The creation of a file opens its first write. Until that ends, other clients see an empty file,
// and the under store sees nothing. A close does not end it, because a shell closes a descriptor of
// each file that it redirects to before anything is written.

// isUnwritten reports whether s is a new file that has neither content nor an object yet.
func isUnwritten(s *dfs.FileStatus) bool {
	return s.Version == 1 && s.Length == 0 && s.Persist != dfs.Persisted
}

// Created gives the file the write w, with which the open of h has created it as s. If that open's
// flags had O_TRUNC or O_EXCL, the file's writes are not merged into bytes of another client.
func (h *Handle) Created(s *dfs.FileStatus, w *client.Writer, flags uint32) {
	f := h.file
	f.lock()
	defer f.unlock()

	o := f.open
	f.supersedeUnsent()
	o.created = s.File()
	if flags&(syscall.O_TRUNC|syscall.O_EXCL) != 0 {
		o.emptied = s.File()
	}
	if flags&syscall.O_EXCL != 0 {
		o.exclusive = s.File()
	}

	if w == nil { // A daemon that has crashed has created the file.
		return
	}

	// Without staging space, the first write reports that. Another open may have come first.
	if d, err := f.stage(0); err == nil && !d.dirty && f.BaseStatus().File() == s.File() {
		d.flusher.Created(w)
	} else {
		f.env.Host.Go("fuse abort", w.Abort)
	}
}

// keepIfEmpty sends a file that this mount has created, and never written, on its way to the under
// store. It has no more writers, and changing is held.
func (f *File) keepIfEmpty(ctx context.Context) {
	o, s := f.open, f.BaseStatus()
	if f.isDirty() || o.created != s.File() || o.writeFailed {
		return
	}

	o.created = dfs.FileVersion{}
	if o.draft != nil {
		o.draft.flusher.Forget()
	}
	if err := fuseclient.For(f.env.Client).KeepEmpty(ctx, s); err != nil {
		f.env.Log.Warn("an empty file is not queued for upload yet", "file", f.name(), "error", err)
	}
}

// Sync is like Flush, but also uploads a file that was created and never written.
func (h *Handle) Sync() error {
	if err := h.markUnwrittenDirty(); err != nil {
		return err
	}
	return h.Flush()
}

// markUnwrittenDirty makes the next flush upload the file, if it has never been written. It records
// no change, so that flush cannot undo another client's write.
func (h *Handle) markUnwrittenDirty() error {
	f := h.file
	f.lock()
	defer f.unlock()

	own := f.BaseStatus()
	if f.open == nil || f.isDirty() || !isUnwritten(own) {
		return nil
	}

	ctx, cancel := f.env.quickly()
	defer cancel()
	if s, err := f.open.base.Current(ctx); dfs.IsKind(err, dfs.Stale) || (err == nil && !isUnwritten(s)) {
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

// removeIfUnwritten removes a file that this mount has created, and whose content it has failed to
// upload, because an empty file looks like a result. It never changes the under store, and spares a
// file that has been locked, which others may be waiting for. changing is held.
func (f *File) removeIfUnwritten() {
	o := f.open
	if f.BaseStatus().File() != o.emptied || f.locks.used.Load() {
		return
	}

	ctx, cancel := f.env.quickly()
	defer cancel()

	s, err := o.base.Current(ctx)
	if err != nil || !isUnwritten(s) {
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

	discard := client.RemoveOptions{CacheOnly: true, Force: true, Only: o.emptied}
	if err := f.env.Client.Remove(ctx, string(s.Path), discard); err != nil {
		f.update(func() { f.withdrawn = false })
		f.env.Log.Warn("cannot remove the empty file that a failed write has left", "file", s.Path, "error", err)
	}
}
