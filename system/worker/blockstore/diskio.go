package blockstore

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/worker/tier"
)

// diskIO performs the I/O on the backing files of a store. It limits the number of open files and
// takes tiers with failing disks out of service.
type diskIO struct {
	h      host.Host
	config *Config
	log    *slog.Logger
	tiers  []*tier.Tier
	ctx    context.Context // canceled when the store closes
	index  *memIndex

	wakeEvictor *host.Queue[struct{}]

	// The following fields are guarded by index.mu.
	open   []*filePair // pairs with open files
	hand   int         // position of the CLOCK hand in the open slice
	dirs   []dirSet    // by tier
	closed bool

	openSegments []*segmentFile // in the order of opening; some may have been closed
}

// reclaimBlock frees the space of a dropped block and clears its busy marker. It must be called
// exactly once per dropBlock, after the last reference is released, with no locks held.
func (d *diskIO) reclaimBlock(f *file, b *block) {
	d.freeBlockSpace(f, b, b.tier)
	d.index.clearBusy(f, b.index)
}

// watched is a disk operation in progress.
type watched struct {
	watchdog  *disk.Watchdog
	operation disk.Operation
}

// watch reports an operation to a tier's watchdog. Use it as in: defer d.watch(i).end().
func (d *diskIO) watch(tierIndex int) watched {
	w := d.tiers[tierIndex].Watchdog()
	return watched{w, w.Begin()}
}

func (w watched) end() { w.watchdog.End(w.operation) }

// diskFile is an open data file or meta file on a tier.
type diskFile = vfs.File

// numSubdirs is the number of a tier's subdirectories for backing files. It is small because they
// take space themselves.
const numSubdirs = 16

// dirSet is a bitmap of those subdirectories. A bit is set once the subdirectory exists durably.
type dirSet uint16

func (d *dirSet) has(i byte) bool { return *d&(1<<i) != 0 }

func (d *dirSet) set(i byte) { *d |= 1 << i }

// subdir returns the subdirectory of a file. Consecutive inodes map to different subdirectories.
func subdir(id dfs.FileVersion) byte { return byte(id.Inode^id.Inode>>8) % numSubdirs }

// subdirPath returns the path of one of a tier's subdirectories.
func (d *diskIO) subdirPath(tierIndex int, sub byte) string {
	t := d.tiers[tierIndex]
	return t.FS().PathJoin(t.Dir(), fmt.Sprintf("%02x", sub))
}

// pairPath returns the path of a file version's data and meta files, without the suffix. Relative
// to the tier's directory, the path is SUBDIRECTORY/INODE-VERSION in hexadecimal.
func (d *diskIO) pairPath(tierIndex int, id dfs.FileVersion) string {
	var number [8]byte
	name := append(hex.AppendEncode(make([]byte, 0, 40), []byte{subdir(id)}), '/')
	name = append(hex.AppendEncode(name, binary.BigEndian.AppendUint64(number[:0], uint64(id.Inode))), '-')
	name = hex.AppendEncode(name, binary.BigEndian.AppendUint64(number[:0], id.Version))
	t := d.tiers[tierIndex]
	return t.FS().PathJoin(t.Dir(), string(name))
}

const (
	dataSuffix = ".data"
	metaSuffix = ".meta"
)

// acquirePair opens or creates f's data and meta files on a tier, and keeps them open until
// releasePair. The caller must hold a reference to the pair or to one of its blocks, so that the
// files are not removed. ctx bounds the wait for f's lock.
func (d *diskIO) acquirePair(ctx context.Context, f *file, tierIndex int) (*filePair, error) {
	if b := d.acquireOpenPair(f, tierIndex); b != nil {
		return b, nil
	}
	if err := d.index.lockFile(ctx, f); err != nil {
		return nil, dfs.Wrap(err, "open backing file", f.id.String())
	}
	defer d.index.unlockFile(f)

	if b := d.acquireOpenPair(f, tierIndex); b != nil {
		return b, nil
	}

	data, meta, sequence, err := d.openPair(f, tierIndex)
	if err != nil {
		return nil, d.diskError(tierIndex, err, "open backing file", d.pairPath(tierIndex, f.id))
	}

	d.index.mu.Lock()
	b := d.index.pairFor(f, tierIndex)
	b.data = data
	b.meta = meta
	b.users = b.users + 1
	b.recent = true
	b.sequence = max(b.sequence, sequence)
	d.open = append(d.open, b)
	idle := d.trimOpenPairs()
	d.index.mu.Unlock()

	closeAll(idle)
	return b, nil
}

