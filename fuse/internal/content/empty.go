package content

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// isPlaceholder reports whether s is the empty version with which a file was created, and is still
// queued for the under store. The leader uploads such a version in the background, unless a flush
// replaces it first.
func isPlaceholder(s *dfs.FileStatus) bool {
	return s.Version == 1 && s.Length == 0 && s.Persist == dfs.ToBePersisted
}

// FlushEmpty is like Flush, but also uploads a file that was created and never written.
func (h *Handle) FlushEmpty() error {
	if err := h.file.markPlaceholderDirty(); err != nil {
		return err
	}
	return h.Flush()
}

// markPlaceholderDirty makes the next flush upload the file, if it is a placeholder. It records no
// change, so that flush cannot undo another client's write.
func (f *File) markPlaceholderDirty() error {
	f.lock()
	defer f.unlock()

	if f.state.unflushed() || !isPlaceholder(f.status) {
		return nil
	}
	if s := f.env.statQuickly(f.node); s != nil && s.File() == f.status.File() && !isPlaceholder(s) {
		return nil // The leader has uploaded it since it was opened.
	}

	f.trackChanges()
	f.changes.Rewritten = false
	if err := f.stage(0); err != nil {
		return err
	}

	modTime := f.status.ModTime
	f.markModified(0)
	f.status.ModTime = modTime
	return nil
}

// removePlaceholder removes a file that this mount has created, and whose content it has failed to
// upload. The leader would otherwise upload an empty object, which looks like a result. It never
// changes the under store, and spares a file that has been locked, which others may be waiting for.
// mu is held.
func (f *File) removePlaceholder() {
	if f.state != Dirty || f.status.Length == 0 || f.status.File() != f.emptied || f.locked.any() {
		return
	}

	s := f.env.statQuickly(f.node)
	if s == nil || !isPlaceholder(s) || s.Links > 1 {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), StatTimeout)
	defer cancel()
	err := f.env.Client.Remove(ctx, string(s.Path), client.RemoveOptions{CacheOnly: true, Only: f.emptied})
	if err != nil {
		f.env.Log.Warn("cannot remove the empty file that a failed write has left", "file", s.Path, "error", err)
	}
}
