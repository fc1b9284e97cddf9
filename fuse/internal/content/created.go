package content

import (
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// isPlaceholder reports whether s is the empty version with which a file was created, and is still
// queued for the under store. The leader uploads such a version in the background, unless a flush
// replaces it first.
func isPlaceholder(s *dfs.FileStatus) bool {
	return s.Version == 1 && s.Length == 0 && s.Persist == dfs.ToBePersisted
}

// CreatedEmpty records that an open with O_TRUNC or O_EXCL has created the file, as version s. Its
// writes are then not merged into bytes that another client has written.
func (h *Handle) CreatedEmpty(s *dfs.FileStatus) {
	h.file.lock()
	defer h.file.unlock()
	h.file.open.emptied = s.File()
}

// FlushEmpty is like Flush, but also uploads a file that was created and never written.
func (h *Handle) FlushEmpty() error {
	if err := h.markPlaceholderDirty(); err != nil {
		return err
	}
	return h.Flush()
}

// markPlaceholderDirty makes the next flush upload the file, if it is a placeholder. It records no
// change, so that flush cannot undo another client's write.
func (h *Handle) markPlaceholderDirty() error {
	f := h.file
	f.lock()
	defer f.unlock()

	own := f.BaseStatus()
	if f.open == nil || f.isDirty() || !isPlaceholder(own) {
		return nil
	}

	ctx, cancel := f.env.quickly()
	defer cancel()
	if s, err := f.open.base.Current(ctx); err == nil && !isPlaceholder(s) {
		return nil // The leader has uploaded it since it was opened.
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

// removePlaceholder removes a file that this mount has created, and whose content it has failed to
// upload. The leader would otherwise upload an empty object, which looks like a result. It never
// changes the under store, and spares a file that has been locked, which others may be waiting for.
// The file is dirty, and changing is held.
func (f *File) removePlaceholder() {
	o := f.open
	if o.draft.copy.Length() == 0 || f.BaseStatus().File() != o.emptied || f.locks.used.Load() {
		return
	}

	ctx, cancel := f.env.quickly()
	defer cancel()

	s, err := o.base.Current(ctx)
	if err != nil || !isPlaceholder(s) {
		return
	}

	// close(2) has returned already, so the program may be opening the file for another attempt.
	f.update(func() { f.withdrawn = len(f.handles) == 1 })
	if !f.withdrawn {
		return
	}

	err = f.env.Client.Remove(ctx, string(s.Path), client.RemoveOptions{CacheOnly: true, Only: o.emptied})
	if err != nil {
		f.update(func() { f.withdrawn = false })
		f.env.Log.Warn("cannot remove the empty file that a failed write has left", "file", s.Path, "error", err)
	}
}
