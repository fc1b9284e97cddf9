package blockstore

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/packed"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// This file is the part of memIndex that allocates and accounts for space in segments. All its
// functions need mu.

// SegmentDir is the subdirectory of a tier that holds the segments.
const SegmentDir = "segments"

const (
	recordsSuffix = ".pack"
	indexSuffix   = ".index"
	// segmentNameFormat formats a segment's sequence number and salt. Because of the salt, a path
	// is never reused, even after the tier was emptied.
	segmentNameFormat = "%012x-%08x"

	// A segment is full at 1/minSegments of its tier's capacity, or at maxSegmentBytes. That is
	// less than the tier's spare space, into which compaction copies it.
	minSegments     = 64
	maxSegmentBytes = 64 << 20

	// segmentOverheadBytes is the most that the last disk blocks of its two files add to a segment.
	segmentOverheadBytes = 2 * diskBlockBytes
)

// segment is a file of records and its index, in the formats of package packed.
type segment struct {
	slot           slots.Slot
	tier           int
	salt           uint32
	records, index segmentFile

	// members has the slots of all files that were ever here. Some may since have been reused.
	members []slots.Slot
	// origins has the origins in the index, while the segment is open for appends.
	origins map[origin]packed.OriginRef

	live                 int   // records that are in use or being written
	liveBytes, deadBytes int64 // by packedUsage; compaction would free deadBytes
	holeBytes            int64 // of dead records, and already freed; not in deadBytes
	reserved             int64 // on the tier
	shrankAt             time.Time

	refs    int  // operations in progress; a segment without these and live records is removed
	loading bool // its index has not been read yet
	damaged bool // a bad record has been logged
	exposed bool // clients may have the file of records open
	// awaitsWrites is set if compaction has left only records that are still being written. The end
	// of any operation clears it.
	awaitsWrites bool
}

// usage returns the space that the segment needs, including that to record all removals.
func (g *segment) usage() int64 {
	onDisk := diskUsage(g.records.size) + diskUsage(g.index.size+int64(g.live)*packed.EntryBytes)
	return max(onDisk-g.holeBytes, g.liveBytes+g.deadBytes)
}

// deadFraction returns the part of the segment that compaction would free. g may be nil.
func (g *segment) deadFraction() float64 {
	if g == nil || g.live == 0 || g.loading {
		return 0
	}
	return float64(g.deadBytes) / float64(g.deadBytes+g.liveBytes)
}

func (g *segment) addLive(r packed.Record) {
	g.live++
	g.liveBytes += packedUsage(r.Length)
}

// encodeEntry returns what must be appended to the index for e, and the reference to its origin.
func (g *segment) encodeEntry(e packed.Entry, o origin) (b []byte, ref packed.OriginRef) {
	e.Origin = g.origins[o]
	if e.Origin == 0 {
		e.Origin = packed.OriginAt(g.index.size)
		b = o.stored().Append(b, g.salt)
	}
	return e.Append(b, g.salt), e.Origin
}

func (g *segment) encodeRemoval(r packed.Record) []byte {
	return packed.Entry{Record: r, Flags: packed.Removed}.Append(nil, g.salt)
}

// stream selects one of a tier's two segments that are open for appends. Files that have survived a
// compaction tend to stay, so they are kept apart from new ones.
type stream int

const (
	newFiles stream = iota
	survivors
)

// segmentSet is the state of the segments of one tier.
type segmentSet struct {
	open        [2]*segment // by stream; nil until needed
	deadBytes   int64
	pinnedBytes int64
	copyBudget  int64    // bytes that compaction may copy; see compact.go
	sparsest    *segment // has the highest deadFraction, unless rescan is set
	compacted   *segment // by the last compaction
	rescan      bool
	pending     pendingIO
	unflushed   atomic.Bool // pending may have work; read without mu
	idleScanAt  time.Time   // when compactIdle last found nothing
}

// pendingIO is the work for flushSegments. Each element holds a reference to its segment.
type pendingIO struct {
	writes  []indexWrite
	holes   []hole       // to be punched
	invalid []deadRecord // to be invalidated
}

type deadRecord struct {
	seg *segment
	packed.Record
}

// hole is the range of whole disk blocks within a dead record.
type hole struct {
	seg           *segment
	offset, bytes int64
}

// minHoleBytes is the size below which punching a hole costs more than compaction.
const minHoleBytes = 16 << 10

