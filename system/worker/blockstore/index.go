package blockstore

import (
	"context"
	"math"
	"sync"
	"unique"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ordered"
	"github.com/forebay/forebay/system/worker/tier"
)

// memIndex is the in-memory state of a store. It does no I/O.
type memIndex struct {
	h        host.Host
	config   *Config
	tiers    []*tier.Tier
	counters *Counters

	// mu guards the fields below, everything reachable from them, and the mutable fields of diskIO
	// and spaceManager.
	mu     sync.Mutex
	files  fileTree // those with backing files
	packed packedIndex
	usageNodes
	shares shareSet
	future futureReads
	// idleFirst makes eviction take idle blocks before it asks the policy. The epoch policy needs
	// that: it has no clock, so it would keep a finished job's data as a part of the current epoch.
	idleFirst bool
	changes   changeSet // since the last call of TakeChanges
	// passthrough has the size of each data file that a FUSE mount may be using for passthrough.
	passthrough map[*filePair]int64
	// spaceFreed wakes writers that wait for space. It is set and replaced whenever a busy marker
	// is cleared or a segment releases space.
	spaceFreed host.Event
}

// fileTree orders files by inode and then by version, so all versions of an inode are adjacent. It
// is guarded by the index's mu.
type fileTree struct{ tree ordered.Set[fileEntry] }

// fileEntry duplicates the file's ID so that a search neither allocates nor dereferences files.
type fileEntry struct {
	id   dfs.FileVersion
	file *file
}

func newFileTree() fileTree {
	return fileTree{ordered.NewSet(func(a, b fileEntry) bool {
		if a.id.Inode != b.id.Inode {
			return a.id.Inode < b.id.Inode
		}
		return a.id.Version < b.id.Version
	})}
}

func (t fileTree) get(id dfs.FileVersion) (*file, bool) {
	e, ok := t.tree.Get(fileEntry{id: id})
	return e.file, ok
}

func (t fileTree) put(f *file) { t.tree.Set(fileEntry{f.id, f}) }

func (t fileTree) remove(f *file) { t.tree.Delete(fileEntry{id: f.id}) }

func (t fileTree) len() int { return t.tree.Len() }

// ascend calls visit for each file starting at from, until visit returns false.
func (t fileTree) ascend(from dfs.FileVersion, visit func(*file) bool) {
	t.tree.Ascend(fileEntry{id: from}, func(e fileEntry) bool { return visit(e.file) })
}

// blockSet maps block indexes to blocks. It avoids allocating a map for the common case of a file
// with one block. The zero value is empty.
type blockSet struct {
	first *block            // block 0
	rest  map[uint32]*block // allocated on demand
}

// get returns the block with the given index, or nil.
func (s *blockSet) get(index uint32) *block {
	if index == 0 {
		return s.first
	}
	return s.rest[index]
}

// put adds a block, replacing any with the same index.
func (s *blockSet) put(b *block) {
	switch {
	case b.index == 0:
		s.first = b
	case s.rest == nil:
		s.rest = map[uint32]*block{b.index: b}
	default:
		s.rest[b.index] = b
	}
}

func (s *blockSet) remove(index uint32) {
	if index == 0 {
		s.first = nil
	}
	delete(s.rest, index)
}

func (s *blockSet) empty() bool { return s.first == nil && len(s.rest) == 0 }

