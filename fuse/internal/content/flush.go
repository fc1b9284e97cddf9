package content

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/fuse/internal/flush"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// A background flush starts once a file has been dirty for backgroundFlushDelay. Writers wait
// during a flush, so the pause after a slow one is backgroundFlushSpacing times its duration.
const (
	backgroundFlushDelay   = 20 * time.Second
	backgroundFlushSpacing = 10
	// streamPause replaces that delay for a large file that is written from start to end, which
	// should appear whole.
	streamPause = 5 * time.Minute
)

// Flush uploads unflushed changes as the file's next version. Writers of the file block meanwhile,
// so a version never holds half of a write.
//
// If this mount has removed the file, Flush does nothing. If another client has removed or replaced
// it, Flush returns Stale. After an error the changes remain unflushed, so the next call retries.
// The exceptions are a merge conflict and a lost lock, after which the copy is set aside in the
// staging directory. After Stale or ReadOnly, writes return that error until a flush succeeds.
func (f *File) Flush() error {
	f.lock()
	defer f.unlock()
	return f.flush()
}

// flush implements Flush. changing is held.
func (f *File) flush() error {
	if !f.isDirty() {
		return nil
	}

	defer f.countIfLarge()()
	published, err := f.open.draft.flusher.Flush(context.Background(), flushedFile{f})
	if dfs.IsKind(err, dfs.Stale) && f.createAgain(context.Background()) {
		published, err = f.open.draft.flusher.Flush(context.Background(), flushedFile{f})
	}

	if d := f.open.draft; d != nil {
		d.postponed = flush.MaySucceedLater(err)
	}
	if d := f.open.draft; d != nil && err != nil &&
		(dfs.IsKind(err, dfs.ReadOnly) || dfs.IsKind(err, dfs.Stale) || d.copy.Dropped() > 0) {
		d.refusal = err
	}
	if err != nil {
		return err
	}

	s := f.BaseStatus()
	if published == nil {
		f.markFlushed(nil, version.Lineage{})
		return nil
	}

	next := *s
	next.Version, next.Completed = published.Version, true
	next.Xattr = withXattrs(s.Xattr, published.Lineage.Xattrs(next.File()))
	f.markFlushed(&next, published.Lineage)
	f.open.draft.uncached = published.Uncached
	return nil
}

// flushIfDropped flushes the file if its copy has dropped the bytes at offset, so that they can be
// read from the new base. changing is held.
func (f *File) flushIfDropped(offset int64) error {
	if !f.isDirty() || offset >= f.open.draft.copy.Dropped() {
		return nil
	}
	return f.flush()
}

// handOver gives the copy of a flushed file to the worker that is to cache it, if there is one.
// changing is held.
func (f *File) handOver() {
	d := f.open.draft
	if d == nil || d.uncached == nil {
		return
	}
	if _, removed := f.open.locator.Place(); removed { // Only the copy has the file now.
		return
	}

	w := d.uncached
	old, err := f.emptyCopy()
	if err != nil {
		return
	}

	old.HandOver(w.Status().File(), func(path string) {
		if err := w.HandOver(context.Background(), path); err != nil {
			f.env.Log.Info("a written file is not cached until it is read", "file", w.Status().Path,
				"reason", err)
		}
	})
}

// emptyCopy replaces the copy of a flushed file by one that stores nothing. The caller must release
// the old one. changing is held.
func (f *File) emptyCopy() (old *staging.Copy, err error) {
	d := f.open.draft
	empty, err := f.env.Staging.NewCopy(d.copy.Length())
	if err != nil {
		return nil, err
	}

	old, d.uncached = d.copy, nil
	f.update(func() { d.copy = empty })
	f.save()
	return old, nil
}

// FinishUploads flushes the files at or below path whose uploads have begun, before path is
// renamed. The under store can then copy their objects, which saves sending them again.
func (e *Env) FinishUploads(path dfs.Path) error {
	for _, f := range e.streamingFiles() {
		if at, err := e.Inodes.Path(f.kernelNode()); err != nil || !path.Contains(at) {
			continue
		}
		if err := f.finishUpload(); err != nil {
			return err
		}
	}
	return nil
}

// streamingFiles returns the files that have streamed since their last flush.
func (e *Env) streamingFiles() []*File {
	return slices.DeleteFunc(e.ActiveFiles(), func(f *File) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return !f.isDirty() || !f.open.draft.streamed
	})
}

func (f *File) finishUpload() error {
	f.lock()
	defer f.unlock()

	if !f.isDirty() || !f.open.draft.flusher.IsBoundToPath(f.pending()) {
		return nil
	}
	return f.flush()
}

// markFlushed makes the draft clean. s is the version that it has become, without its length and
// mtime, or nil if the file has no place in the cluster. changing is held.
func (f *File) markFlushed(s *dfs.FileStatus, lineage version.Lineage) {
	o, d := f.open, f.open.draft
	for _, h := range f.allHandles() {
		h.wrote = false
	}

	old := o.base
	o.exclusive = dfs.FileVersion{}
	o.name.endClaim()
	d.changes, d.refusal = merge.Changes{}, nil
	o.flushedLength = d.copy.Length()
	if d.streamed { // Its pause has ended.
		d.flushAt = time.Time{}
	}

	f.update(func() {
		d.dirty = false
		d.streamed = false
		d.tail = noTail
		d.safety = safe
		d.uploading = 0
		if s == nil {
			return
		}

		// The kernel's pages have the same writes as the copy, or have been marked outdated.
		s.Length = d.copy.Length()
		s.ModTime = d.modTime
		f.status, f.unlocated = s, true
		o.base = f.openBaseLocked(o.locator, lineage)
		d.copy.Uploaded()
		f.node.Set(inode.Read, true)
	})

	if s != nil {
		old.Close()
	}
}

