package raftjournal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/forebay/forebay/system/dfs"
)

// raft-wal seals a segment by writing an index frame in the batch that fills it. Another goroutine
// later records the seal and the next segment in the segment list. Its recovery (v0.4.1) treats any
// index frame in the last segment as a seal, even in a torn batch, and does not record a completed
// seal. In both cases every later append fails with "segment is sealed", even after a restart.
//
// repairTail therefore runs before raft-wal opens the log, and ensures that:
//
//   - The last listed segment has no index frame.
//   - If the last acknowledged entry is known, the last segment has complete batches up to it and
//     only zeros after it. Failed writes cannot reappear, and the remains of a torn batch cannot be
//     parsed as frames after a later, shorter one.
//
// The repair can be repeated after a crash, because it zeroes only unacknowledged data and updates
// the segment list atomically.

// A segment is a header followed by frames. Each frame has an 8-byte header and a payload padded to
// 8 bytes.
const (
	segmentHeaderBytes = 32
	frameHeaderBytes   = 8
)

// noLimit keeps every complete batch. It is used at startup, when the last acknowledged entry is
// unknown.
const noLimit = math.MaxUint64

// tailEnd is the position after a complete batch. The zero value is the start of the segment.
type tailEnd struct {
	offset     int64  // just past the commit frame
	entries    uint64 // the number of entries before offset
	indexStart uint64 // the offset of the index frame's payload, or 0 if there is none
}

// repairTail repairs the last segment, keeping the entries up to keep. s.writeMu must be held,
// unless s is not yet shared.
func (s *logStore) repairTail(keep uint64) error {
	state, err := s.meta.Load(s.dir)
	if err != nil || len(state.Segments) == 0 {
		return err
	}

	// Earlier segments were recorded as sealed only after their last sync.
	tail := state.Segments[len(state.Segments)-1]
	path := s.fs.PathJoin(s.dir, segment.FileName(tail))
	if !tail.SealTime.IsZero() {
		return nil
	}

	info, err := s.fs.Stat(path)
	missing := errors.Is(err, os.ErrNotExist)
	switch {
	case err != nil && !missing:
		return err
	case (missing || info.Size() == 0) && s.meta.lastSynced() == segment.FileName(tail):
		return dfs.Errorf(dfs.Corrupted, "read log", path, "its last segment was deleted or emptied")
	case missing: // raft-wal creates it.
		return nil
	}

	file, err := s.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	end, err := repairSegment(file, tail, keep)
	if err = errors.Join(err, file.Close()); err != nil || end.indexStart == 0 {
		return err
	}
	return s.recordSeal(state, end)
}

// repairSegment zeroes the incomplete or unacknowledged data in the last segment, and returns the
// end of the remaining data.
//
// At startup keep is noLimit and all complete batches are kept, because Raft tolerates a failed
// write that reappears after a crash. In a running process, StoreLogs guarantees that failed writes
// are discarded.
func repairSegment(file vfs.File, info types.SegmentInfo, keep uint64) (tailEnd, error) {
	// limit is the number of entries to keep. It is 0 if none in this segment was acknowledged.
	limit := uint64(noLimit)
	if keep != noLimit {
		limit = max(keep+1, info.BaseIndex) - info.BaseIndex
	}

	end, stray, err := scanTail(file, limit)
	switch {
	case err != nil:
		return tailEnd{}, err
	case limit != noLimit && end.entries < limit:
		// Acknowledged entries are missing. Leave the file unchanged; reopen reports the error.
		return tailEnd{}, nil
	case limit == noLimit && !stray:
		// Sync the file, because a killed process may have left a batch only in the page cache, and
		// Raft acknowledges the entries that it finds without writing them again. Any data after
		// the last complete batch is left for raft-wal to validate.
		return end, file.SyncData()
	}
	return end, zeroFrom(file, end.offset)
}

