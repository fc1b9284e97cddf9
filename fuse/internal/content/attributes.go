package content

import (
	"cmp"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// viewLocked returns the status of what the node shows: its version, with the local changes. mu is
// held.
func (f *File) viewLocked() *dfs.FileStatus {
	if f.open == nil || f.open.draft == nil {
		return f.status
	}

	view := *f.status
	view.Length = f.open.draft.copy.Length()
	view.ModTime = f.open.draft.modTime
	return &view
}

// reportedLocked returns the status that the kernel may know. mu is held.
func (f *File) reportedLocked() *dfs.FileStatus {
	view := f.viewLocked()
	p := &f.pages
	switch {
	case p.heldStatus != nil || p.beforeWrite != nil:
		return withAttributes(cmp.Or(p.heldStatus, p.beforeWrite), view)
	case p.stale && view != nil && view.Length < p.staleLength:
		view = new(*view)
		view.Length = p.staleLength
	}
	return view
}

// refreshAttributesLocked takes from s, a status in the cluster, what does not describe another
// version. mu is held.
func (f *File) refreshAttributesLocked(s *dfs.FileStatus) {
	if s.ID != f.status.ID || s.Version < f.status.Version { // s predates this mount's last flush.
		return
	}

	if f.open != nil {
		f.open.checked = f.env.Host.Now()
	}

	if s.Version > f.status.Version {
		// The permissions of a version that the node cannot show must not apply to the node's
		// bytes.
		if !f.isNewerLocked(s) || f.mayAdvanceLocked(s) {
			f.status = withAttributes(f.status, s)
		}
		return
	}

	f.setStatusLocked(s)
	if f.open != nil && f.open.draft != nil && !f.open.draft.dirty {
		f.open.draft.modTime = s.ModTime
	}
}

// withAttributes returns a copy of own with the path, mode, ownership, extended attributes and
// ctime of s.
func withAttributes(own, s *dfs.FileStatus) *dfs.FileStatus {
	both := *own
	both.Path = s.Path
	both.Mode = s.Mode
	both.Owner = s.Owner
	both.Group = s.Group
	both.Xattr = s.Xattr
	both.ChangeTime = s.ChangeTime
	return &both
}

// Overlay returns the status to report to the kernel, given s, the file's status in the cluster. It
// has the length and mtime of the node's content, and the other attributes of s.
func (f *File) Overlay(s *dfs.FileStatus) *dfs.FileStatus {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.status == nil || s.Type != dfs.TypeFile {
		return s
	}
	f.refreshAttributesLocked(s)
	return f.reportedLocked()
}

// DirtyStatus returns the file's local status if it has changes that are waiting to be flushed, and
// nil otherwise. It also returns the time since the attributes were last refreshed from the
// cluster.
func (f *File) DirtyStatus() (*dfs.FileStatus, time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.isDirty() {
		return nil, 0
	}
	return f.reportedLocked(), f.env.Host.Now().Sub(f.open.checked)
}

// LastStatus returns the last known status, or nil if there is none. The status is kept after the
// last close, because the kernel can request the attributes of a removed file. The caller must not
// modify it.
func (f *File) LastStatus() *dfs.FileStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reportedLocked()
}

// OpenStatus is like LastStatus, but returns nil if the file is not open.
func (f *File) OpenStatus() *dfs.FileStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open == nil {
		return nil
	}
	return f.reportedLocked()
}

// DeferModTime sets the mtime of a file with unflushed changes, to be sent with the flush. It
// reports whether there are such changes.
func (f *File) DeferModTime(t time.Time) bool {
	f.lock()
	defer f.unlock()

	if !f.isDirty() {
		return false
	}

	d := f.open.draft
	f.update(func() { d.modTime = t })
	d.changes.Written = f.env.Host.Now()
	d.changes.ModTimeSet = true
	return true
}

// SetAttributes records attributes that this mount has changed in the cluster.
func (f *File) SetAttributes(a client.Attributes) {
	f.lock()
	defer f.unlock()
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.status == nil {
		return
	}

	f.status = new(*f.status)
	assign(&f.status.Mode, a.Mode)
	assign(&f.status.Owner, a.Owner)
	assign(&f.status.Group, a.Group)
	assign(&f.status.ModTime, a.ModTime)

	switch {
	case f.isDirty():
		// A flush keeps the cluster's mtime if that has changed and the cluster's ctime is later
		// than Written. It assumes then that another client has called utimes. This mount's own
		// attribute change has also advanced the ctime, so advance Written too.
		f.open.draft.changes.Written = f.env.Host.Now()
	case f.open != nil && f.open.draft != nil:
		assign(&f.open.draft.modTime, a.ModTime)
	}
}

func assign[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

// RememberDirectory keeps the status of a directory that is about to be removed. It may still be a
// process's working directory.
func (f *File) RememberDirectory(s *dfs.FileStatus) {
	f.lock()
	defer f.unlock()
	f.update(func() { f.status = s })
}