// withXattrs returns the attributes of both maps, without modifying either.
func withXattrs(old, added map[string][]byte) map[string][]byte {
	if len(added) == 0 {
		return old
	}
	all := map[string][]byte{}
	maps.Copy(all, old)
	maps.Copy(all, added)
	return all
}

// pending returns the state of a dirty file. changing is held.
func (f *File) pending() flush.Pending {
	provisional := f.isProvisional()

	f.mu.Lock()
	defer f.mu.Unlock()
	d := f.open.draft
	return flush.Pending{
		Version: f.status.File(), Base: f.open.base, Copy: d.copy, Changes: &d.changes, ModTime: d.modTime,
		Provisional: provisional,
	}
}

// flushedFile implements flush.File for a dirty file whose changing mutex is held.
type flushedFile struct{ f *File }

func (t flushedFile) Pending() flush.Pending { return t.f.pending() }
func (t flushedFile) CheckFlushable() error  { return t.f.checkFlushable() }

func (t flushedFile) SetAttempt(a merge.Attempt) {
	t.f.setAttempt(a)
	t.f.save()
}

func (t flushedFile) Merge(s *dfs.FileStatus, concurrent bool) error {
	f := t.f
	if f.hasLostName(s) && f.open.draft.changes.Attempt.Version == 0 { // Otherwise s may be its own upload.
		return errors.Join(merge.ErrConflict, f.giveUpName())
	}

	// In a directory store, another program's chmod makes a version with the same fingerprint.
	onlyStamped := s.Xattr[dfs.RewrittenXattr] != nil && s.Fingerprint == f.BaseStatus().Fingerprint
	err := f.merge(s, concurrent || onlyStamped || f.replacesRivals(), showIfAllowed)
	if !errors.Is(err, merge.ErrConflict) {
		return err
	}

	// If the rejected changes include a truncation, fail all writable handles, because any of them
	// may have requested it. For "> file", a shell ignores the error from close, and would
	// otherwise go on writing into a file that was not truncated.
	for _, h := range f.allHandles() {
		h.wrote = h.wrote || (h.writable && f.open.draft.changes.Truncates())
	}

	f.env.Log.Error("the changes to a file conflict with another client's or program's", "file", s.Path)
	f.setAside()
	return err
}

// FlushSiblings flushes the changes that were made through the file's other nodes, so that the
// writes of one mount take effect in their order. Errors are left for those writers to get.
func (f *File) FlushSiblings() {
	for _, other := range f.siblings() {
		other.FlushIfDirty()
	}
}

// FlushIfDirty is like Flush, but does not wait for a file without changes, and ignores errors.
func (f *File) FlushIfDirty() {
	if s, _ := f.DirtyStatus(); s != nil {
		_ = f.Flush()
	}
}

// lockForWrite is like lock, for a change by an application.
func (f *File) lockForWrite() {
	f.mu.Lock()
	dirty := f.isDirty()
	f.mu.Unlock()

	if !dirty { // Otherwise no sibling has been written since this file was.
		f.FlushSiblings()
	}
	f.lock()
}

// FlushIfDue starts a background flush if the file's changes are due at now. It skips an empty
// file, which was usually truncated and is about to be rewritten.
func (f *File) FlushIfDue(now time.Time) {
	if !f.changing.TryLock() {
		return
	}

	due := f.isDirty() && f.open.draft.safety == safe && f.open.draft.copy.Length() > 0 &&
		f.open.draft.copy.Dropped() == 0 &&
		now.After(f.open.draft.flushAt) && f.openPart().handle == nil
	if !due {
		f.changing.Unlock()
		return
	}

	h := f.env.Host
	h.Go("fuse flush", func() {
		defer f.unlock()

		began := h.Now()
		if err := f.flush(); err != nil {
			f.env.Log.Warn("cannot flush an open file; will retry", "file", f.name(), "error", err)
		}
		if d := f.open.draft; d != nil {
			d.flushAt = h.Now().Add(max(backgroundFlushDelay, backgroundFlushSpacing*h.Now().Sub(began)))
		}
	})
}

// Publish uploads an O_TMPFILE file as a new file at path, acting as the user of c. After an error
// the file remains unlinked, and Publish can be called again.
func (f *File) Publish(c *client.Client, path dfs.Path, o ...client.CreateOption) error {
	ctx := context.Background()
	f.lock()
	defer f.unlock()

	if f.open == nil || f.open.draft == nil {
		return dfs.Errorf(dfs.NotFound, "link", string(path), "the file was closed")
	}

	own := *f.LastStatus()
	o = append(o, client.WithMode(own.Mode), client.WithModTime(own.ModTime))
	created, err := flush.Create(ctx, c, path, f.open.draft.copy, o...)
	if err != nil {
		return err
	}

	own.ID = created.ID
	own.Version = created.Version
	own.Path = path
	if groups := c.Identity().Groups; len(groups) > 0 && own.Group == groups[0] {
		own.Group = created.Group // The directory may give new files its own group.
	}
	f.markFlushed(new(own), version.LineageOf(&own))

	a := client.Attributes{Mode: new(own.PlainMode()), Only: created.ID}
	if created.Owner != own.Owner {
		a.Owner = &own.Owner
	}
	if created.Group != own.Group {
		a.Group = &own.Group
	}
	if a.Owner == nil && a.Group == nil {
		return nil
	}
	if err := f.env.Client.SetAttr(ctx, string(path), a); err != nil {
		// The file is already linked, so only log the error.
		f.env.Log.Warn("linked a temporary file, but cannot set its owner and mode", "file", path, "error", err)
	}
	return nil
}