// acquireFile looks up the file that ref identifies and increments its reference count. If create
// is true, it adds a missing file to the index and updates the file's length from ref. Readers pass
// false, because their ref may be stale or forged and must not change the length.
//
// It returns nil if the file is absent, if ref's block size differs from the cached one, or if
// create is true and ref's length conflicts with cached data. The caller must hold mu.
func (ix *memIndex) acquireFile(ref *Ref, create bool) *file {
	f, ok := ix.files.get(ref.File)
	if !ok {
		if !create {
			return nil
		}
		f = &file{
			id: ref.File, geometry: geometry{blockSize: ref.BlockSize}, persisted: ref.Persisted, pinned: ref.Pinned,
			pairs: make([]*filePair, len(ix.tiers)),
			dir:   unique.Make(ref.dir()), share: ix.shares.of(ref.dir()),
		}
		ix.files.put(f)
		ix.recordPin(f)
	}

	if f.geometry.blockSize != ref.BlockSize {
		return nil
	}
	if create && !ix.updateLength(f, ref.Length) {
		ix.removeIfUnused(f)
		return nil
	}

	if ref.Pinned && !f.pinned {
		f.pinned = true
		// If ref.Pinned is out of date, the master sees the pin in the block report and sends
		// UNPIN.
		ix.recordPin(f)
		ix.recordAllBlocks(f)
	}

	if ref.Persisted && !f.persisted {
		f.persisted = true
		ix.recordAllBlocks(f)
	}

	f.account(0)
	ix.followRename(ref, f)
	ix.considerPacking(f)
	f.refs++
	return f
}

// updateLength sets f's length and reports whether the new length is consistent with the cached
// data. A writer may send only some of a file's blocks to this worker, so the stored length can be
// too small. It may therefore grow, unless a cached short page already marks the end of the file.
// If growth makes the last block incomplete, the block is reported as removed. The caller must hold
// mu.
func (ix *memIndex) updateLength(f *file, length int64) bool {
	old := f.geometry.length
	if length == old || length == 0 {
		return true
	}

	if f.blocks.empty() && len(f.busy) == 0 {
		f.geometry.length = length
		return true
	}
	if length < old || old == 0 {
		f.geometry.length = max(old, length)
		return length > old
	}

	index, page := f.geometry.locate(old - 1)
	b := f.blocks.get(index)
	_, full := geometry{f.geometry.blockSize, math.MaxInt64}.span(index, page)
	if b != nil && b.end == old && old < full {
		return false
	}

	was := b != nil && ix.isReplica(f, b)
	f.geometry.length = length
	if was && !ix.isReplica(f, b) {
		ix.recordChange(dfs.BlockID{File: f.id, Index: index}, false)
	}
	return true
}

// releaseFile undoes acquireFile and removes the file from the index if it is unused. The caller
// must hold mu.
func (ix *memIndex) releaseFile(f *file) {
	f.refs--
	ix.removeIfUnused(f)
}

// removeIfUnused removes a file from the index if it has no references, blocks, busy markers or
// backing files in use. The caller must hold mu.
//
// It panics if the index has another file struct with the same ID. The two structs would have
// separate locks, so one could unlink the backing files that the other has just created.
func (ix *memIndex) removeIfUnused(f *file) {
	if f.refs > 0 || !f.blocks.empty() || len(f.busy) > 0 {
		return
	}

	for _, b := range f.pairs {
		if b != nil && b.refs > 0 {
			return
		}
	}

	if now, _ := ix.files.get(f.id); now != f {
		panic("blockstore: a file was removed from the index while in use")
	}

	ix.files.remove(f)
	delete(ix.changes.pins, f.id)
}

// fileLock is a per-file mutex. It is allocated on demand, because only a few of millions of files
// are locked at a time.
type fileLock struct {
	*host.Mutex
	users int // holder and waiters; guarded by the index's mu
}

// lockFile acquires file.lock, or returns ctx.Err(). The caller must not hold mu.
func (ix *memIndex) lockFile(ctx context.Context, f *file) error {
	ix.mu.Lock()
	if f.lock == nil {
		f.lock = &fileLock{Mutex: host.NewMutex(ix.h)}
	}

	l := f.lock
	l.users++
	ix.mu.Unlock()

	err := l.Lock(ctx)
	if err != nil {
		ix.unrefLock(f)
	}
	return err
}

// unlockFile releases file.lock. The caller must not hold mu. Another goroutine may allocate a new
// lock before the old one is unlocked, which is safe because the old one has no waiters.
func (ix *memIndex) unlockFile(f *file) { ix.unrefLock(f).Unlock() }

