package format0

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/packed"
)

// A segment has small files, all of which are persisted; see package packed. In format 0, a
// record's identity has 16 bytes instead of 20, also in the index.
const (
	segmentDir        = "segments"
	segmentNameFormat = "%012x-%08x"
	recordsSuffix     = ".pack"
	indexSuffix       = ".index"

	oldIdentityBytes = 16
	newIdentityBytes = 20
	oldEntryBytes    = 30
	maxIndexBytes    = 1 << 30
)

func parseIndexName(name string) (sequence uint64, salt uint32, ok bool) {
	_, err := fmt.Sscanf(name, segmentNameFormat, &sequence, &salt)
	return sequence, salt, err == nil && strings.HasSuffix(name, indexSuffix)
}

// hasOldSegment examines the oldest segment.
func hasOldSegment(fs vfs.FS, dir string) bool {
	names, _ := listIfExists(fs, dir)
	for _, name := range names {
		if _, salt, ok := parseIndexName(name); ok {
			return len(readIndex(fs, fs.PathJoin(dir, strings.TrimSuffix(name, indexSuffix)), salt).entries) > 0
		}
	}
	return false
}

// convertSegments replaces each segment of format 0 with one that has another salt.
func convertSegments(fs vfs.FS, dir string) error {
	names, err := listIfExists(fs, dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		sequence, salt, ok := parseIndexName(name)
		if !ok {
			continue
		}

		from := fs.PathJoin(dir, strings.TrimSuffix(name, indexSuffix))
		to := fs.PathJoin(dir, fmt.Sprintf(segmentNameFormat, sequence, salt+1))
		index := readIndex(fs, from, salt)
		if len(index.entries) == 0 { // It has format 1, or the block store reports its damage.
			continue
		}

		obsolete := []string{from + indexSuffix, from + recordsSuffix}
		if index.copy(fs, from, to, salt+1) != nil { // As on a full disk. The files are only cached.
			obsolete = append(obsolete, to+indexSuffix, to+recordsSuffix)
		}

		if err := replace(fs, dir, obsolete); err != nil {
			return err
		}
	}
	return nil
}

// replace makes the new files in dir durable, and then the removal of the obsolete ones.
func replace(fs vfs.FS, dir string, obsolete []string) error {
	if err := disk.SyncDir(fs, dir); err != nil {
		return err
	}

	for _, path := range obsolete {
		if err := unlessMissing(fs.Remove(path)); err != nil {
			return err
		}
	}
	return disk.SyncDir(fs, dir)
}

// segmentIndex has the last entry of each record, by the record's offset.
type segmentIndex struct {
	entries map[int64]packed.Entry
	origins map[packed.OriginRef]packed.Origin
}

func readIndex(fs vfs.FS, segment string, salt uint32) segmentIndex {
	info, err := fs.Stat(segment + indexSuffix)
	if err != nil || info.Size() > maxIndexBytes {
		return segmentIndex{}
	}

	b, _ := readStart(fs, segment+indexSuffix, int(info.Size()))
	return decodeIndex(b, salt)
}

// decodeIndex returns the intact entries of format 0. Origins are the same in both formats.
func decodeIndex(b []byte, salt uint32) segmentIndex {
	le := binary.LittleEndian
	index := segmentIndex{entries: map[int64]packed.Entry{}, origins: packed.DecodeIndex(b, salt).Origins}

	for len(b) >= oldEntryBytes {
		if b[0] != 'E' || le.Uint32(b[26:]) != crc32.Update(salt, castagnoli, b[:26]) {
			b = b[1:]
			continue
		}

		e := packed.Entry{Flags: packed.Flags(b[1]), Origin: packed.OriginRef(le.Uint32(b[22:]))}
		e.Offset = int64(le.Uint32(b[2:]))
		e.File = dfs.FileVersion{Inode: dfs.InodeID(le.Uint64(b[6:])), Version: uint64(le.Uint32(b[14:]))}
		e.Length = int64(le.Uint32(b[18:]))
		if e.Origin == 0 {
			e.Origin = index.entries[e.Offset].Origin
		}

		index.entries[e.Offset] = e
		b = b[oldEntryBytes:]
	}
	return index
}

// copy writes the live records of the segment from to the segment to, and syncs that. The records
// keep their checksums, so damage is still found when they are read.
func (x segmentIndex) copy(fs vfs.FS, from, to string, salt uint32) (err error) {
	old, err := fs.Open(from + recordsSuffix)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, old.Close()) }()

	var index []byte
	err = writeFile(fs, to+recordsSuffix, func(w *bufio.Writer) error {
		written := int64(0)
		origins := map[packed.OriginRef]packed.OriginRef{}
		for _, offset := range slices.Sorted(maps.Keys(x.entries)) {
			e := x.entries[offset]
			record, err := convertPacked(old, e)
			if err != nil {
				return err
			} else if record == nil {
				continue
			}

			if origins[e.Origin] == 0 {
				origins[e.Origin] = packed.OriginAt(int64(len(index)))
				index = x.origins[e.Origin].Append(index, salt)
			}

			e.Offset, e.Origin = written, origins[e.Origin]
			index = e.Append(index, salt)
			written += int64(len(record))
			_, _ = w.Write(record) // Flush returns the error.
		}
		return nil
	})
	if err != nil {
		return err
	}

	return writeFile(fs, to+indexSuffix, func(w *bufio.Writer) error {
		_, err := w.Write(index)
		return err
	})
}

// convertPacked returns the record of e in format 1, or nil if it was removed or invalidated.
func convertPacked(segment vfs.File, e packed.Entry) ([]byte, error) {
	if e.Flags&packed.Removed != 0 || e.Length > packed.MaxFileBytes {
		return nil, nil
	}

	size := int(packed.RecordBytes(e.Length)) - (newIdentityBytes - oldIdentityBytes)
	record, err := readAt(segment, e.Offset, size)
	if err != nil || len(record) < size || binary.LittleEndian.Uint64(record) != uint64(e.File.Inode) {
		return nil, err
	}
	return slices.Concat(record[:12], make([]byte, 4), record[12:]), nil
}

// writeFile creates, fills and syncs a file.
func writeFile(fs vfs.FS, path string, fill func(*bufio.Writer) error) error {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	w := bufio.NewWriterSize(f, 1<<20)
	return errors.Join(fill(w), w.Flush(), f.Sync(), f.Close())
}
