package blockstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/packed"
)

// At a start, the store reads the indexes of the segments and none of their records. It reads the
// first indexes before it serves, and the others in the background. Until then their files miss.
// No record is ever appended to a segment of an earlier process.
const (
	// minIndexCostBytes is the minimum that one index is charged against Config.EagerIndexBytes.
	minIndexCostBytes = 64 << 10
	// maxIndexBytes is far more than compaction lets an index grow to.
	maxIndexBytes = 4 * maxSegmentBytes
)

// findSegments adds a tier's segments to the index as loading, oldest first, and reserves their
// space. It removes the segments that have lost one of their two files.
func (s *Store) findSegments(ctx context.Context, tierIndex int) error {
	t := s.tiers[tierIndex]
	dir := t.FS().PathJoin(t.Dir(), SegmentDir)
	names, err := t.FS().List(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return s.disk.fatalDiskError(tierIndex, err, "recover", dir)
	}

	slices.Sort(names)
	previous := ""
	for _, name := range names {
		var sequence uint64
		var salt uint32
		if _, err := fmt.Sscanf(name, segmentNameFormat, &sequence, &salt); err != nil {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}

		if seg := s.index.newSegment(tierIndex, sequence, salt); seg.index.path != previous {
			previous = seg.index.path
			s.recoverSegment(seg)
		}
	}
	return nil
}

func (s *Store) recoverSegment(seg *segment) {
	t := s.tiers[seg.tier]
	records, recordsErr := t.FS().Stat(seg.records.path)
	index, indexErr := t.FS().Stat(seg.index.path)
	if err := errors.Join(recordsErr, indexErr); err != nil || index.Size() > maxIndexBytes {
		s.log.Warn("removing an incomplete segment; its files will be fetched again", "segment", seg.records.path,
			"error", err)
		s.disk.removeSegment(seg)
		return
	}

	seg.records.size, seg.index.size = records.Size(), index.Size()
	if allocated, _, known := disk.Allocation(records); known {
		seg.holeBytes = max(diskUsage(records.Size())-allocated, 0)
	}

	seg.loading = true
	seg.exposed = true // by the earlier process
	seg.refs = 1       // released by loadSegment
	seg.slot = s.index.packed.segments.Add(seg)
	seg.reserved = seg.usage()
	t.ForceReserve(seg.reserved)
}

// startLoading loads the first segments, and starts a goroutine for the others.
func (s *Store) startLoading() {
	var segments []*segment
	for tierIndex := range s.tiers {
		segments = append(segments, s.index.segmentsOf(tierIndex)...)
	}

	for left := s.config.EagerIndexBytes; left > 0 && len(segments) > 0; segments = segments[1:] {
		left -= max(segments[0].index.size, minIndexCostBytes)
		if !s.loadSegment(segments[0]) {
			break
		}
	}

	// Discard the changes recorded so far; the first block report covers those files anyway.
	s.index.changes.reset()
	if len(segments) == 0 {
		s.loaded.Set()
		return
	}

	s.index.packed.loading = true
	s.log.Info("loading the index of small files in the background", "segments", len(segments))
	_ = s.group.Go(s.ctx, "load-segments", func() error { s.finishLoading(segments); return nil })
}

func (s *Store) finishLoading(segments []*segment) {
	began := s.h.Now()
	for _, seg := range segments {
		for s.ctx.Err() == nil && !s.loadSegment(seg) {
			s.log.Warn("cannot load a segment: too many open files; raise the limit (ulimit -n)")
			_ = s.h.Sleep(s.ctx, 5*time.Second)
		}
		if s.ctx.Err() != nil {
			return
		}
	}

	s.index.mu.Lock()
	p := &s.index.packed
	for len(p.replays) > 0 {
		s.index.apply(p.replays[0])
		p.replays = p.replays[1:]
		s.index.mu.Unlock()
		s.disk.flushSegments()
		s.index.mu.Lock()
	}

	p.replays = nil
	p.loading = false
	if p.unreported {
		s.index.changes = changeSet{overflow: true}
	}
	if s.index.shares.generation > 0 {
		s.index.shares.startReassigning()
	}
	s.index.mu.Unlock()

	s.loaded.Set()
	s.space.wakeEvictor.TrySend(struct{}{})
	s.log.Info("loaded the index of small files", "duration", s.h.Now().Sub(began))
}

// packedChange is a change to the files that packedVersions returns.
type packedChange struct {
	inode   dfs.InodeID
	version uint64
	change  func(*packedFile)
}

// maxReplays limits the changes that are repeated after loading. Further ones wait for it.
const maxReplays = 1 << 20

