package content

import (
	"context"
	"slices"

	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// pageCache tracks what the kernel has cached of a file. File.mu guards it.
type pageCache struct {
	// stale is set if the content is no longer the version that the node's readers have opened.
	// Reads then fail. The node reports at least staleLength, its length until then, so that no
	// reader takes a shorter content for the end of its file.
	stale       bool
	staleLength int64
	// shrunk is set once another client's change has shortened the node, other than for a lock. No
	// notification shortens the kernel's length, so sendfile might pad the content with zeros.
	// Opens then get another node.
	shrunk bool

	// marks counts the changes that have outdated the kernel's pages, and drops is its value when
	// the last finished invalidation began. While they differ, the next four fields are valid.
	marks, drops uint64
	dropFrom     int64
	grown        bool // the file may be longer than the kernel knows
	// heldStatus is reported in place of the file's new status, unless it is nil. The kernel has
	// padded the last page with zeros, which a new length would expose.
	heldStatus *dfs.FileStatus
	// superseded is the content from which the kernel has read its pages. It is zero if no process
	// can have changed them through a mapping.
	superseded staging.Content

	dropping host.Event // not nil while dropOutdatedPages runs
	// beforeWrite is reported like heldStatus during a write that bypasses the pages.
	beforeWrite *dfs.FileStatus

	// bare is set if the kernel has no pages from bareFrom on, and no handle can bring any.
	bare     bool
	bareFrom int64

	// invalidations counts the invalidations that have begun, and invalidating those that still
	// run.
	invalidations, invalidating uint64
	// overwritten holds the earlier bytes of writes that the pages may lack, until those are
	// dropped.
	overwritten []overwrittenRange
}

// markPagesOutdatedLocked records that the content has changed from offset on, and that the kernel
// has seen it as before and old. It invalidates the pages in the background, because invalidation
// waits for requests that need the file. mu is held.
func (f *File) markPagesOutdatedLocked(offset int64, before *dfs.FileStatus, old staging.Content) {
	f.markPagesLocked(offset, before, old)
	f.env.Host.Go("fuse invalidation", f.dropOutdatedPages)
}

// markPagesLocked is like markPagesOutdatedLocked, but leaves the invalidation to the caller.
func (f *File) markPagesLocked(offset int64, before *dfs.FileStatus, old staging.Content) {
	p := &f.pages
	if p.marks == p.drops {
		p.dropFrom = offset
		// The kernel takes the length from each write to its pages, so an old one cannot be held.
		if !slices.ContainsFunc(f.handles, (*Handle).writesPages) {
			p.heldStatus = before
		}
	}

	if slices.ContainsFunc(f.handles, (*Handle).Writable) && p.superseded.Base == nil {
		p.superseded = old
		old.Copy.Retain()
	}

	p.dropFrom = min(p.dropFrom, offset)
	p.marks++
}

// bypassPages calls write, which changes the content from offset on without the kernel's pages. The
// old length is reported until the pages have been dropped. The caller must call dropOutdatedPages
// before it replies. Until then the kernel starts no other write through the same node. changing is
// held.
//
// With knownLength, the kernel takes the right length from the write. If it has no pages there, it
// then needs no notification, which would cost more than a short write.
func (f *File) bypassPages(offset int64, knownLength bool, write func() error) error {
	p := &f.pages
	f.update(func() { p.beforeWrite = f.reportedLocked() })

	defer f.update(func() {
		if !knownLength || !p.bare || offset < p.bareFrom || p.marks != p.drops {
			f.markPagesLocked(offset, p.beforeWrite, staging.Content{})
			p.heldStatus = p.beforeWrite
		}
		p.beforeWrite = nil
	})
	return write()
}

// notePageUse must be called when h has been added to the file, before the kernel has it.
func (f *File) notePageUse(h *Handle) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if p := &f.pages; h.readable {
		p.bare = false
	} else if len(f.handles) == 1 && f.reportedLocked().Length == 0 {
		p.bare, p.bareFrom = true, 0
	}
}

// overwrittenRange is what a file had at an offset before a write.
type overwrittenRange struct {
	offset int64
	bytes  []byte
}

