package content

import (
	"slices"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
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

	relation := version.Relate(f.status, s)
	if relation == version.Extends ||
		(relation == version.Edits && slices.ContainsFunc(f.handles, (*Handle).readsAndWrites)) {
		return true
	}
	return f.backing == nil && !slices.ContainsFunc(f.handles, func(h *Handle) bool { return h.readable })
}

// CanShow reports whether an open of the node would see s or a later version.
func (f *File) CanShow(s *dfs.FileStatus) bool {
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
// otherwise a new node, to which it transfers the caller's lookup count.
func (e *Env) Bind(n *inode.Node, s *dfs.FileStatus) *inode.Node {
	for s.Type == dfs.TypeFile {
		f := Of(n)
		f.mu.Lock()
		shows := f.canShowLocked(s)
		if shows && f.status == nil {
			f.status = s
		}
		yields := f.backing != nil && f.backing.node == n && f.backing.writerWaits
		replaces := !shows && f.status != nil && version.Relate(f.status, s) == version.Replaces
		inUse := f.open != nil
		f.mu.Unlock()

		if shows && !yields {
			f.catchUpIfIdle(s)
			break
		}

		// While the old file is open, programs such as tail -F and cmp must see that this is
		// another.
		variant := n.Variant
		if replaces && (inUse || len(e.Inodes.Siblings(n)) > 0) {
			variant = s.Version
		}

		next, removed := e.Inodes.Supersede(n, inode.Successor{SharesPrivate: shows, Variant: variant})
		for _, gone := range removed {
			Of(gone).Evict(gone)
		}
		if Of(next) == f {
			f.moveTo(next)
		}
		n = next
	}
	return n
}

// Follow is like Overlay, for a GETATTR request. It also lets the file catch up with s.
//
// The kernel ignores the reply to a request during which its pages were invalidated. So the new
// length is reported by the next request, which does not catch up.
func (f *File) Follow(s *dfs.FileStatus) *dfs.FileStatus {
	reported := f.Overlay(s)

	f.mu.Lock()
	unreported := f.pages.unreported
	f.pages.unreported = false
	f.mu.Unlock()

	if !unreported {
		f.catchUpIfIdle(s)
	}
	return reported
}

// followAppends lets a file that is open for reading catch up with appends. The kernel sends no
// request for a read at the end of a backing file, so a reader such as tail -f would otherwise wait
// forever. Other readers would get the new length only at their second attempt; see Follow.
func (f *File) followAppends() {
	f.mu.Lock()
	o := f.open
	known := f.status
	passthrough := f.backing != nil
	unleased := f.pages.unleased
	skip := o == nil || f.pages.stale || slices.ContainsFunc(f.handles, (*Handle).Writable)
	f.mu.Unlock()

	if skip || (unleased && !passthrough) {
		return
	}

	// Under a cache lease, the status costs no RPC. Without one, it must not cost a request to the
	// under store, whose own changes are never appends.
	var options []client.StatOption
	if unleased {
		options = append(options, client.WithSyncInterval(dfs.SyncNever))
	}

	ctx, cancel := f.env.quickly()
	defer cancel()

	s, err := o.locator.Stat(ctx, options...)
	gone := dfs.IsKind(err, dfs.Stale)
	if gone || (err == nil && !unleased && fuseclient.For(f.env.Client).LeaseRemaining(s.Path, s) == 0) {
		f.update(func() { f.pages.unleased = true })
	}
	if err == nil && (s.Version > known.Version || passthrough) {
		f.catchUpIfIdle(s)
	}
}

// catchUpIfIdle is like catchUp, but skips a file that is dirty or being changed. It returns after
// the kernel has dropped its outdated pages.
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
	f.setStatusLocked(s)
	o.base, o.draft = base, next
	f.pages.stale, f.pages.staleLength = stale, before.Length
	f.pages.delivered = 0
	f.markPagesOutdatedLocked(unchanged, before, old)
	f.mu.Unlock()

	f.save() // The record must not refer to a discarded copy.
	oldBase.Close()
	oldDraft.discard()
	f.invalidateBackingAttributes()
	return nil
}