// holeOf returns the hole that a record leaves, which is empty if the record is too short.
func (g *segment) holeOf(r packed.Record) hole {
	start := diskUsage(r.Offset)
	end := (r.Offset + packed.RecordBytes(r.Length)) / diskBlockBytes * diskBlockBytes
	if end-start < minHoleBytes {
		return hole{}
	}
	return hole{g, start, end - start}
}

// indexWrite is a write to a segment's index, whose space is already allocated.
type indexWrite struct {
	seg    *segment
	offset int64
	data   []byte
}

// allocation is the space for a new record, and its entry for the index.
type allocation struct {
	indexWrite
	record packed.Record
}

// recordSpec describes a record to append.
type recordSpec struct {
	file   dfs.FileVersion
	length int64
	origin origin
	flags  entryFlags
}

func (p *packedFile) spec() recordSpec {
	return recordSpec{file: p.file(), length: p.length(), origin: origin{p.dir, p.share}, flags: p.flags}
}

func (ix *memIndex) segmentBytes(tierIndex int) int64 {
	return segmentBytesFor(ix.tiers[tierIndex].Capacity())
}

func segmentBytesFor(capacityBytes int64) int64 {
	return min(capacityBytes/minSegments, maxSegmentBytes)
}

// newSegment returns a segment that is not in the index yet.
func (ix *memIndex) newSegment(tierIndex int, sequence uint64, salt uint32) *segment {
	t := ix.tiers[tierIndex]
	path := t.FS().PathJoin(t.Dir(), SegmentDir, fmt.Sprintf(segmentNameFormat, sequence, salt))
	ix.packed.sequence = max(ix.packed.sequence, sequence)
	return &segment{
		tier: tierIndex, salt: salt,
		records: segmentFile{path: path + recordsSuffix}, index: segmentFile{path: path + indexSuffix},
	}
}

// allocate finds space for a record at the end of a stream, and calls reserve for the bytes by
// which the segment grows. It fails if reserve does. Otherwise the record counts as live, and the
// caller must pass it to addPacked, repoint or discardRecord, and then call releaseSegment.
func (ix *memIndex) allocate(
	tierIndex int, to stream, spec recordSpec, reserve func(bytes int64) bool,
) (a allocation, ok bool) {
	set := &ix.packed.tiers[tierIndex]
	seg := set.open[to]
	if seg == nil || seg.reserved+seg.holeBytes+packedUsage(spec.length) > ix.segmentBytes(tierIndex) {
		seg = ix.newSegment(tierIndex, ix.packed.sequence+1, ix.h.Rand().Uint32())
	}

	record := packed.Record{File: spec.file, Offset: seg.records.size, Length: spec.length}
	items, originRef := seg.encodeEntry(packed.Entry{Record: record, Flags: spec.flags.stored()}, spec.origin)
	a = allocation{indexWrite{seg, seg.index.size, items}, record}

	grow := func(g *segment) {
		g.records.size += packed.RecordBytes(spec.length)
		g.index.size += int64(len(items))
		g.addLive(record)
	}
	if !seg.growIf(grow, reserve) {
		return a, false
	}

	if seg != set.open[to] {
		set.seal(set.open[to])
		set.open[to] = seg
		seg.slot = ix.packed.segments.Add(seg)
		seg.origins = map[origin]packed.OriginRef{}
	}
	if o := spec.origin; seg.origins[o] == 0 {
		o.dir.path = strings.Clone(o.dir.path)
		seg.origins[o] = originRef
	}

	set.rescan = set.rescan || set.sparsest == seg
	seg.refs++
	return a, true
}

// growIf applies grow to the segment if reserve grants the space that this takes.
func (g *segment) growIf(grow func(*segment), reserve func(bytes int64) bool) bool {
	grown := *g
	grow(&grown)
	bytes := max(grown.usage()-g.reserved, 0)
	if !reserve(bytes) {
		return false
	}

	grow(g)
	g.reserved += bytes
	return true
}

// seal ends the appends to a segment, which may be nil.
func (set *segmentSet) seal(seg *segment) {
	if i := slices.Index(set.open[:], seg); seg != nil && i >= 0 {
		set.open[i] = nil
		seg.origins = nil
		seg.members = slices.Clone(seg.members) // drops the unused capacity
	}
}

// killRecord marks a live record as dead.
func (ix *memIndex) killRecord(seg *segment, r packed.Record) {
	seg.live--
	seg.liveBytes -= packedUsage(r.Length)
	ix.addDead(seg, packedUsage(r.Length))
	ix.queueWrite(seg, seg.index.size, seg.encodeRemoval(r))
	seg.index.size += packed.EntryBytes
}