// acquireOpenPair is the allocation-free fast path of acquirePair. It returns nil if the pair is
// not open.
func (d *diskIO) acquireOpenPair(f *file, tierIndex int) *filePair {
	d.index.mu.Lock()
	defer d.index.mu.Unlock()
	b := f.pairs[tierIndex]
	if b == nil || b.data == nil {
		return nil
	}
	b.users++
	b.recent = true
	return b
}

// releasePair undoes acquirePair. The last user closes the files if the pair was removed or the
// store was closed.
func (d *diskIO) releasePair(b *filePair) {
	d.index.mu.Lock()
	b.users--
	var idle []diskFile
	if b.dropped || d.closed {
		idle = b.detachIfIdle()
	}
	d.index.mu.Unlock()
	closeAll(idle)
}

// trimOpenPairs picks idle data and meta files to close, using the CLOCK algorithm, until at most
// MaxOpenFiles pairs are open. Pairs in use stay open even beyond the limit. The caller must hold
// mu, and must close the returned files after releasing mu.
func (d *diskIO) trimOpenPairs() (idle []diskFile) {
	for steps := 2 * len(d.open); len(d.open) > d.config.MaxOpenFiles && steps > 0; steps-- {
		if d.hand >= len(d.open) {
			d.hand = 0
		}

		b := d.open[d.hand]
		switch {
		case b.data == nil: // already closed
		case b.users > 0:
			d.hand++
			continue
		case b.recent && !b.dropped:
			b.recent = false
			d.hand++
			continue
		default:
			idle = append(idle, b.detachIfIdle()...)
		}

		last := len(d.open) - 1
		d.open[d.hand] = d.open[last]
		d.open[last] = nil
		d.open = d.open[:last]
	}
	return idle
}

// detachIfIdle detaches and returns the pair's open files if they are not in use. The caller must
// hold mu.
func (b *filePair) detachIfIdle() (files []diskFile) {
	if b.users == 0 && b.data != nil {
		files = []diskFile{b.data, b.meta}
		b.data, b.meta = nil, nil
	}
	return files
}

// closeAll closes files. It may block, so the caller must not hold mu.
func closeAll(files []diskFile) {
	for _, f := range files {
		_ = f.Close() // Data that must be durable was already synced.
	}
}

// openPair opens or creates the two files of a pair. The caller must hold file.lock.
func (d *diskIO) openPair(f *file, tierIndex int) (data, meta diskFile, sequence uint64, err error) {
	defer d.watch(tierIndex).end()
	fs := d.tiers[tierIndex].FS()
	if err := d.makeDir(tierIndex, subdir(f.id)); err != nil {
		return nil, nil, 0, err
	}

	name := d.pairPath(tierIndex, f.id)
	meta, err = fs.OpenReadWrite(name+metaSuffix, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, nil, 0, err
	}

	data, err = fs.OpenReadWrite(name+dataSuffix, vfs.WriteCategoryUnspecified)
	if err != nil {
		_ = meta.Close()
		return nil, nil, 0, err
	}

	sequence, err = d.initHeader(f, meta)
	if err != nil {
		_ = meta.Close()
		_ = data.Close()
		return nil, nil, 0, err
	}
	return data, meta, sequence, nil
}

// slotBuffers holds buffers for reading the two header slots at the start of a meta file.
var slotBuffers = sync.Pool{New: func() any { return new([recordsStart]byte) }}

// initHeader returns the sequence number of the meta file's header, first writing a header if there
// is none. It does not sync: if a crash loses the header, recovery discards the data and meta
// files.
func (d *diskIO) initHeader(f *file, meta diskFile) (uint64, error) {
	slots := slotBuffers.Get().(*[recordsStart]byte)
	defer slotBuffers.Put(slots)

	n, _ := meta.ReadAt(slots[:], 0) // A short or failed read counts as no header.
	if h, ok := newestHeader(slots[:n]); ok && h.id == f.id {
		return h.sequence, nil
	}

	d.index.mu.Lock()
	h := d.index.currentHeader(f)
	d.index.mu.Unlock()

	h.sequence = 1
	_, err := meta.WriteAt(h.encode(), slotOffset(h.sequence))
	return 1, err
}

