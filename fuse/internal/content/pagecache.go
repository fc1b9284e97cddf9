package content

import (
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/system/dfs"
)

// pageCache tracks what the kernel's page cache holds of a file.
type pageCache struct {
	version dfs.FileVersion // all cached pages belong to this version; zero if unknown
	stale   atomic.Uint64   // calls of markPagesStale since the pages were last dropped
	// superseded is the local copy as it was before a merge. It is kept until the kernel has
	// dropped the pages that it cached from that copy. Its Length is the staging space that it
	// uses.
	superseded     merge.Image
	supersededGaps sparse.Gaps // the gaps of superseded
	dropping       sync.Mutex  // serializes dropStalePages; acquired before File.changing
}

// pagesDropped records that the kernel has no pages older than version.
func (f *File) pagesDropped(version dfs.FileVersion) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.status.File() == version { // otherwise a newer version has been opened since
		f.pages.version = version
	}
}

// markPagesStale records that the kernel's pages and length are stale. It invalidates them in the
// background, because invalidation waits for requests that need mu. mu is held.
func (f *File) markPagesStale() {
	f.pages.version = dfs.FileVersion{}
	if f.pages.stale.Add(1) == 1 && f.env.Kernel.Attached() {
		go f.dropStalePages()
	}
}

// dropStalePages blocks until the kernel has dropped the pages that were marked stale.
func (f *File) dropStalePages() {
	for p := &f.pages; p.stale.Load() != 0; {
		p.dropping.Lock()
		if seen := p.stale.Load(); seen != 0 {
			f.env.Kernel.InvalidatePages(f.node.ID)
			f.lock()
			if p.stale.CompareAndSwap(seen, 0) {
				f.env.discard(p.superseded)
				p.superseded = merge.Image{}
			}
			f.unlock()
		}
		p.dropping.Unlock()
	}
}

// collectMappedPages makes the kernel write back dirty mmapped pages before the file switches to
// the newer version s. The kernel writes back whole pages, so after the switch their old,
// unmodified bytes would look like local changes and overwrite the other client's data.
func (f *File) collectMappedPages(s *dfs.FileStatus) {
	f.mu.RLock()
	needed := f.writers > 0 && f.backingState == NoBacking && f.isOutdated(s)
	f.mu.RUnlock()
	if needed {
		f.env.Kernel.InvalidatePages(f.node.ID)
	}
}