// unrefLock removes a user from f's lock and returns the lock. The last user detaches it from the
// file.
func (ix *memIndex) unrefLock(f *file) *fileLock {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	l := f.lock
	l.users--
	if l.users == 0 {
		f.lock = nil
	}
	return l
}

// linkBlock adds a block to the index. The caller must hold mu.
func (ix *memIndex) linkBlock(f *file, b *block) {
	f.blocks.put(b)
	b.slot = ix.entries.Add(entry{inode: f.id.Inode, version: f.id.Version, position: b.index})
}

// unlinkBlock removes a block from the index and marks it dead. Its data and its space reservation
// remain until freeBlockSpace. It does nothing if the block was already unlinked. The caller must
// hold mu.
func (ix *memIndex) unlinkBlock(f *file, b *block) {
	if f.blocks.get(b.index) != b {
		return
	}
	if ix.isReplica(f, b) {
		ix.recordChange(b.id(f), false)
	}

	f.blocks.remove(b.index)
	f.share.policies[b.tier].Remove(b.id(f))
	f.share.usage.remove(b.slot)
	ix.entries.Remove(b.slot)
	ix.accountExtra(f, b, -b.used)
	f.account(-b.used)
	ix.counters.UnreadBytes.Add(-b.unreadBytes)
	f.share.unreadBytes -= b.unreadBytes
	ix.counters.WastedBytes.Add(b.unreadBytes)
	b.dead = true
}

// dropBlock removes a block from the index and marks it busy until reclaimBlock frees its space. It
// reports whether the block is unreferenced. If so, the caller must call reclaimBlock after
// releasing mu; otherwise the last call of releaseBlock does that. The caller must hold mu, and the
// block must not be busy.
func (ix *memIndex) dropBlock(f *file, b *block) (idle bool) {
	ix.unlinkBlock(f, b)
	f.markBusy(b.index, &busyMarker{done: ix.h.NewEvent()})
	return b.refs == 0
}

// clearBusy ends exclusive work on a block and wakes the goroutines waiting for it.
func (ix *memIndex) clearBusy(f *file, index uint32) {
	ix.mu.Lock()
	end := ix.clearBusyLocked(f, index)
	ix.mu.Unlock()
	end()
}

// clearBusyLocked is clearBusy for callers that hold mu. The caller must call wake after releasing
// mu. It always signals spaceFreed, because a spurious wakeup is cheap and a missed one makes a
// writer time out.
func (ix *memIndex) clearBusyLocked(f *file, index uint32) (wake func()) {
	w, freed := f.busy[index], ix.spaceFreed
	delete(f.busy, index)
	ix.removeIfUnused(f)
	ix.spaceFreed = ix.h.NewEvent()
	return func() {
		if w != nil {
			w.done.Set()
		}
		freed.Set()
	}
}

// newBlock returns an empty block on a tier, and increments the reference count of f's backing
// files on that tier. The caller must hold mu.
func (ix *memIndex) newBlock(f *file, index uint32, tierIndex int) *block {
	ix.pairFor(f, tierIndex).refs++
	return &block{index: index, tier: tierIndex}
}

// pairFor returns the in-memory state of f's data and meta files on a tier, creating the state if
// needed. The caller must hold mu.
func (ix *memIndex) pairFor(f *file, tierIndex int) *filePair {
	if f.pairs[tierIndex] == nil {
		f.pairs[tierIndex] = &filePair{file: f, tier: tierIndex}
	}
	return f.pairs[tierIndex]
}

// currentHeader returns a header with f's current state. The caller must hold mu.
func (ix *memIndex) currentHeader(f *file) header {
	return header{
		id: f.id, geometry: f.geometry, persisted: f.persisted, pinned: f.pinned,
		share: f.share.id, dir: f.dir.Value(),
	}
}