// apply makes a change. The caller must hold mu.
func (ix *memIndex) apply(c packedChange) {
	for _, p := range ix.packedVersions(c.inode, c.version) {
		c.change(&p)
	}
}

// changePacked calls change under mu for a packed version of an inode, or for all if version is 0.
// If segments are still loading, it repeats the change after the last one. Until then, newly loaded
// files are served unchanged, and Close discards the repetition.
func (s *Store) changePacked(inode dfs.InodeID, version uint64, change func(*packedFile)) {
	c := packedChange{inode, version, change}
	p := &s.index.packed

	s.index.mu.Lock()
	if len(p.replays) >= maxReplays {
		s.index.mu.Unlock()
		_ = s.AwaitLoaded() // If a disk hangs, the change misses the files that are not loaded.
		s.index.mu.Lock()
	}

	s.index.apply(c)
	if p.loading && len(p.replays) < maxReplays {
		p.replays = append(p.replays, c)
	}
	s.index.mu.Unlock()
	s.disk.flushSegments()
}

// AwaitLoaded waits until all segments are loaded. It fails if the store closes or a disk hangs.
func (s *Store) AwaitLoaded() error {
	for !s.loaded.IsSet() {
		if err := cmp.Or(s.ctx.Err(), s.Stalled()); err != nil {
			return dfs.Wrap(err, "load segments", "")
		}

		ctx, cancel := s.h.WithTimeout(s.ctx, time.Second)
		_ = s.loaded.Wait(ctx)
		cancel()
	}
	return nil
}

// loadSegment adds the live files of a segment to the index. A segment without any is removed. It
// returns false, and does nothing, while the process is out of descriptors.
func (s *Store) loadSegment(seg *segment) bool {
	ix := s.index
	index, err := s.readIndex(seg)
	if dfs.IsKind(err, dfs.ResourceExhausted) {
		return false
	}
	if index.Damaged {
		s.log.Warn("the index of a segment is damaged; the files that it lacks will be fetched again",
			"index", seg.index.path, "error", err)
	}
	defer s.disk.releaseSegment(seg)

	unlisted := seg.records.size
	punchable := int64(0)
	for batch := range slices.Chunk(index.Entries, shareBatch.On(s.h)) {
		ix.mu.Lock()
		for _, e := range batch {
			unlisted -= ix.loadEntry(seg, e, index.Origins[e.Origin])
			if e.Flags&packed.Removed != 0 {
				punchable += seg.holeOf(e.Record).bytes
			}
		}
		ix.mu.Unlock()
	}

	ix.mu.Lock()
	defer ix.mu.Unlock()

	seg.loading = false
	seg.members = slices.Clone(seg.members) // drops the unused capacity

	// A file system that compresses, or a crash, also leaves space unallocated.
	seg.holeBytes = min(seg.holeBytes, punchable, seg.deadBytes)
	ix.addDead(seg, max(unlisted, 0)+int64(index.Updates)*packed.EntryBytes-seg.holeBytes)
	ix.addCopyBudget(seg.tier, seg.deadBytes)

	grown := max(seg.usage()-seg.reserved, 0)
	seg.reserved += grown
	s.tiers[seg.tier].ForceReserve(grown)
	return true
}

// readIndex returns the intact part of a segment's index, even with an error.
func (s *Store) readIndex(seg *segment) (packed.Index, error) {
	b := make([]byte, seg.index.size)
	read := func(file diskFile) error {
		if _, err := file.ReadAt(b, 0); !errors.Is(err, io.EOF) {
			return err
		}
		return nil
	}

	var err error
	for range readAttempts {
		err = s.disk.withFile(seg, &seg.index, "read segment index", read)
		if err == nil {
			break
		}
	}
	return packed.DecodeIndex(b, seg.salt), err
}

// loadEntry adds a file unless it was removed or is already cached, as after a crash during a move.
// It returns the bytes of the segment that the entry accounts for. The caller must hold mu.
func (ix *memIndex) loadEntry(seg *segment, e packed.Entry, o packed.Origin) (listed int64) {
	listed = packed.RecordBytes(e.Length)

	switch {
	case e.Offset+listed > seg.records.size || ix.tiers[seg.tier].Failed() != nil:
		return 0
	case e.Flags&packed.Removed != 0:
		ix.addDead(seg, packedUsage(e.Length))
	case !ix.isAbsent(e.File):
		seg.addLive(e.Record)
		ix.queueInvalidation(seg, e.Record)
		ix.killRecord(seg, e.Record)
	default:
		seg.addLive(e.Record)
		ix.addPacked(seg, e.Record, origin{storeDir{o.Mount, o.Dir}, ix.shareByID(o.Share)}, loadedFlags(e.Flags))
		ix.counters.RecoveredBlocks.Add(1)
	}
	return listed
}
