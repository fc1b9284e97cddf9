package blockstore

import (
	"math/bits"
	"slices"
	"time"
	"unique"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// file is the in-memory state of one file version that has backing files, guarded by the index's
// mu. A file stays in the index as long as anything refers to it: an operation, a block, a busy
// marker or a backing file in use. This ensures that each ID has only one file struct, and
// therefore only one lock.
type file struct {
	id          dfs.FileVersion
	geometry    geometry
	persisted   bool
	pinned      bool
	cacheOnly   bool        // written with MUST_CACHE since the last restart
	class       chargeClass // under which charged is counted in share
	staleHeader bool        // the file is in shareSet.staleHeaders
	packable    bool        // the file is in packedIndex.packable
	refs        int32       // operations in progress
	blocks      blockSet
	busy        map[uint32]*busyMarker // by block index
	pairs       []*filePair            // backing files, indexed by tier
	lock        *fileLock              // nil while not held or awaited

	dir        unique.Handle[storeDir] // under which the file was last accessed
	share      *share
	charged    int64 // bytes, including pages that are about to be stored
	extraBytes int64 // the part of charged that extra copies take
}

// busyMarker marks a block that one goroutine is writing, moving or reclaiming, and has exclusive
// access to.
type busyMarker struct {
	done    host.Event
	writing bool // a client is writing the block; readers do not wait
}

// block tracks the cached pages of one block. It is guarded by the index's mu.
type block struct {
	index        uint32
	unread       bool   // prefetched, and not read yet (unread.go)
	dead         bool   // removed from the index but possibly not yet reclaimed
	granted      bool   // has been opened for passthrough
	minute       uint8  // when hotness was last updated
	hotness      uint16 // measure of recent reads; not tracked on the fastest tier
	extra        bool   // an extra copy (extra.go)
	staleRecords bool   // extra has changed only in memory
	tier         int
	valid        []uint64 // bitmap of cached pages
	checksums    []uint32 // checksums has chunksPerPage entries for each page, and fewer for a short last page.
	pages        int      // number of cached pages
	end          int64    // end is the file offset at which the last cached page ends. Only that page may be short.
	// writtenEnd is the highest file offset ever written. eraseBlock erases up to this offset.
	writtenEnd int64
	used       int64 // bytes reserved on the tier
	refs       int

	unreadBytes int64      // the length of the cached pages, while the block is unread
	slot        slots.Slot // of its entry, while the block is in the index
	read        eviction.ReadVolume
	rereadAt    time.Duration // since usage.epoch
}

// filePair is the data file and meta file of a file version on one tier. Its fields are guarded by
// the index's mu, and its creation and removal by file.lock.
type filePair struct {
	file       *file
	tier       int
	data, meta diskFile // nil when not open
	users      int32    // operations using the open files
	refs       int32    // number of blocks stored or being written in these files, plus retainPair calls
	sequence   uint64   // sequence number of the newest header
	recent     bool     // used recently; the CLOCK reference bit for trimOpenPairs
	dropped    bool     // the files have been unlinked
	exposed    bool     // clients may have the data file open
	// passthroughGrants counts the successful AcquirePassthrough calls. It is reset to 0 once no
	// FUSE mount uses the data file for passthrough.
	passthroughGrants int
}

// markBusy starts exclusive work on a block that is not busy. The caller must hold mu, and must
// eventually call clearBusy or reclaimBlock, because readers and writers wait for the marker.
func (f *file) markBusy(index uint32, w *busyMarker) {
	if f.busy == nil {
		f.busy = map[uint32]*busyMarker{}
	}
	f.busy[index] = w
}

// blockHandle is a block together with its file, for use after mu has been released.
type blockHandle struct {
	file  *file
	block *block
}

// has reports whether a page is cached.
func (b *block) has(page int) bool {
	return page>>6 < len(b.valid) && b.valid[page>>6]&(1<<(page&63)) != 0
}

// id returns the block's key in eviction policies and block reports.
func (b *block) id(f *file) dfs.BlockID { return dfs.BlockID{File: f.id, Index: b.index} }

// place returns the block's place in a usage when it is accessed through ref.
func (b *block) place(ref *Ref) place { return place{dir: ref.dir(), tier: b.tier, unread: b.unread} }

// dataBytes returns the space that the block takes in its data file.
func (b *block) dataBytes() int64 { return b.used - int64(b.pages)*pageMetaBytes }

// set marks a page of pageBytes bytes as cached. The caller must hold mu or have exclusive access
// to the block.
func (b *block) set(g geometry, page int, checksums *pageChecksums, pageBytes int64) {
	start, _ := g.span(b.index, page)
	b.end = max(b.end, start+pageBytes)
	b.writtenEnd = max(b.writtenEnd, b.end)

	for page>>6 >= len(b.valid) {
		b.valid = append(b.valid, 0)
	}

	chunks := int(pageBytes+chunkBytes-1) / chunkBytes
	if need := page*chunksPerPage + chunks; need > len(b.checksums) {
		b.checksums = slices.Grow(b.checksums, need-len(b.checksums))[:need]
	}

	copy(b.checksums[page*chunksPerPage:], checksums[:chunks])
	if !b.has(page) {
		b.valid[page>>6] |= 1 << (page & 63)
		b.pages++
	}
}

// clear marks a page as absent. If that was the block's last page, clear moves b.end back to the
// start of the page.
func (b *block) clear(g geometry, page int) {
	if !b.has(page) {
		return
	}
	b.valid[page>>6] &^= 1 << (page & 63)
	b.pages--
	if start, end := b.span(g, page); end == b.end {
		b.end = start
	}
}

// span returns the byte range of a page in the file. It uses the length that the page was stored
// with, and ignores g.length.
func (b *block) span(g geometry, page int) (start, end int64) {
	g.length = b.end
	return g.span(b.index, page)
}

// covers reports whether a page is cached and at least as long as ref requires. b may be nil. The
// caller must hold mu.
func (b *block) covers(ref *Ref, page int) bool {
	if b == nil || !b.has(page) {
		return false
	}
	_, want := ref.geometry().span(b.index, page)
	_, end := b.span(ref.geometry(), page)
	return want <= end
}

// pageList returns the cached pages in ascending order. The caller must hold mu or own the block's
// busy marker.
func (b *block) pageList() (pages []int) {
	for i, word := range b.valid {
		for ; word != 0; word &= word - 1 {
			pages = append(pages, i<<6+bits.TrailingZeros64(word))
		}
	}
	return pages
}

// indexes returns the indexes of the file's blocks, complete or not, in ascending order. The caller
// must hold mu.
func (f *file) indexes() []uint32 {
	indexes := make([]uint32, 0, 1+len(f.blocks.rest))
	if f.blocks.first != nil {
		indexes = append(indexes, 0)
	}
	for index := range f.blocks.rest {
		indexes = append(indexes, index)
	}
	slices.Sort(indexes)
	return indexes
}

// pageInfo is a copy of a page's range and checksums, for use without mu. It stays valid while the
// block is referenced or busy.
type pageInfo struct {
	start, end int64
	checksums  []uint32
}

// pageInfo returns the range and checksums of a cached page. The caller must hold mu.
func (b *block) pageInfo(g geometry, page int) (p pageInfo) {
	p.start, p.end = b.span(g, page)
	first := page * chunksPerPage
	p.checksums = slices.Clone(b.checksums[first:min(first+chunksPerPage, len(b.checksums))])
	return p
}
