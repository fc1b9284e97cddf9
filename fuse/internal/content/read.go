package content

import (
	"context"
	"errors"
	"io"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/flush"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/locate"
	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/dfs"
)

const (
	// maxPreloadBytes is the length up to which an open reads the whole file. A worker fetches this
	// much for the first read in any case.
	maxPreloadBytes = dfs.PageSizeBytes
	preloadTimeout  = 10 * time.Second
)

// Read fills p from offset. The result is short only at the end of the file, because the kernel
// takes any short read for the end and fills the page with zeros.
func (h *Handle) Read(p []byte, offset int64) (int, error) {
	if err := h.checkUsable(); err != nil {
		return 0, err
	}

	f := h.file
	h.served.Store(true)
	f.notePagesMissed(h)
	for round := 1; ; round++ {
		n, base, err := f.readOnce(p, offset)
		if !dfs.IsKind(err, dfs.Stale) || base == nil || round == flush.MaxRounds || !f.replaceBase(base) {
			h.dropPagesIfDamaged(err)
			return n, err
		}
	}
}

// dropPagesIfDamaged drops the kernel's pages of a file if err may mean that it does not match its
// hash. Such a file never changes, so there is no other reason for Stale.
func (h *Handle) dropPagesIfDamaged(err error) {
	if !dfs.IsKind(err, dfs.Stale) {
		return
	}

	f := h.file
	if s := f.BaseStatus(); s != nil && s.SharedKey.Inode != 0 && s.Snapshot == nil {
		node := h.Node().ID
		f.env.Host.Go("drop-damaged-pages", func() { f.env.Kernel.InvalidatePages(node, 0) }) // It waits for this READ.
	}
}

// BeforeDirectRead must be called before a read up to end that bypasses the kernel's pages. The
// kernel sends no GETATTR for such a read, so the file would never follow other clients' appends.
func (h *Handle) BeforeDirectRead(end int64) {
	h.file.catchUpWithAppendsIf(func() bool { return end > h.file.status.Length })
}

// readOnce reads the file's current content, and returns the base that it has used.
func (f *File) readOnce(p []byte, offset int64) (int, *version.Reader, error) {
	f.mu.Lock()
	if f.open == nil || f.pages.stale {
		f.mu.Unlock()
		return 0, nil, dfs.Errorf(dfs.Stale, "read", f.name(), "the file was replaced: open it again")
	}

	content := f.open.content()
	base := f.open.base
	content.Copy.Retain()
	if d := f.open.draft; d != nil && d.tail == tailUnread && offset+int64(len(p)) > f.status.Length {
		d.tail = tailRead
	}
	f.mu.Unlock()

	defer content.Copy.Release()
	n, err := content.ReadAt(p, offset)
	if content.Copy != nil && f.hasLeft(base) { // The flush may have turned dropped bytes into the new base's.
		return f.readOnce(p, offset)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return n, base, err
}

// hasLeft reports whether the open file has another base by now.
func (f *File) hasLeft(base *version.Reader) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.open != nil && f.open.base != base
}

// replaceBase is called when the version that base reads is gone, or lacks dropped bytes. It
// reports whether the file has another base now, because of a flush or because it could catch up.
func (f *File) replaceBase(base *version.Reader) bool {
	f.lock()
	defer f.unlock()

	if f.open == nil || f.kernelNode().InSnapshot() {
		return false
	}

	if f.flushIfDropped(0) == nil && f.open.base == base {
		if s, err := f.open.locator.Stat(context.Background()); err == nil {
			_ = f.catchUp(s)
		}
	}
	return f.open.base != base
}

// Confirm checks, at the end of an open, that the handle's version can be read. It reports whether
// the open may proceed. If not, it has found a newer version that needs another node.
//
// Metadata from an under store can be minutes old, and an object that was replaced meanwhile cannot
// be fetched. At the first READ it would be too late to change to the new one, because the
// application may already have the old length.
//
// So a small file is read at once, which its first READ would have done, unless it is probably in
// the kernel's page cache. Nothing else is checked, because an open must not cost a request to the
// under store. A dataset snapshot has no newer version, and neither has a mount that never syncs.
func (h *Handle) Confirm() bool {
	f, env := h.file, h.file.env
	f.mu.Lock()
	o := f.open
	s := f.status
	shrunk := f.pages.shrunk
	n := f.node
	base, edited := o.base, o.draft != nil
	f.mu.Unlock()

	if h.readable && shrunk { // The node has shrunk since this open chose it.
		return false
	}
	if h.writable || h.backingID != 0 || edited || s.Length == 0 || s.Snapshot != nil || s.NeverSynced {
		return true
	}

	if s.Length > maxPreloadBytes {
		return true
	}

	reopened := n.Has(inode.Read)
	if reopened && !env.pagesEvicted.Load() {
		h.expectsPages.Store(true)
		return true
	}

	// A READ reports any other error, if the application needs the data.
	h.preloaded.Store(reopened)
	if dfs.IsKind(base.Preload(preloadTimeout), dfs.Stale) {
		return f.canShowCurrent(o.locator)
	}

	n.Set(inode.Read, true)
	return true
}

// canShowCurrent returns false if the cluster now has a version that the node cannot show.
func (f *File) canShowCurrent(locator *locate.File) bool {
	env := f.env
	ctx, cancel := env.quickly()
	defer cancel()

	current, err := locator.Stat(ctx)
	if dfs.IsKind(err, dfs.Stale) {
		_, removed := locator.Place()
		return removed
	} else if err != nil {
		return true
	}

	f.catchUpIfIdle(current)
	return f.canShow(current)
}

// notePagesMissed is called for each READ. It keeps track of whether small files are still in the
// kernel's page cache when they are reopened.
func (f *File) notePagesMissed(h *Handle) {
	h.preloaded.Store(false)
	if h.expectsPages.Swap(false) {
		f.env.pagesEvicted.Store(true)
	}
}

// SeekExtent implements SEEK_DATA and SEEK_HOLE. Only a local copy has holes.
func (h *Handle) SeekExtent(offset int64, whence int) (int64, error) {
	f := h.file
	f.mu.Lock()
	length := f.reportedLocked().Length
	gaps := sparse.Gaps(nil)
	if d := f.open.draft; d != nil && !f.pages.stale {
		length, gaps = d.copy.Layout()
	}
	f.mu.Unlock()

	if whence != unix.SEEK_DATA && whence != unix.SEEK_HOLE {
		return 0, syscall.EINVAL
	}
	if offset < 0 || offset >= length {
		return 0, syscall.ENXIO
	}

	hole := sparse.Gap{Start: length, End: length}
	for _, g := range gaps.Within(offset, length) {
		if !g.Remote {
			hole = g
			break
		}
	}

	switch {
	case whence == unix.SEEK_HOLE:
		return hole.Start, nil
	case hole.Start > offset:
		return offset, nil
	case hole.End == length:
		return 0, syscall.ENXIO
	}
	return hole.End, nil
}