// evictable reports whether a block is persisted and is not pinned, busy, being read or in
// passthrough. The caller must hold mu.
func (ix *memIndex) evictable(key dfs.BlockID) bool {
	if p, ok := ix.findPacked(key.File); ok {
		return key.Index == 0 && !p.pinned()
	}
	f, ok := ix.files.get(key.File)
	return ok && f.droppable(key.Index) && (!f.pinned || f.blocks.get(key.Index).extra)
}

// droppable is like memIndex.evictable, but ignores pins. The caller must hold mu.
func (f *file) droppable(index uint32) bool {
	if !f.persisted || f.busy[index] != nil {
		return false
	}
	b := f.blocks.get(index)
	return b != nil && b.refs == 0 && f.pairs[b.tier].passthroughGrants == 0
}

// slowTierBlock returns the block at offset if it is cached on a tier other than the fastest. The
// caller must hold mu.
func (ix *memIndex) slowTierBlock(ref *Ref, offset int64) blockHandle {
	index, _ := ref.geometry().locate(offset)
	if f, ok := ix.files.get(ref.File); ok && f.geometry.blockSize == ref.BlockSize {
		if b := f.blocks.get(index); b != nil && b.tier > 0 {
			return blockHandle{f, b}
		}
	}
	return blockHandle{}
}

// nextFile returns the first file after id and the indexes of its blocks, or nil.
func (ix *memIndex) nextFile(id dfs.FileVersion) (next *file, indexes []uint32) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.files.ascend(id, func(f *file) bool {
		if f.id != id {
			next, indexes = f, f.indexes()
		}
		return next == nil
	})
	return next, indexes
}

// versions returns the given version of an inode, or all cached versions in ascending order if
// version is 0. The caller must hold mu.
func (ix *memIndex) versions(inode dfs.InodeID, version uint64) (files []*file) {
	ix.files.ascend(dfs.FileVersion{Inode: inode, Version: version}, func(f *file) bool {
		if f.id.Inode != inode || (version != 0 && f.id.Version != version) {
			return false
		}
		files = append(files, f)
		return true
	})
	return files
}

// retainPair prevents f's data and meta files from being removed until unretainPair, even if all
// their blocks are dropped. It also keeps f in the index. Otherwise a new file struct with the same
// ID, and its own lock, could recreate the files while unretainPair removes them. The caller must
// hold mu.
func (ix *memIndex) retainPair(f *file, b *filePair) {
	f.refs++
	b.refs++
}

// installPage makes a page visible to readers and adds its size to the block's size in the eviction
// policy. The caller must hold mu and have reserved the page's space.
func (ix *memIndex) installPage(ref *Ref, f *file, b *block, page int, checksums *pageChecksums, pageBytes int64) {
	b.set(f.geometry, page, checksums, pageBytes)
	ix.charge(f, b, pageUsage(pageBytes))
	ix.counters.AdmittedBytes.Add(pageBytes)
	ix.accessBlock(ref, f, b, true)
	if b.unread {
		b.unreadBytes += pageBytes
		f.share.unreadBytes += pageBytes
		ix.counters.PrefetchedBytes.Add(pageBytes)
		ix.counters.UnreadBytes.Add(pageBytes)
	}

	if ix.isReplica(f, b) {
		ix.recordChange(b.id(f), true)
	}
}

// isComplete reports whether all pages of the block are cached. It returns false while the file's
// length is unknown. The caller must hold mu.
func (ix *memIndex) isComplete(f *file, b *block) bool {
	n := f.geometry.pagesIn(b.index)
	return n > 0 && b.pages >= n
}

// isReplica reports whether a block is complete and not an extra copy. The caller must hold mu.
func (ix *memIndex) isReplica(f *file, b *block) bool { return !b.extra && ix.isComplete(f, b) }