// slotOffset returns the offset in the meta file of the header with the given sequence number.
// Successive headers alternate between two slots, so the newest header is never overwritten.
func slotOffset(sequence uint64) int64 { return int64(sequence%2) * slotBytes }

// writeHeader updates the header in an open meta file. If persisted is true, the header is marked
// persisted even if the in-memory flag is not set yet, because Commit sets that flag only after all
// writes have succeeded.
func (d *diskIO) writeHeader(ctx context.Context, b *filePair, persisted bool) error {
	if err := d.index.lockFile(ctx, b.file); err != nil {
		return dfs.Wrap(err, "write header", b.file.id.String()) // not a disk error
	}
	defer d.index.unlockFile(b.file)

	d.index.mu.Lock()
	b.sequence++
	h := d.index.currentHeader(b.file)
	h.sequence = b.sequence
	h.persisted = h.persisted || persisted
	meta := b.meta
	d.index.mu.Unlock()

	defer d.watch(b.tier).end()
	_, err := meta.WriteAt(h.encode(), slotOffset(h.sequence))
	return err
}

// diskError converts an I/O error on one file to a dfs.Error and updates the tier's health. EROFS
// makes the tier read-only. A lost lock fails it, and so do errors in too many files (see
// tier.Tier.RecordFileError). A full disk makes it evict. The caller must not hold mu.
func (d *diskIO) diskError(tierIndex int, err error, op, path string) error {
	converted := tier.Convert(err, op, path)
	switch dfs.KindOf(converted) {
	case dfs.ReadOnly:
		if t := d.tiers[tierIndex]; t.SetReadOnly(converted) {
			d.log.Error(
				"a tier is read-only until restart; blocks freed in the meantime will reappear after the restart",
				"tier", t.Name(), "directory", t.Dir(), "error", converted)
		}
	case dfs.NoSpace:
		// The evictor's own writes fail too, and must not keep it awake.
		if disk.IsFull(err) && d.tiers[tierIndex].MarkFull() {
			d.wakeEvictor.TrySend(struct{}{})
		}
	case dfs.Unavailable:
		pair := strings.TrimSuffix(path, filepath.Ext(path))
		if t := d.tiers[tierIndex]; errors.Is(err, disk.ErrLockLost) || t.RecordFileError(d.h.Now(), pair) {
			d.failTier(tierIndex, converted)
		} else if t.Failed() == nil {
			d.log.Warn("I/O error in a cache file", "tier", t.Name(), "error", converted)
		}
	}
	return converted
}

// fatalDiskError is like diskError but fails the tier on the first I/O error. It is used when an
// erase fails, since stale data would reappear after a restart, and when a directory cannot be
// listed.
func (d *diskIO) fatalDiskError(tierIndex int, err error, op, path string) error {
	converted := d.diskError(tierIndex, err, op, path)
	if dfs.IsKind(converted, dfs.Unavailable) {
		d.failTier(tierIndex, converted)
	}
	return converted
}

// failTier takes a tier out of service, dropping its blocks and reporting them as removed.
// Referenced blocks are reclaimed by their last reader, and busy blocks by the owner of the marker.
// Concurrent writes fail or use another tier. The caller must not hold mu.
func (d *diskIO) failTier(tierIndex int, cause error) {
	t := d.tiers[tierIndex]
	if !t.Fail(cause) {
		return
	}

	d.log.Error("a tier failed and is out of service until restart; its data will be fetched again", "tier", t.Name(),
		"directory", t.Dir(), "error", cause)

	d.index.mu.Lock()
	var idle []blockHandle
	for _, f := range d.index.allFiles() {
		for _, index := range f.indexes() {
			b := f.blocks.get(index)
			switch {
			case b.tier != tierIndex:
			case f.busy[index] != nil: // The goroutine that marked the block busy will reclaim it.
				d.index.unlinkBlock(f, b)
			case d.index.dropBlock(f, b):
				idle = append(idle, blockHandle{f, b})
			}
		}
	}

	segments := d.index.segmentsOf(tierIndex)
	d.index.mu.Unlock()

	for _, x := range idle {
		d.reclaimBlock(x.file, x.block)
	}
	for _, seg := range segments {
		d.dropMembers(seg, anyFile)
	}
}

