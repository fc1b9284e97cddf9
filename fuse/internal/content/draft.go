package content

import (
	"context"
	"io"
	"time"

	"github.com/forebay/forebay/fuse/internal/flush"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

var buggifyLeaveRemote = host.NewBuggify("a mount stages a small file without fetching it")

// tailState describes a draft's unflushed appends. A merge moves them behind another client's,
// which must not happen under a reader that has seen them.
type tailState int

const (
	noTail     tailState = iota
	tailUnread           // no READ has returned the bytes
	tailRead             // a reader may have seen them
)

// draft is the next version of a file: a local copy, and how it differs from the base.
type draft struct {
	// Both of the file's mutexes guard these fields, except that mu alone guards modTime and tail.
	copy      *staging.Copy
	modTime   time.Time
	tail      tailState
	dirty     bool   // there are unflushed changes
	streamed  bool   // some of them have been uploaded
	safety    safety // whether they may be flushed
	uploading uint64 // the version of an upload whose outcome is not known yet, or 0

	// File.changing guards these fields.
	changes    merge.Changes // valid only if dirty
	lockLosses int           // the client's count of lost locks when the draft became dirty
	flushAt    time.Time     // when the changes are due for a background flush
	refusal    error         // why the last flush has failed, if more writes would be in vain
	postponed  bool          // the last flush has failed for a reason that may pass
	flusher    flush.Flusher
	uncached   *client.Writer // see flush.Published; nil once the copy has changed again
}

func (f *File) newDraft(copy *staging.Copy, modTime time.Time) *draft {
	d := &draft{copy: copy, modTime: modTime}
	d.flusher = flush.Flusher{Host: f.env.Host, Client: f.env.Client, Locator: f.open.locator}
	return d
}

// discard frees the copy. d may be nil.
func (d *draft) discard() {
	if d != nil {
		d.flusher.Cancel()
		d.copy.Release()
	}
}

// isDirty reports whether the file has unflushed changes. Either mutex is held.
func (f *File) isDirty() bool { return f.open != nil && f.open.draft != nil && f.open.draft.dirty }

// prepareChange gives the open file a draft, and starts tracking changes unless it is dirty. A new
// draft needs only the first keep bytes. If another client has overwritten the base, so that it can
// no longer be fetched, the file first moves on to the current version. changing is held.
func (f *File) prepareChange(keep int64) (*draft, error) {
	if !f.isDirty() {
		if err := f.env.Staging.Admit(); err != nil {
			return nil, err
		}
	} else if err := f.open.draft.refusal; err != nil {
		return nil, err
	}

	ctx := context.Background()
	for round := 1; ; round++ {
		d, err := f.stageIfRoom(keep)
		if !dfs.IsKind(err, dfs.Stale) || round == flush.MaxRounds {
			return d, err
		}

		s, failure := f.open.locator.Stat(ctx, client.WithSyncInterval(0))
		if failure != nil {
			return nil, err
		}

		if s.Version <= f.BaseStatus().Version {
			// The under store already has the new version, but the master has not recorded it yet.
			_ = flush.ConflictBackoff.Wait(ctx, f.env.Host, round)
		} else if err := f.advance(s, showIfAllowed); err != nil {
			return nil, err
		}
	}
}

// stageIfRoom is stage for a change that may still be refused. changing is held.
func (f *File) stageIfRoom(keep int64) (*draft, error) {
	if f.open.draft == nil {
		if err := f.env.Staging.CheckDescriptors(); err != nil {
			f.env.Log.Warn("a file cannot be staged", "error", err)
			return nil, err
		}
	}
	return f.stage(keep)
}

// stage is like prepareChange, but never changes the base. changing is held.
func (f *File) stage(keep int64) (*draft, error) {
	o, s := f.open, f.BaseStatus()
	if o.draft == nil {
		content, err := f.copyOf(s, o.base, keep)
		if err != nil {
			return nil, err
		}

		d := f.newDraft(content.Copy, s.ModTime)
		f.update(func() { o.draft = d })
	}

	if d := o.draft; !d.dirty {
		d.changes = merge.New(s)
		d.changes.Rewritten = o.emptied == s.File()
		d.changes.Exclusive = o.exclusive == s.File()
	}
	return o.draft, nil
}

// copyOf returns a new copy of the version s. It stores the first keep bytes if the file is small,
// so that they stay available when another client replaces that version. It also stores those of an
// unpersisted file, if they fit, because each flush has to read all of them. changing is held.
func (f *File) copyOf(s *dfs.FileStatus, base io.ReaderAt, keep int64) (staging.Content, error) {
	dir := f.env.Staging
	copy, err := dir.NewCopy(s.Length)
	if err != nil {
		return staging.Content{}, err
	}

	content := staging.Content{Copy: copy, Base: base}
	keep = min(keep, s.Length)
	_, removed := f.open.locator.Place() // Detach has fetched what it could.
	large := keep >= int64(flush.MinUnchangedBytes.On(f.env.Host)) && s.Persist == dfs.Persisted
	if removed || large || keep > dir.Free()/2 || buggifyLeaveRemote.Taken(f.env.Host) {
		return content, nil
	}

	if err := content.Fetch(keep); err != nil {
		copy.Release()
		return staging.Content{}, err
	}
	return content, nil
}

// markModified marks the file dirty and sets its mtime, after h has changed the copy. changing is
// held.
func (h *Handle) markModified(d *draft) {
	f := h.file
	now := f.env.Host.Now()
	if !d.dirty {
		f.supersedeUnsent()
		f.noteClaim()
		d.lockLosses = filelock.For(f.env.Client).Losses()
		if due := now.Add(backgroundFlushDelay); due.After(d.flushAt) {
			d.flushAt = due
		}
	}

	h.wrote, d.uncached = true, nil
	d.changes.Written, d.changes.ModTimeSet = now, false
	f.update(func() {
		d.dirty, d.modTime = true, now
		if h.otherNode { // The change has not passed through the kernel's pages.
			f.markPagesOutdatedLocked(0, f.reportedLocked(), staging.Content{})
		}
	})
}

// merge replays the unflushed changes on s, a newer version of the file. See merge.Changes.Apply
// for concurrent. After an error the draft is unchanged. changing is held.
func (f *File) merge(s *dfs.FileStatus, concurrent bool, show visibility) error {
	d := f.open.draft
	switch ch := &d.changes; {
	case s.Version == ch.Attempt.Version:
		// Version s is this mount's own earlier upload, so the copy already contains its changes.
		ch.AttemptSucceeded()
		f.rebase(s)
		return nil
	case concurrent && ch.DiscardsBase():
		f.rebase(s)
		return nil
	case s.Version < ch.Attempt.Version:
		// This mount's earlier upload, whose outcome was unknown, has a higher version number than
		// the current version s. So the upload never completed.
		f.setAttempt(merge.Attempt{})
	}

	if show == showIfAllowed && !f.canShow(s) && s.Length < d.changes.BaseLength && d.changes.WritesAtEnd() {
		return merge.ErrConflict // See isOldEnd.
	}

	base := f.env.versions.Open(s, f.open.locator)
	theirs, err := f.copyOf(s, base, s.Length)
	if err != nil {
		base.Close()
		return err
	}

	next := f.newDraft(theirs.Copy, d.modTime)
	next.dirty, next.safety = true, d.safety
	next.lockLosses, next.flushAt = d.lockLosses, d.flushAt

	theirs.Copy.IgnoreLimit = true
	next.changes, err = d.changes.Apply(d.copy, theirs, concurrent)
	theirs.Copy.IgnoreLimit = false
	if err == nil {
		next.setBase(s, f.env.Host.Now())
		err = f.switchTo(s, base, next, show)
	}

	if err != nil {
		base.Close()
		next.discard()
	}
	return err
}

// rebase makes s the base of a draft whose content does not change by that. changing is held.
func (f *File) rebase(s *dfs.FileStatus) {
	o, d := f.open, f.open.draft
	d.flusher.Cancel()

	old := o.base
	f.update(func() {
		f.setStatusLocked(s)
		o.base = f.env.versions.Open(s, o.locator)
		d.uploading = d.changes.Attempt.Version
		d.setBase(s, f.env.Host.Now())
	})
	old.Close()
}

// setBase records that the changes now apply to s.
func (d *draft) setBase(s *dfs.FileStatus, now time.Time) {
	d.changes.Rebased = true
	d.changes.BaseLength, d.changes.BaseModTime = s.Length, s.ModTime
	if !d.changes.ModTimeSet {
		// The content differs from s, so it needs a new mtime, or applications would miss the
		// change.
		d.modTime = now
	}
}

// setAttempt records an upload whose outcome is unknown. changing is held.
func (f *File) setAttempt(a merge.Attempt) {
	if d := f.open.draft; d != nil {
		d.changes.Attempt = a
		f.update(func() { d.uploading = a.Version })
	}
}

// setAside gives up unflushed changes, and leaves the copy in the staging directory, as an
// unsent file. Handles that have made some of them return EIO from then on. The node becomes stale,
// because its pages match no version. changing is held.
func (f *File) setAside() { f.setAsideFor(nil) }

// setAsideFor is like setAside, but has the copy uploaded later, unless reservation is nil.
func (f *File) setAsideFor(reservation *flush.Reservation) {
	o, d := f.open, f.open.draft
	for _, h := range f.allHandles() {
		if h.wrote {
			h.fail()
		}
	}

	o.writeFailed = true
	if d.copy.Dropped() > 0 {
		f.env.Log.Error("a file that exceeded the staging space did not reach the cluster", "file", f.name())
	} else if path := f.preserve(d.copy); path != "" && reservation != nil {
		f.resend(path, reservation)
	}

	f.update(func() {
		before := f.reportedLocked()
		old := o.content()
		o.draft = nil
		f.pages.stale, f.pages.staleLength = true, before.Length
		f.markPagesOutdatedLocked(0, before, old)
	})
	d.discard()
}

// preserve leaves a copy of the file in the staging directory, and logs where. It returns the path
// if the copy has the whole file.
func (f *File) preserve(copy *staging.Copy) string {
	name := f.name()
	saved := name
	if _, gaps := copy.Layout(); gaps.HasRemote() {
		saved = "partial-" + name
		f.env.Log.Error("the preserved copy of a file has zeros in the ranges that were not changed", "file", name,
			"ranges", gaps)
	}

	path, err := copy.Preserve(f.BaseStatus().ID, saved)
	if path != "" {
		f.env.Log.Error("changes to a file did not reach the cluster and were preserved locally", "file", name,
			"at", path)
	}
	if err != nil {
		f.env.Log.Error("cannot durably preserve changes that did not reach the cluster", "file", name, "error", err)
	}

	if err != nil || saved != name {
		return ""
	}
	return path
}

// mayResend reports whether the file has changes whose flush may yet succeed after it is closed. The
// locks that protected a file would be gone by then. changing is held.
func (f *File) mayResend() bool {
	return f.isDirty() && f.open.draft.postponed && f.open.draft.safety == safe && !f.locks.used.Load()
}

// resend has the preserved copy at path uploaded later. changing is held.
func (f *File) resend(path string, reservation *flush.Reservation) {
	last := f.LastStatus()
	to := staging.Destination{
		Base: f.BaseStatus().File(), Length: f.open.draft.copy.Length(), ModTime: last.ModTime,
		Mode: last.PlainMode(), Group: last.Group,
	}
	if f.withdrawn {
		to.Base = dfs.FileVersion{}
		if parent, _ := f.env.Inodes.LastName(f.kernelNode()); parent.ID != inode.RootID {
			to.Parent = f.env.Inodes.InodeOf(parent)
		}

		// The file would be created as this mount's user, and without an ACL.
		if last.Owner != f.env.Client.Identity().User || dfs.ACLIn(last.Xattr, dfs.ACLXattr) != nil {
			return
		}
	}

	if err := reservation.Fill(path, to); err != nil {
		f.env.Log.Error("an unsent file will not be uploaded", "file", f.name(), "at", path, "error", err)
	}
}

// supersedeUnsent keeps an older unsent file from being uploaded in this one's place. changing is
// held.
func (f *File) supersedeUnsent() {
	if f.env.resender.HasPending() {
		place, _ := f.open.locator.Place()
		f.env.resender.Supersede(place.Path)
	}
}