// invalidatePages makes the kernel write back and drop the pages from offset on.
func (f *File) invalidatePages(node uint64, offset int64) {
	p := &f.pages
	f.update(func() { p.invalidations, p.invalidating = p.invalidations+1, p.invalidating+1 })
	f.env.Kernel.InvalidatePages(node, offset)
	f.update(func() { p.invalidating-- })
}

// watchPages returns a function that reports whether pages may have been dropped since this call.
func (f *File) watchPages() (dropped func() bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	finished := f.pages.invalidations - f.pages.invalidating

	return func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.pages.invalidations != finished
	}
}

// keepOverwritten must be called before a write whose pages the kernel may have dropped and read
// again while the write was waiting. Those pages lack the write. If an application changed them
// through a mapping, their old bytes would look like its changes, and undo the write. changing is
// held.
func (f *File) keepOverwritten(offset int64, length int) {
	if !f.hasHandle((*Handle).readsAndWrites) {
		return
	}

	before := make([]byte, length)
	if merge.ReadPadded(f.open.content(), before, offset) == nil {
		f.update(func() { f.pages.overwritten = append(f.pages.overwritten, overwrittenRange{offset, before}) })
	}
}

// dropOutdatedPages blocks until the kernel has dropped the pages that were marked outdated, and
// has any greater length.
//
// Calls are serialized. The kernel discards the length in a READ or GETATTR reply that overlaps an
// invalidation, so a redundant invalidation must not run after a caller has returned.
func (f *File) dropOutdatedPages() {
	p := &f.pages
	for {
		f.mu.Lock()
		running := p.dropping
		start := running == nil && p.marks != p.drops
		if start {
			p.dropping = f.env.Host.NewEvent()
		}
		f.mu.Unlock()

		switch {
		case start:
			f.dropPagesOnce()
			f.update(func() { running, p.dropping = p.dropping, nil })
			running.Set()
		case running != nil:
			_ = running.Wait(context.Background())
		default:
			return
		}
	}
}

// dropPagesOnce drops the outdated pages. They stay marked if the content changes meanwhile.
func (f *File) dropPagesOnce() {
	p := &f.pages
	f.mu.Lock()
	node := f.node.ID
	marks := p.marks
	offset := p.dropFrom
	p.bare = !p.grown && !slices.ContainsFunc(f.handles, func(h *Handle) bool { return h.readable })
	p.bareFrom = offset
	f.mu.Unlock()

	f.invalidatePages(node, offset)

	var superseded staging.Content
	f.mu.Lock()
	held := p.heldStatus != nil
	finished := p.marks == marks
	extends := finished && p.grown && f.open != nil && !p.stale

	if finished {
		superseded, p.superseded = p.superseded, staging.Content{}
		p.drops, p.grown = marks, false
		p.heldStatus = nil
		p.overwritten = nil
	}
	status := f.reportedLocked()
	f.mu.Unlock()

	superseded.Copy.Release()
	if held { // The kernel may have fetched the held status since the invalidation began.
		f.env.Kernel.InvalidateAttributes(node)
		f.invalidateBackingAttributes()
	}
	if extends {
		f.update(func() { p.bare = false })
		f.extendKernelLength(node, status.Length)
	}
}

// extendKernelLength gives the kernel the length up to which its pages are current. Invalid
// attributes are not enough: sendfile and appends use the cached length without a request.
func (f *File) extendKernelLength(node uint64, length int64) {
	length = min(length, f.reportedLength())
	f.env.Kernel.ExtendLength(node, length)

	// After a truncation in between, the last page must be read again. That corrects the length.
	if now := f.reportedLength(); now < length {
		f.invalidatePages(node, now)
	}
}

func (f *File) reportedLength() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reportedLocked().Length
}

// collectMappedPages makes the kernel write back dirty mapped pages before the file changes to the
// newer version s. The kernel writes back whole pages, so after the change their old, unmodified
// bytes would look like local writes and overwrite the other client's data.
func (f *File) collectMappedPages(s *dfs.FileStatus) {
	f.mu.Lock()
	needed := f.isNewerLocked(s) && slices.ContainsFunc(f.handles, (*Handle).readsAndWrites)
	node := f.node.ID
	f.mu.Unlock()

	if needed {
		f.invalidatePages(node, 0)
	}
}
