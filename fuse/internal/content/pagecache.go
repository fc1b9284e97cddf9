package content

import (
	"slices"
	"time"

	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/dfs"
)

// pageCache tracks what the kernel has cached of a file. File.mu guards it.
type pageCache struct {
	// stale is set if the content is no longer the version that the node's readers have opened.
	// Reads then fail. The node reports at least staleLength, its length until then, so that no
	// reader takes a shorter content for the end of its file.
	stale       bool
	staleLength int64

	// marks counts the changes that have outdated the kernel's pages, and drops is its value when
	// the last finished invalidation began. While they differ, the next three fields are valid.
	marks, drops uint64
	dropFrom     int64
	// heldStatus is reported in place of the file's new status, unless it is nil. The kernel has
	// padded the last page with zeros, which a new length would expose.
	heldStatus *dfs.FileStatus
	// superseded is the content from which the kernel has read its pages. It is zero if no process
	// can have changed them through a mapping.
	superseded staging.Content

	// invalidations counts the invalidations that have begun, and invalidating those that still
	// run.
	invalidations, invalidating uint64
	// overwritten holds the earlier bytes of writes that the pages may lack, until those are
	// dropped.
	overwritten []overwrittenRange

	unreported bool      // the kernel may not know the length of the last new version; see File.Follow
	unleased   bool      // the client has no cache lease on the file's status; see File.followAppends
	confirmed  time.Time // when an open last checked that the version is readable; see Handle.Confirm
	delivered  int64     // about how many bytes of the version the kernel has read or written
}

// markPagesOutdatedLocked records that the content has changed from offset on, and that the kernel
// has seen it as before and old. It invalidates the pages in the background, because invalidation
// waits for requests that need the file. mu is held.
func (f *File) markPagesOutdatedLocked(offset int64, before *dfs.FileStatus, old staging.Content) {
	p := &f.pages
	hasWriters := slices.ContainsFunc(f.handles, (*Handle).Writable)
	if p.marks == p.drops {
		p.dropFrom = offset
		if !hasWriters { // The kernel takes the length from each write, so an old one cannot be held.
			p.heldStatus = before
		}
	}

	if hasWriters && p.superseded.Base == nil {
		p.superseded = old
		old.Copy.Retain()
	}

	p.dropFrom = min(p.dropFrom, offset)
	p.marks++
	f.env.Host.Go("fuse invalidation", f.dropOutdatedPages)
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

// dropOutdatedPages blocks until the kernel has dropped the pages that were marked outdated.
func (f *File) dropOutdatedPages() {
	p := &f.pages
	for {
		f.mu.Lock()
		node := f.node.ID
		marks := p.marks
		drops := p.drops
		offset := p.dropFrom
		f.mu.Unlock()

		if marks == drops {
			return
		}

		f.invalidatePages(node, offset)

		var superseded staging.Content
		f.mu.Lock()
		held := p.heldStatus != nil

		if p.marks == marks {
			superseded, p.superseded = p.superseded, staging.Content{}
			p.drops = marks
			p.heldStatus = nil
			p.overwritten = nil
			p.unreported = true
		}
		f.mu.Unlock()

		superseded.Copy.Release()
		if held { // The kernel may have fetched the held status since the invalidation began.
			f.env.Kernel.InvalidateAttributes(node)
			f.invalidateBackingAttributes()
		}
	}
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
