package content

import (
	"slices"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// This file decides which versions a node may show, and moves an open file to a newer one.

// isNewerLocked reports whether s is a newer version than the node's, and not one that this file is
// uploading. mu is held.
func (f *File) isNewerLocked(s *dfs.FileStatus) bool {
	uploading := f.open != nil && f.open.draft != nil && f.open.draft.uploading == s.Version
	return f.status != nil && s.ID == f.status.ID && s.Version > f.status.Version && !uploading
}

// mayAdvanceLocked reports whether the node may change to s, a newer version. mu is held.
func (f *File) mayAdvanceLocked(s *dfs.FileStatus) bool {
	if f.open == nil {
		return false
	}

	if f.backing != nil && s.Length-f.backing.length > max(f.env.Staging.Free(), 0) {
		return false // The backing file cannot grow that much.
	}

	if f.disturbsReadersLocked(s) {
		return false
	}

	relation := version.Relate(f.status, s)
	if relation == version.Extends ||
		(relation == version.Edits && slices.ContainsFunc(f.handles, (*Handle).readsAndWrites)) {
		return true
	}
	return f.backing == nil && !slices.ContainsFunc(f.handles, func(h *Handle) bool { return h.readable })
}

// disturbsReadersLocked reports whether a change to s would make a reader get some bytes twice, or
// zeros in place of the end. The file is open, and mu is held.
func (f *File) disturbsReadersLocked(s *dfs.FileStatus) bool {
	has := func(match func(*Handle) bool) bool { return f.backing != nil || slices.ContainsFunc(f.handles, match) }
	if s.Length < f.status.Length && has((*Handle).readsOnly) {
		return true
	}

	d := f.open.draft
	return d != nil && d.tail == tailRead && s.Length != f.status.Length && has((*Handle).mayFollow)
}

// CanOpen reports whether a new open may use the node to see s or a later version.
func (f *File) CanOpen(s *dfs.FileStatus) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.canOpenLocked(s)
}

func (f *File) canOpenLocked(s *dfs.FileStatus) bool {
	shrinks := f.isNewerLocked(s) && s.Length < f.status.Length
	return f.canShowLocked(s) && !shrinks && !f.pages.shrunk
}

// canShow reports whether the node's handles see s or a later version, once it has caught up.
func (f *File) canShow(s *dfs.FileStatus) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.canShowLocked(s)
}

func (f *File) canShowLocked(s *dfs.FileStatus) bool {
	fenced := f.isDirty() && f.open.draft.safety == fenced
	return !f.pages.stale && !fenced && (!f.isNewerLocked(s) || f.mayAdvanceLocked(s))
}

// IsStale reports whether reads of the node fail, whatever the cluster has.
func (f *File) IsStale() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.pages.stale
}

// Bind ties the result of a lookup to a node. It returns n if that can show the version s, and
// otherwise a new node, to which it transfers the caller's lookup count. It also returns the status
// to report; see Overlay. compact is s in that form.
func (e *Env) Bind(n *inode.Node, s *dfs.FileStatus, compact dfs.CompactStatus) (*inode.Node, *dfs.FileStatus) {
	for s.Type == dfs.TypeFile && !e.bindClosed(n, s, compact) {
		next, reported := e.bindFile(n, s)
		if next == n {
			return n, reported
		}
		n = next
	}
	return n, s
}

// bindFile returns n and the status to report, if the File of n can show s. Otherwise it returns
// the next node to try.
func (e *Env) bindFile(n *inode.Node, s *dfs.FileStatus) (*inode.Node, *dfs.FileStatus) {
	f := e.Use(n)
	defer f.Done()

	f.mu.Lock()
	shows := f.canOpenLocked(s)
	if shows && f.status == nil {
		f.status = s
	}

	yields := f.backing != nil && f.backing.node == n && f.backing.writerWaits
	inUse := f.open != nil
	replaces := !shows && f.status != nil &&
		(version.Relate(f.status, s) == version.Replaces || (inUse && f.pages.stale))
	f.mu.Unlock()

	if shows && !yields {
		f.catchUpIfIdle(s)
		return n, f.Overlay(s)
	}

	// While the old file is open, programs such as tail -F and cmp must see that this is another.
	variant := n.Variant()
	if replaces && (inUse || len(e.Inodes.Siblings(n)) > 0) {
		variant = uint32(s.Version)
	}

	next := f.supersede(n, variant, shows)
	if e.Of(next) == f {
		f.moveTo(next)
	}
	return next, nil
}

// Follow is like Overlay, for a GETATTR request. It first lets the file catch up with s.
func (f *File) Follow(s *dfs.FileStatus) *dfs.FileStatus {
	f.catchUpIfIdle(s)
	return f.Overlay(s)
}

// extendBacking lets a file with passthrough readers catch up with appends. The kernel sends no
// request for a read at the end of a backing file, so a reader such as tail -f would otherwise wait
// forever.
func (f *File) extendBacking() {
	f.catchUpWithAppendsIf(func() bool { return f.backing != nil })
}