// passthroughTier returns the tier that holds all blocks of a persisted file version. ok is false
// if there is none. The caller must hold mu.
func (ix *memIndex) passthroughTier(ref *Ref) (tierIndex int, ok bool) {
	f, found := ix.files.get(ref.File)
	if !found || !f.persisted || f.geometry != ref.geometry() || ref.Length == 0 || len(f.busy) > 0 {
		return 0, false
	}

	last, _ := f.geometry.locate(ref.Length - 1)
	for index := range last + 1 {
		b := f.blocks.get(index)
		if b == nil || !ix.isComplete(f, b) || b.tier != f.blocks.get(0).tier {
			return 0, false
		}
	}
	return f.blocks.get(0).tier, true
}

// passthroughUsage returns the total size of a tier's data files that FUSE mounts may be using for
// passthrough. The caller must hold mu.
func (ix *memIndex) passthroughUsage(tierIndex int) (bytes int64) {
	for b, n := range ix.passthrough {
		if b.tier == tierIndex {
			bytes += n
		}
	}
	return bytes
}

// clearPage removes a page from a block and releases its space. It does nothing if the block is
// dead. The caller must hold mu.
func (ix *memIndex) clearPage(f *file, b *block, page int) {
	if b.dead || !b.has(page) {
		return
	}
	if ix.isReplica(f, b) {
		ix.recordChange(b.id(f), false)
	}

	start, end := b.span(f.geometry, page)
	b.clear(f.geometry, page)
	b.used -= pageUsage(end - start)
	ix.accountExtra(f, b, -pageUsage(end-start))
	f.account(-pageUsage(end - start))
	ix.tiers[b.tier].Release(pageUsage(end - start))
	ix.charge(f, b, -pageUsage(end-start))
}

// changeSet holds the blocks that became complete (true) or incomplete (false) since the last
// report. Beyond Config.MaxChanges it discards them and sets overflow.
type changeSet struct {
	blocks   map[dfs.BlockID]bool
	pins     map[dfs.FileVersion]*file // files whose pinned flag the master must check
	overflow bool
}

func (c *changeSet) reset() {
	*c = changeSet{blocks: map[dfs.BlockID]bool{}, pins: map[dfs.FileVersion]*file{}}
}

// recordPin adds f's pinned flag to the next report, even if f has no complete block. The caller
// must hold mu.
func (ix *memIndex) recordPin(f *file) {
	if ix.changes.overflow || ix.config.ReportFilter.Omits(CachedFile{File: f.id, Pinned: f.pinned}) {
		return
	}
	ix.changes.pins[f.id] = f
	if len(ix.changes.pins) > ix.config.MaxChanges {
		ix.changes = changeSet{overflow: true}
	}
}

// recordChange records a block's new state for the next report, replacing any earlier change. The
// caller must hold mu.
func (ix *memIndex) recordChange(key dfs.BlockID, added bool) {
	if !ix.omitsChange(key) {
		ix.forceChange(key, added)
	}
}

// forceChange is like recordChange, but ignores Config.ReportFilter.
func (ix *memIndex) forceChange(key dfs.BlockID, added bool) {
	if ix.changes.overflow {
		return
	}
	ix.changes.blocks[key] = added
	if len(ix.changes.blocks) > ix.config.MaxChanges {
		ix.changes = changeSet{overflow: true}
	}
}

// recordAllBlocks reports all complete blocks of a file again after its flags have changed. It
// ignores the filter, so the master learns when to stop tracking them. The caller must hold mu.
func (ix *memIndex) recordAllBlocks(f *file) {
	for _, index := range f.indexes() {
		if ix.isReplica(f, f.blocks.get(index)) {
			ix.forceChange(dfs.BlockID{File: f.id, Index: index}, true)
		}
	}
}

// allFiles returns a snapshot of the list of files. The caller must hold mu.
func (ix *memIndex) allFiles() []*file {
	files := make([]*file, 0, ix.files.len())
	ix.files.ascend(dfs.FileVersion{}, func(f *file) bool { files = append(files, f); return true })
	return files
}
