package blockstore

import (
	"errors"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/packed"
)

// This file is the part of diskIO for segments. Unless noted otherwise, its functions must be
// called without mu, and with a reference to the segment. Segments are not synced, because they
// hold only persisted files.

// segmentFile is one of the two files of a segment. Its mutable fields are guarded by the index's
// mu.
type segmentFile struct {
	path  string
	size  int64    // including the writes in progress
	file  diskFile // nil when not open
	users int
}

// detachIfIdle detaches and returns the open file if it is not in use. The caller must hold mu.
func (f *segmentFile) detachIfIdle() (files []diskFile) {
	if f.users == 0 && f.file != nil {
		files = []diskFile{f.file}
		f.file = nil
	}
	return files
}

// withFile calls use with a file of seg, which it opens or creates if needed. It converts errors
// with diskError, except that packed.ErrMismatch becomes errBadPage.
func (d *diskIO) withFile(seg *segment, f *segmentFile, op string, use func(diskFile) error) error {
	operation := d.watch(seg.tier)
	file, err := d.acquireSegmentFile(seg.tier, f)
	if err == nil {
		err = use(file)
	}
	d.releaseSegmentFile(f)
	operation.end()

	if errors.Is(err, packed.ErrMismatch) {
		return errBadPage
	}
	return d.diskErrorOrNil(seg.tier, err, op, f.path)
}

// acquireSegmentFile returns the open file. The caller must call releaseSegmentFile, even after an
// error.
func (d *diskIO) acquireSegmentFile(tierIndex int, f *segmentFile) (diskFile, error) {
	d.index.mu.Lock()
	f.users++
	file := f.file
	d.index.mu.Unlock()
	if file != nil {
		return file, nil
	}

	file, err := d.openSegmentFile(tierIndex, f.path)
	if err != nil {
		return nil, err
	}

	d.index.mu.Lock()
	idle := []diskFile{file} // if another goroutine was faster
	if f.file == nil {
		f.file = file
		d.openSegments = append(d.openSegments, f)
		idle = d.trimOpenSegments()
	}
	file = f.file
	d.index.mu.Unlock()

	closeAll(idle)
	return file, nil
}

func (d *diskIO) openSegmentFile(tierIndex int, path string) (diskFile, error) {
	t := d.tiers[tierIndex]
	if t.Writable() != nil {
		return t.FS().Open(path)
	}

	file, err := t.FS().OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if !errors.Is(err, os.ErrNotExist) {
		return file, err
	}
	if err := t.FS().MkdirAll(t.FS().PathDir(path), 0o700); err != nil {
		return nil, err
	}
	return t.FS().OpenReadWrite(path, vfs.WriteCategoryUnspecified)
}

func (d *diskIO) releaseSegmentFile(f *segmentFile) {
	d.index.mu.Lock()
	f.users--
	var idle []diskFile
	if d.closed {
		idle = f.detachIfIdle()
	}
	d.index.mu.Unlock()
	closeAll(idle)
}

// trimOpenSegments is like trimOpenPairs, but picks the files that were opened first. The caller
// must hold mu.
func (d *diskIO) trimOpenSegments() (idle []diskFile) {
	for steps := len(d.openSegments); len(d.openSegments) > d.config.MaxOpenFiles && steps > 0; steps-- {
		f := d.openSegments[0]
		d.openSegments = d.openSegments[1:]
		if f.users > 0 {
			d.openSegments = append(d.openSegments, f)
		}
		idle = append(idle, f.detachIfIdle()...)
	}
	return idle
}

// errRecordGone means that a file was removed or moved while its record was being read.
var errRecordGone = errors.New("the record is no longer in use")

// readRecord reads a range of a packed file and returns its CRC32C. If the record is damaged or
// unreadable, it drops the file and returns errBadPage. It may also return errRecordGone.
func (d *diskIO) readRecord(seg *segment, r packed.Record, p []byte, offset int64) (crc uint32, err error) {
	err = d.withFile(seg, &seg.records, "read packed file", func(file diskFile) (err error) {
		for range readAttempts {
			crc, err = r.Read(file, p, offset)
			if !errors.Is(err, packed.ErrMismatch) {
				break
			}
		}
		return err
	})

	if errors.Is(err, errBadPage) || dfs.IsKind(err, dfs.Unavailable) {
		return 0, d.dropBadRecord(seg, r, err)
	}
	return crc, err
}

func (d *diskIO) dropBadRecord(seg *segment, r packed.Record, cause error) error {
	d.index.mu.Lock()
	p, ok := d.index.fileAt(seg, r)
	if !ok {
		d.index.mu.Unlock()
		return errRecordGone
	}

	probeBadPage.Reached(d.h)
	d.index.counters.BadPages.Add(1)
	d.index.removePacked(&p)
	first := !seg.damaged
	seg.damaged = true
	d.index.mu.Unlock()

	if first {
		d.log.Warn("a segment is damaged; its bad files will be fetched again", "segment", seg.records.path,
			"file", r.File.String(), "error", cause)
	}
	return errBadPage
}

// writeAllocation writes a record and then its entry in the index. After an error, later records go
// to a new segment.
func (d *diskIO) writeAllocation(a allocation, data []byte) error {
	d.index.counters.WrittenBytes.Add(packed.RecordBytes(a.record.Length))
	err := d.withFile(a.seg, &a.seg.records, "write packed file", func(file diskFile) error {
		return a.record.Write(file, data)
	})
	if err == nil {
		err = d.writeIndex(a.indexWrite)
	}

	if err != nil {
		d.index.mu.Lock()
		d.index.packed.tiers[a.seg.tier].seal(a.seg)
		d.index.mu.Unlock()
	}
	return err
}