// catchUpWithAppendsIf calls catchUpIfIdle with the cluster's status, if the file is open and clean
// and needed returns true. needed is called with mu held. The status costs no RPC under a cache
// lease. The under store is not asked, because its own changes are never appends.
func (f *File) catchUpWithAppendsIf(needed func() bool) {
	f.mu.Lock()
	o := f.open
	skips := o == nil || f.isDirty() || f.pages.stale || f.node.InSnapshot() || !needed()
	f.mu.Unlock()

	if skips {
		return
	}

	ctx, cancel := f.env.quickly()
	defer cancel()

	if s, err := o.locator.Stat(ctx, client.WithSyncInterval(dfs.SyncNever)); err == nil {
		f.catchUpIfIdle(s)
	}
}

// catchUpIfIdle is like catchUp, but skips a file that is dirty or being changed. If it catches
// up, it returns after the kernel has dropped its outdated pages.
func (f *File) catchUpIfIdle(s *dfs.FileStatus) {
	f.mu.Lock()
	needed := f.open != nil && !f.isDirty() && f.canShowLocked(s) &&
		(f.isNewerLocked(s) || (f.backing != nil && f.backing.behind != upToDate))
	f.mu.Unlock()

	if !needed {
		return
	}

	f.collectMappedPages(s)
	if !f.changing.TryLock() {
		return
	}

	if f.open != nil && !f.isDirty() {
		if err := f.catchUp(s); err != nil && !dfs.IsKind(err, dfs.Stale) {
			f.env.Log.Warn("cannot show the new version of an open file; will retry", "file", s.Path, "error", err)
		}
	}
	f.unlock()

	f.dropOutdatedPages()
}

// catchUp moves the open file to s, if that is newer and the node may show it. Unflushed changes
// are merged into s. changing is held.
func (f *File) catchUp(s *dfs.FileStatus) error {
	f.mu.Lock()
	f.refreshAttributesLocked(s)
	// No upload is running, so this one had an unknown outcome, and has succeeded.
	landed := f.isDirty() && f.open.draft.uploading == s.Version && s.Version > f.status.Version
	advances := landed || (f.isNewerLocked(s) && f.canShowLocked(s))
	f.mu.Unlock()

	if !advances {
		return f.repairBacking()
	}
	return f.advance(s, showIfAllowed)
}

// visibility says whether a node's readers see the version that its file moves to.
type visibility int

const (
	showIfAllowed visibility = iota // the node becomes stale if it may not show the version
	showAlways                      // an application has asked for the current version, by taking a lock
)

// advance moves the open file to s, a newer version, and merges any unflushed changes into it.
// changing is held.
func (f *File) advance(s *dfs.FileStatus, show visibility) error {
	if !f.isDirty() {
		return f.switchTo(s, f.env.versions.Open(s, f.open.locator), nil, show)
	}
	if !f.isSafe() {
		return nil // The flush decides what happens to the changes.
	}
	return f.merge(s, false, show)
}

// switchTo makes s the base of the open file. next is the draft that results from a merge, or nil
// if there are no changes. After an error the version is unchanged, and repairBacking must restore
// the backing file. changing is held.
func (f *File) switchTo(s *dfs.FileStatus, base *version.Reader, next *draft, show visibility) error {
	o := f.open
	f.mu.Lock()
	before := f.reportedLocked()
	stale := show == showIfAllowed && (f.pages.stale || !f.mayAdvanceLocked(s))
	unchanged := int64(0)
	if !f.pages.stale && version.Relate(f.status, s) == version.Extends {
		unchanged = min(f.status.Length, before.Length)
	}
	f.mu.Unlock()

	content, length := staging.Content{Base: base}, s.Length
	if next != nil {
		content.Copy, length = next.copy, next.copy.Length()
	}

	if !stale {
		if err := f.rewriteBacking(content, unchanged, length); err != nil {
			base.Close()
			return err
		}
	}

	old := o.content()
	oldBase := o.base
	oldDraft := o.draft

	f.mu.Lock()
	if show == showIfAllowed {
		// Readers may have come meanwhile. A backing file has all of its readers already.
		stale = stale || (f.backing == nil && !f.mayAdvanceLocked(s))
		f.pages.shrunk = f.pages.shrunk || length < before.Length
	}

	if next != nil {
		next.tail = oldDraft.tail
	}

	f.setStatusLocked(s)
	o.base, o.draft = base, next
	f.pages.grown = f.pages.grown || f.pages.stale || length > before.Length
	f.pages.stale, f.pages.staleLength = stale, before.Length
	f.markPagesOutdatedLocked(unchanged, before, old)
	f.mu.Unlock()

	f.save() // The record must not refer to a discarded copy.
	oldBase.Close()
	oldDraft.discard()
	f.invalidateBackingAttributes()
	return nil
}