// makeDir durably creates one of a tier's subdirectories unless it is known to exist. Concurrent
// calls are harmless.
func (d *diskIO) makeDir(tierIndex int, sub byte) error {
	d.index.mu.Lock()
	known := d.dirs[tierIndex].has(sub)
	d.index.mu.Unlock()

	if known {
		return nil
	}

	fs := d.tiers[tierIndex].FS()
	if err := fs.MkdirAll(d.subdirPath(tierIndex, sub), 0o755); err != nil {
		return err
	}
	if err := disk.SyncDir(fs, d.tiers[tierIndex].Dir()); err != nil {
		return err
	}

	d.index.mu.Lock()
	d.dirs[tierIndex].set(sub)
	d.index.mu.Unlock()
	return nil
}

// freeBlockSpace erases a block's page records and data from a tier, removes the data and meta
// files if this was their last block, and releases the reserved space. On a tier that is not
// writable it only releases the reserved space. The caller must own the block's busy marker.
//
// Short-circuit readers may keep a data file open indefinitely, which would keep its space
// allocated after an unlink. If clients may have the file open, the block is therefore erased even
// when the file is about to be removed.
func (d *diskIO) freeBlockSpace(f *file, b *block, tierIndex int) {
	defer d.watch(tierIndex).end()
	erased := d.tiers[tierIndex].Writable() != nil
	erase := func() {
		if !erased {
			erased = true
			d.eraseBlock(f, b, tierIndex)
		}
	}

	d.index.mu.Lock()
	exposed := f.pairs[tierIndex].exposed
	d.index.mu.Unlock()

	if exposed {
		erase()
	}

	d.unrefPair(f, tierIndex, erase)
	d.tiers[tierIndex].Release(b.used)
}

// unrefPair drops a reference to f's data and meta files on a tier. If this is the last reference,
// it removes the files. Otherwise it calls erase before dropping the reference. Other references
// may be dropped while erase runs, so unrefPair then checks again whether its reference has become
// the last.
func (d *diskIO) unrefPair(f *file, tierIndex int, erase func()) {
	for !d.removeIfLast(f, tierIndex) {
		erase()
		d.index.mu.Lock()
		b := f.pairs[tierIndex]
		others := b.refs > 1
		if others {
			b.refs--
		}
		d.index.mu.Unlock()

		if others || d.ctx.Err() != nil {
			// If the store is closing, leave the files for recovery at the next start.
			return
		}
	}
}

// removeIfLast removes f's data and meta files on a tier if they have exactly one reference, and
// reports whether it did. It holds f's lock so that the files cannot be recreated during the
// removal. Descriptors still in use are closed by their last user. removeIfLast returns false if
// the store is closing.
func (d *diskIO) removeIfLast(f *file, tierIndex int) bool {
	if d.index.lockFile(d.ctx, f) != nil {
		return false
	}
	defer d.index.unlockFile(f)

	d.index.mu.Lock()
	b := f.pairs[tierIndex]
	if b.refs > 1 {
		d.index.mu.Unlock()
		return false
	}

	f.pairs[tierIndex] = nil
	b.refs, b.dropped = 0, true
	delete(d.index.passthrough, b)
	idle := b.detachIfIdle()
	d.index.mu.Unlock()

	closeAll(idle)
	d.removePair(tierIndex, f.id)
	return true
}

// removePair unlinks a file version's meta file and then its data file. After a crash in between,
// recovery removes the orphaned data file.
func (d *diskIO) removePair(tierIndex int, id dfs.FileVersion) {
	name := d.pairPath(tierIndex, id)
	d.unlinkFiles(tierIndex, name+metaSuffix, name+dataSuffix)
}

// unlinkFiles removes files from a tier, unless the tier is not writable.
func (d *diskIO) unlinkFiles(tierIndex int, paths ...string) {
	if d.tiers[tierIndex].Writable() != nil {
		return
	}
	for _, path := range paths {
		if err := d.tiers[tierIndex].FS().Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			_ = d.fatalDiskError(tierIndex, err, "remove cache file", path)
		}
	}
}