// scanTail finds where the valid data of a segment ends: after the first complete batch that brings
// it to limit entries, or else after its last complete batch. stray reports whether an index frame
// follows that point. Like raft-wal, scanTail verifies the checksum of only the last batch, because
// earlier ones were synced and acknowledged.
//
// If a corrupt batch directly precedes a torn one, the repair leaves the corrupt batch last, and it
// then looks like a torn write too. Open detects that loss only if the state machine has applied
// the lost entries.
func scanTail(file io.ReaderAt, limit uint64) (end tailEnd, stray bool, err error) {
	var before, now tailEnd
	var sum uint32 // checksum of the batch that ends at end
	var header [frameHeaderBytes]byte
	for now.offset = segmentHeaderBytes; limit > 0 && end.entries < limit; {
		// A short read means that the file was never preallocated.
		if n, err := file.ReadAt(header[:], now.offset); n < len(header) {
			if err != nil && !errors.Is(err, io.EOF) {
				return end, false, err
			}
			break
		}

		length := binary.LittleEndian.Uint32(header[4:])
		now.offset += frameHeaderBytes
		kind := header[0]
		switch kind {
		case segment.FrameEntry:
			now.entries++
		case segment.FrameIndex:
			now.indexStart = uint64(now.offset)
		case segment.FrameCommit:
			before = end
			end = now
			sum = length
			length = 0
		}

		if kind == segment.FrameInvalid || kind > segment.FrameCommit { // zeros or a torn sector
			break
		}
		now.offset += (int64(length) + 7) / 8 * 8
	}

	if now.entries == end.entries && now.indexStart == end.indexStart && end.offset > 0 {
		whole, err := batchIntact(file, before.offset, end.offset-frameHeaderBytes, sum)
		if err != nil {
			return end, false, err
		}
		if !whole {
			end = before
		}
	}
	return end, now.indexStart != end.indexStart, nil
}

// batchIntact reports whether the bytes in [from, to) have the checksum sum.
func batchIntact(file io.ReaderAt, from, to int64, sum uint32) (bool, error) {
	digest := crc32.New(castagnoli)
	n, err := io.Copy(digest, io.NewSectionReader(file, from, to-from))
	return n == to-from && digest.Sum32() == sum, err
}

// zeroFrom zeroes file from offset onward and syncs it. It rewrites only chunks that have nonzero
// bytes, so it needs no new space.
func zeroFrom(file vfs.File, offset int64) error {
	chunk, changed := make([]byte, 64<<10), false
	for {
		n, err := file.ReadAt(chunk, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}

		if slices.ContainsFunc(chunk[:n], func(b byte) bool { return b != 0 }) {
			clear(chunk)
			changed = true
			if _, err := file.WriteAt(chunk[:n], offset); err != nil {
				return err
			}
		}

		offset += int64(n)
		if n < len(chunk) {
			break
		}
	}

	if !changed {
		return nil
	}
	return file.SyncData()
}

// recordSeal completes an interrupted rotation. It atomically marks the last segment as sealed and
// lists the next one, whose file raft-wal creates when it opens the log.
func (s *logStore) recordSeal(state types.PersistentState, end tailEnd) error {
	// Copy the list, because the meta file keeps the old one until the new one is synced.
	segments := slices.Clone(state.Segments)
	tail := &segments[len(segments)-1]
	tail.SealTime = s.host.Now()
	tail.MaxIndex = tail.BaseIndex + end.entries - 1
	tail.IndexStart = end.indexStart
	next := types.SegmentInfo{ID: state.NextSegmentID, BaseIndex: tail.MaxIndex + 1, MinIndex: tail.MaxIndex + 1,
		SizeLimit: uint32(s.segmentBytes), Codec: wal.CodecBinaryV1, CreateTime: s.host.Now()}
	return s.meta.CommitState(types.PersistentState{
		NextSegmentID: state.NextSegmentID + 1, Segments: append(segments, next),
	})
}
