package content

import (
	"slices"
	"time"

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
	if p.marks == p.drops {
		p.dropFrom = offset
		if slices.ContainsFunc(f.handles, (*Handle).Writable) {
			// The kernel takes the length from each write, so an old one cannot be held.
			p.superseded = old
			old.Copy.Retain()
		} else {
			p.heldStatus = before
		}
	}

	p.dropFrom = min(p.dropFrom, offset)
	p.marks++
	f.env.Host.Go("fuse invalidation", f.dropOutdatedPages)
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

		f.env.Kernel.InvalidatePages(node, offset)

		var superseded staging.Content
		f.mu.Lock()
		held := p.heldStatus != nil
		if p.marks == marks {
			superseded, p.superseded = p.superseded, staging.Content{}
			p.drops = marks
			p.heldStatus = nil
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
		f.env.Kernel.InvalidatePages(node, 0)
	}
}