// eraseBlock zeroes a block's page records and then punches a hole for all data ever written to the
// block, including data of aborted writes. It does not sync: if a record reappears after a crash,
// its page is either intact or fails checksum verification. If the records cannot be erased, the
// tier is marked as failed.
func (d *diskIO) eraseBlock(f *file, erased *block, tierIndex int) {
	b, err := d.acquirePair(d.ctx, f, tierIndex)
	if err != nil {
		return
	}
	defer d.releasePair(b)

	d.index.mu.Lock()
	g := geometry{f.geometry.blockSize, erased.writtenEnd}
	d.index.mu.Unlock()

	if zero := make([]byte, g.pagesIn(erased.index)*recordBytes); len(zero) > 0 {
		if _, err := b.meta.WriteAt(zero, g.recordOffset(erased.index, 0)); err != nil {
			_ = d.fatalDiskError(tierIndex, err, "evict block", d.pairPath(tierIndex, f.id)+metaSuffix)
			return
		}
	}

	start, end := g.blockSpan(erased.index)
	d.punchHole(b, start, end)
}

// punchHole frees a range of the data file if the file system supports it. A failure only wastes
// space, so it is logged and does not fail the tier. A file in passthrough is left unchanged; its
// space is freed when it is unlinked and closed.
func (d *diskIO) punchHole(b *filePair, start, end int64) {
	free, unguard := b.lockForWrite()
	if !free {
		return
	}
	defer unguard()

	if p, ok := b.data.(disk.HolePuncher); ok && end > start {
		if err := p.PunchHole(start, end-start); err != nil {
			d.log.Warn("cannot punch a hole: the space is freed with the file", "file",
				d.pairPath(b.tier, b.file.id), "error", err)
		}
	}
}

// syncErasure makes earlier erasures of f's blocks on a tier durable. It syncs the meta file if the
// argument pair is true, and the subdirectory if the argument dir is true. The subdirectory must be
// synced even if f has no files there: they may have been removed recently, and a crash could undo
// the removal. If pair is true, the caller must have called retainPair, which syncErasure undoes.
func (d *diskIO) syncErasure(ctx context.Context, f *file, tierIndex int, pair, dir bool) error {
	if pair {
		defer d.unretainPair(f, tierIndex)
		b, err := d.acquirePair(ctx, f, tierIndex)
		if err != nil {
			return err
		}
		err = b.meta.Sync()
		d.releasePair(b)
		if err != nil {
			return d.diskError(tierIndex, err, "sync", d.pairPath(tierIndex, f.id)+metaSuffix)
		}
	}

	if !dir {
		return nil
	}

	path := d.subdirPath(tierIndex, subdir(f.id))
	return d.diskErrorOrNil(tierIndex, disk.SyncDir(d.tiers[tierIndex].FS(), path), "sync directory", path)
}

// syncPair syncs the data file, the meta file and their directory, in that order. The caller must
// have called acquirePair.
func (d *diskIO) syncPair(b *filePair) error {
	defer d.watch(b.tier).end()
	name := d.pairPath(b.tier, b.file.id)
	if err := b.data.Sync(); err != nil {
		return d.diskError(b.tier, err, "sync", name+dataSuffix)
	}
	if err := b.meta.Sync(); err != nil {
		return d.diskError(b.tier, err, "sync", name+metaSuffix)
	}
	fs := d.tiers[b.tier].FS()
	return d.diskErrorOrNil(b.tier, disk.SyncDir(fs, fs.PathDir(name)), "sync directory", name)
}

// diskErrorOrNil is like diskError but accepts a nil error.
func (d *diskIO) diskErrorOrNil(tierIndex int, err error, op, path string) error {
	if err == nil {
		return nil
	}
	return d.diskError(tierIndex, err, op, path)
}