// discardRecord is killRecord for a record whose file leaves the tier.
func (ix *memIndex) discardRecord(seg *segment, r packed.Record) {
	ix.killRecord(seg, r)
	ix.addCopyBudget(seg.tier, packedUsage(r.Length))

	if h := seg.holeOf(r); h.bytes > 0 && seg.live > 0 && !seg.loading {
		set := &ix.packed.tiers[seg.tier]
		set.pending.holes = append(set.pending.holes, h)
		seg.refs++
	}
}

// addDead adds bytes, which may be negative, to what the compaction of a segment would free.
func (ix *memIndex) addDead(seg *segment, bytes int64) {
	set := &ix.packed.tiers[seg.tier]
	seg.deadBytes += bytes
	set.deadBytes += bytes
	seg.shrankAt = ix.h.Now()

	if seg.deadFraction() > set.sparsest.deadFraction() {
		set.sparsest = seg
	} else if set.sparsest == seg && (seg.live == 0 || bytes < 0) {
		set.rescan = true
	}
}

// logUpdate saves a file's flags, and optionally its origin, for the next start. It does nothing if
// the tier has no space. The master then corrects the flags after a restart, and a read the origin.
func (ix *memIndex) logUpdate(p *packedFile, withOrigin bool) {
	seg := p.seg
	e := packed.Entry{Record: p.record(), Flags: p.flags.stored()}
	items := e.Append(nil, seg.salt)
	if withOrigin {
		items, _ = seg.encodeEntry(e, origin{p.dir, p.share})
	}

	offset, bytes := seg.index.size, int64(len(items))
	if seg.growIf(func(g *segment) { g.index.size += bytes }, ix.tiers[seg.tier].Reserve) {
		ix.addDead(seg, bytes)
		ix.addCopyBudget(seg.tier, bytes)
		ix.queueWrite(seg, offset, items)
	}
}

func (ix *memIndex) queueWrite(seg *segment, offset int64, data []byte) {
	set := &ix.packed.tiers[seg.tier]
	if n := len(set.pending.writes); n > 0 {
		if last := &set.pending.writes[n-1]; last.seg == seg && last.offset+int64(len(last.data)) == offset {
			last.data = append(last.data, data...)
			return
		}
	}

	seg.refs++
	set.pending.writes = append(set.pending.writes, indexWrite{seg, offset, data})
	set.unflushed.Store(true)
}

// queueInvalidation makes a record unreadable. The caller must also kill the record.
func (ix *memIndex) queueInvalidation(seg *segment, r packed.Record) {
	set := &ix.packed.tiers[seg.tier]
	set.pending.invalid = append(set.pending.invalid, deadRecord{seg, r})
	seg.refs++
}

// sparsest returns the segment of a tier with the highest deadFraction, or nil.
func (ix *memIndex) sparsest(tierIndex int) *segment {
	set := &ix.packed.tiers[tierIndex]
	if set.rescan {
		set.sparsest, set.rescan = nil, false
		for _, seg := range ix.segmentsOf(tierIndex) {
			if seg.deadFraction() > set.sparsest.deadFraction() {
				set.sparsest = seg
			}
		}
	}
	return set.sparsest
}

func (ix *memIndex) segmentsOf(tierIndex int) (segments []*segment) {
	for slot := range ix.packed.segments.Last() {
		if seg := *ix.packed.segments.At(slot + 1); seg != nil && seg.tier == tierIndex {
			segments = append(segments, seg)
		}
	}
	return segments
}

// member returns the file in one of the slots of seg.members, if that file is in seg.
func (ix *memIndex) member(seg *segment, slot slots.Slot) (p packedFile, ok bool) {
	p, ok = ix.packedAt(slot)
	return p, ok && p.seg == seg
}

// hasMembers reports whether any file is in seg.
func (ix *memIndex) hasMembers(seg *segment) bool {
	return slices.ContainsFunc(seg.members, func(slot slots.Slot) bool {
		_, ok := ix.member(seg, slot)
		return ok
	})
}

// fileAt returns the file that uses a record, if there still is one.
func (ix *memIndex) fileAt(seg *segment, r packed.Record) (p packedFile, ok bool) {
	p, ok = ix.findPacked(r.File)
	return p, ok && p.seg == seg && p.record() == r
}