func (d *diskIO) writeIndex(w indexWrite) error {
	d.index.counters.WrittenBytes.Add(int64(len(w.data)))
	return d.withFile(w.seg, &w.seg.index, "write segment index", func(file diskFile) error {
		_, err := file.WriteAt(w.data, w.offset)
		return err
	})
}

// flushSegments performs the queued writes and holes, and so removes the segments that have become
// empty. It leaves those of stalled tiers to a later call. A lost write only makes a file reappear,
// or have an outdated flag, after a restart.
func (d *diskIO) flushSegments() {
	for tierIndex := range d.tiers {
		d.flushTier(tierIndex)
	}
}

func (d *diskIO) flushTier(tierIndex int) {
	t := d.tiers[tierIndex]
	set := &d.index.packed.tiers[tierIndex]
	if !set.unflushed.Load() || t.Stalled() != nil {
		return
	}

	d.index.mu.Lock()
	pending := set.pending
	set.pending = pendingIO{}
	set.unflushed.Store(false)
	d.index.mu.Unlock()

	writable := t.Writable() == nil
	for _, w := range pending.writes {
		if writable {
			_ = d.writeIndex(w)
		}
		d.unrefSegment(w.seg)
	}

	for _, r := range pending.invalid {
		if writable {
			_ = d.withFile(r.seg, &r.seg.records, "free packed file", func(f diskFile) error { return r.Invalidate(f) })
		}
		d.unrefSegment(r.seg)
	}

	for _, h := range pending.holes {
		d.freeHole(h)
		d.unrefSegment(h.seg)
	}
}

// freeHole punches a hole and releases its space. If that fails, compaction frees the space.
func (d *diskIO) freeHole(h hole) {
	if !d.punchSegment(h) {
		return
	}

	d.index.mu.Lock()
	h.seg.holeBytes += h.bytes
	d.index.addDead(h.seg, -h.bytes)
	d.releaseAndUnlock(h.seg, h.bytes)
}

// punchSegment punches a hole, and reports whether that is known to have freed all its space.
func (d *diskIO) punchSegment(h hole) (freed bool) {
	if d.tiers[h.seg.tier].Writable() != nil {
		return false
	}

	_ = d.withFile(h.seg, &h.seg.records, "punch hole", func(file diskFile) error {
		if p, ok := file.(disk.HolePuncher); !ok || p.PunchHole(h.offset, h.bytes) != nil {
			return nil //nolint:nilerr // Not all file systems can do this.
		}

		info, err := file.Stat()
		if err == nil {
			_, unitBytes, known := disk.Allocation(info)
			freed = known && unitBytes <= diskBlockBytes
		}
		return err
	})
	return freed
}

// releaseAndUnlock returns space of a segment to its tier, and wakes the writers that wait for
// space. The caller must hold mu, which releaseAndUnlock releases.
func (d *diskIO) releaseAndUnlock(seg *segment, bytes int64) {
	seg.reserved -= bytes
	d.tiers[seg.tier].Release(bytes)
	freed := d.index.spaceFreed
	d.index.spaceFreed = d.h.NewEvent()
	d.index.mu.Unlock()
	freed.Set()
}

// releaseSegment ends an operation on a segment, and performs the writes that it has queued.
func (d *diskIO) releaseSegment(seg *segment) {
	d.unrefSegment(seg)
	d.flushTier(seg.tier)
}

// unrefSegment drops a reference, and removes the segment if it is now unused.
func (d *diskIO) unrefSegment(seg *segment) {
	ix := d.index
	set := &ix.packed.tiers[seg.tier]

	ix.mu.Lock()
	seg.refs--
	if seg.awaitsWrites && seg.live > 0 {
		seg.awaitsWrites = false
		d.releaseAndUnlock(seg, 0) // Wake the evictor, so that it finishes the compaction.
		return
	}

	unused := seg.refs == 0 && seg.live == 0
	if unused {
		set.seal(seg)
		seg.members = nil
	}
	ix.mu.Unlock()

	if !unused {
		return
	}

	d.removeSegment(seg)

	ix.mu.Lock()
	ix.packed.segments.Remove(seg.slot)
	set.deadBytes -= seg.deadBytes
	d.releaseAndUnlock(seg, seg.reserved)
}

// removeSegment closes and unlinks the files of a segment that nothing refers to.
func (d *diskIO) removeSegment(seg *segment) {
	defer d.watch(seg.tier).end()
	if seg.exposed { // A short-circuit reader's descriptor would keep the space allocated.
		d.punchSegment(hole{seg, 0, diskUsage(seg.records.size)})
	}

	d.index.mu.Lock()
	idle := append(seg.records.detachIfIdle(), seg.index.detachIfIdle()...)
	d.index.mu.Unlock()

	closeAll(idle)
	d.unlinkFiles(seg.tier, seg.index.path, seg.records.path)
}

// dropMembers removes the files of a segment for which match, which is called under mu, returns
// true. It needs no reference.
func (d *diskIO) dropMembers(seg *segment, match func(dfs.FileVersion) bool) {
	d.index.mu.Lock()
	for _, slot := range seg.members {
		if p, ok := d.index.member(seg, slot); ok && match(p.file()) {
			d.index.removePacked(&p)
		}
	}
	d.index.mu.Unlock()
	d.flushTier(seg.tier)
}

func anyFile(dfs.FileVersion) bool { return true }