// copyBlock verifies each page of a block and copies it to the target tier. If records is true, it
// also writes the pages' checksum records; records must be false for an uncommitted write.
// copyBlock stops at the first bad page and does not sync. The caller must own the block's busy
// marker, and must free the space on the target tier on failure.
func (d *diskIO) copyBlock(ctx context.Context, x blockHandle, target int, records bool) error {
	f, b := x.file, x.block
	d.index.mu.Lock()
	pages := b.pageList()
	extra := b.extra
	g := f.geometry
	d.index.mu.Unlock()

	to, err := d.acquirePair(ctx, f, target)
	if err != nil {
		return err
	}
	defer d.releasePair(to)

	buffer := scratch.Get().(*[]byte)
	defer scratch.Put(buffer)

	for _, page := range pages {
		stored := b.pageInfo(g, page)
		data := (*buffer)[:stored.end-stored.start]
		if _, err := d.readVerified(ctx, x, stored, stored.start, data); err != nil {
			return err
		}
		if err := d.writeData(to, stored.start, data); err != nil {
			return err
		}

		var checksums pageChecksums
		copy(checksums[:], stored.checksums)
		if !records {
			continue
		}
		if err := d.writeRecord(to, g.recordOffset(b.index, page), stored.start, int64(len(data)),
			&checksums, extra); err != nil {
			return err
		}
	}
	return nil
}

// rewriteHeader writes the file's current flags to the header of its meta file, unless the tier is
// not writable. It also undoes the caller's retainPair.
func (d *diskIO) rewriteHeader(ctx context.Context, pair *filePair) error {
	f := pair.file
	defer d.unretainPair(f, pair.tier)

	if d.tiers[pair.tier].Writable() != nil {
		return nil
	}

	b, err := d.acquirePair(ctx, f, pair.tier)
	if err != nil {
		return err
	}
	defer d.releasePair(b)
	return d.diskErrorOrNil(b.tier, d.writeHeader(ctx, b, false), "write header", d.pairPath(b.tier, f.id))
}

// unretainPair undoes retainPair, and removes the data and meta files if they have no blocks left.
func (d *diskIO) unretainPair(f *file, tierIndex int) {
	d.unrefPair(f, tierIndex, func() {})
	d.index.mu.Lock()
	d.index.releaseFile(f)
	d.index.mu.Unlock()
}

// writePage writes a page's data and then its record. The caller must hold a reference to the
// block. It does not sync: after a crash, a record without its data fails verification and the page
// is fetched again.
func (d *diskIO) writePage(
	ctx context.Context, x blockHandle, g geometry, page int, data []byte, checksums *pageChecksums, extra bool,
) error {
	b, err := d.acquirePair(ctx, x.file, x.block.tier)
	if err != nil {
		return err
	}
	defer d.releasePair(b)
	start, _ := g.span(x.block.index, page)
	if err := d.writeData(b, start, data); err != nil {
		return err
	}
	return d.writeRecord(b, g.recordOffset(x.block.index, page), start, int64(len(data)), checksums, extra)
}

// writeData writes a page to an open data file. It fails if a FUSE mount is using the file for
// passthrough, because the mount may have adopted the file and be writing to it.
func (d *diskIO) writeData(b *filePair, start int64, data []byte) error {
	free, end := b.lockForWrite()
	if !free {
		return dfs.Errorf(dfs.Unavailable, "write page", d.pairPath(b.tier, b.file.id)+dataSuffix,
			"a FUSE mount on this machine is using the file for passthrough: use another worker")
	}
	defer end()

	defer d.watch(b.tier).end()
	d.index.counters.WrittenBytes.Add(int64(len(data)))
	if _, err := b.data.WriteAt(data, start); err != nil {
		return d.diskError(b.tier, err, "write page", d.pairPath(b.tier, b.file.id)+dataSuffix)
	}
	return nil
}

// writeRecord writes the record of the page [start, start+length) at offset at of the meta file.
func (d *diskIO) writeRecord(b *filePair, at, start, length int64, checksums *pageChecksums, extra bool) error {
	defer d.watch(b.tier).end()
	r := encodeRecord(b.file.id, start, length, checksums)
	r[recordFlagsOffset] = recordFlags(extra)
	if _, err := b.meta.WriteAt(r[:], at); err != nil {
		return d.diskError(b.tier, err, "write page", d.pairPath(b.tier, b.file.id)+metaSuffix)
	}
	return nil
}

// lockForWrite takes the data file's flock until unlock is called, which keeps FUSE mounts from
// starting passthrough on the file. ok is false if a FUSE mount already holds the lock.
func (b *filePair) lockForWrite() (ok bool, unlock func()) {
	data, ok := b.data.(disk.Guarder)
	if !ok {
		return true, func() {}
	}
	return data.Guard(), data.Unguard
}

// refreshPassthrough finds the data files of a tier that FUSE mounts no longer use for passthrough,
// and makes them evictable again. Mounts do not report the end of passthrough, so it tests whether
// each file's flock is free. A file for which AcquirePassthrough succeeds during the test stays in
// passthrough.
func (d *diskIO) refreshPassthrough(tierIndex int) {
	type grant struct {
		pair  *filePair
		times int
	}

	d.index.mu.Lock()
	var grants []grant
	for b := range d.index.passthrough {
		if b.tier == tierIndex {
			d.index.retainPair(b.file, b)
			grants = append(grants, grant{b, b.passthroughGrants})
		}
	}
	d.index.mu.Unlock()

	for _, l := range grants {
		free := false
		if b, err := d.acquirePair(d.ctx, l.pair.file, tierIndex); err == nil {
			var end func()
			free, end = b.lockForWrite()
			if free {
				end()
			}
			d.releasePair(b)
		}

		d.index.mu.Lock()
		if free && l.pair.passthroughGrants == l.times {
			l.pair.passthroughGrants = 0
			delete(d.index.passthrough, l.pair)
		}
		d.index.mu.Unlock()
		d.unretainPair(l.pair.file, tierIndex)
	}
}

// errBadPage indicates that a page's data does not match its checksums.
var errBadPage = errors.New("checksum mismatch")

// releaseBlock releases a reference to a block. If the block was dropped and this was the last
// reference, releaseBlock reclaims it, which does I/O.
func (d *diskIO) releaseBlock(f *file, b *block) {
	d.index.mu.Lock()
	b.refs--
	last := b.dead && b.refs == 0
	d.index.mu.Unlock()
	if last {
		d.reclaimBlock(f, b)
	}
}

// scratch holds page-sized buffers.
var scratch = sync.Pool{New: func() any { b := make([]byte, dfs.PageSizeBytes); return &b }}

// readVerified reads [offset, offset+len(p)), which must lie within page, verifies the chunks that
// it touches and returns the CRC32C of p. The error is errBadPage, a converted disk error or a
// context error. The caller must reference the block or own its busy marker.
func (d *diskIO) readVerified(
	ctx context.Context, x blockHandle, page pageInfo, offset int64, p []byte,
) (uint32, error) {
	start := page.start
	end := page.end
	checksums := page.checksums
	from := start + (offset-start)/chunkBytes*chunkBytes
	to := min(start+(offset+int64(len(p))-start+chunkBytes-1)/chunkBytes*chunkBytes, end)
	whole := p
	if from != offset || to != offset+int64(len(p)) {
		buffer := scratch.Get().(*[]byte)
		defer scratch.Put(buffer)
		whole = (*buffer)[:to-from]
	}

	b, err := d.acquirePair(ctx, x.file, x.block.tier)
	if err != nil {
		return 0, err
	}

	reading := d.watch(b.tier)
	crc, err := readChunks(b.data, whole, from, checksums[min(int((from-start)/chunkBytes), len(checksums)):])
	reading.end()
	d.releasePair(b)
	if err != nil && !errors.Is(err, errBadPage) {
		err = d.diskError(x.block.tier, err, "read page", d.pairPath(x.block.tier, x.file.id)+dataSuffix)
	}
	if err != nil {
		return 0, err
	}
	if len(whole) != len(p) {
		copy(p, whole[offset-from:])
		crc = crc32.Checksum(p, castagnoli)
	}
	return crc, nil
}

// readAttempts is how often chunks are read before a checksum mismatch counts as corruption. Data
// may be corrupted in transit and still be intact on the disk.
const readAttempts = 3

// readChunks reads and verifies whole chunks. It returns errBadPage for a mismatch or a truncated
// file, and otherwise the unconverted disk error.
func readChunks(data diskFile, p []byte, offset int64, checksums []uint32) (crc uint32, err error) {
	for range readAttempts {
		n, err := data.ReadAt(p, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		if n < len(p) {
			break // truncated
		}
		if crc, ok := verify(p, checksums); ok {
			return crc, nil
		}
	}
	return 0, errBadPage
}
