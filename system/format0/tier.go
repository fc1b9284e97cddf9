package format0

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/host/disk"
)

// A tier has a data file and a meta file for each file version. Format 1 has longer names for both,
// and another encoding of the meta file's two header slots and of its records' checksums.
const (
	tierSubdirs = 16
	metaSuffix  = ".meta"
	dataSuffix  = ".data"

	magicPrefix = "Forebay"
	oldMagic    = magicPrefix + "2"
	newMagic    = magicPrefix + "3"

	slotBytes       = 512
	oldHeaderBytes  = 66 // without the path
	newHeaderBytes  = 67
	pageRecordBytes = 72
	recordsPerRead  = 4096
)

var (
	castagnoli  = crc32.MakeTable(crc32.Castagnoli)
	oldMetaName = regexp.MustCompile(`^[0-9a-f]{16}-[0-9a-f]{8}\.meta$`)
)

// fenceName is a file that makes a worker of format 0 refuse the tier, because it looks like an
// unknown subdirectory. That worker would otherwise remove the converted files as damaged.
const fenceName = "00ff"

func subdirPath(fs vfs.FS, dir string, i int) string { return fs.PathJoin(dir, fmt.Sprintf("%02x", i)) }

// TierHasFormat0 reports whether ConvertTier would find files to convert. It changes nothing.
func TierHasFormat0(fs vfs.FS, dir string) bool {
	if format.IsMarked(fs, dir) {
		return false
	}

	for i := range tierSubdirs {
		if names, _ := fs.List(subdirPath(fs, dir, i)); slices.ContainsFunc(names, oldMetaName.MatchString) {
			return true
		}
	}
	return hasOldSegment(fs, fs.PathJoin(dir, segmentDir))
}

// ConvertTier converts the files of format 0 in a tier's directory, which the caller has locked,
// and marks it. It returns UnsupportedFeature, and changes nothing, if any has an unknown format.
func ConvertTier(fs vfs.FS, dir string) error {
	if err := format.Check(fs, dir); err != nil || format.IsMarked(fs, dir) {
		return err
	}

	if err := eachSubdir(fs, dir, checkMagics); err != nil {
		return err
	}

	if TierHasFormat0(fs, dir) {
		err := writeFile(fs, fs.PathJoin(dir, fenceName), func(*bufio.Writer) error { return nil })
		if err := errors.Join(err, disk.SyncDir(fs, dir)); err != nil {
			return err
		}
	}

	if err := eachSubdir(fs, dir, convertPairs); err != nil {
		return err
	}
	if err := convertSegments(fs, fs.PathJoin(dir, segmentDir)); err != nil {
		return err
	}

	format.Mark(fs, dir)
	return nil
}

func eachSubdir(fs vfs.FS, dir string, visit func(fs vfs.FS, subdir string, names []string) error) error {
	for i := range tierSubdirs {
		subdir := subdirPath(fs, dir, i)
		names, err := listIfExists(fs, subdir)
		if err == nil {
			err = visit(fs, subdir, names)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func listIfExists(fs vfs.FS, dir string) ([]string, error) {
	names, err := fs.List(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}

	slices.Sort(names)
	return names, err
}

// readAt returns up to size bytes.
func readAt(f vfs.File, offset int64, size int) ([]byte, error) {
	b := make([]byte, size)
	n, err := f.ReadAt(b, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return b[:n], err
}

func readStart(fs vfs.FS, path string, size int) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}

	b, err := readAt(f, 0, size)
	return b, errors.Join(err, f.Close())
}

// checkMagics refuses meta files of other formats, which the block store would remove as damaged.
func checkMagics(fs vfs.FS, dir string, names []string) error {
	for _, name := range names {
		if !strings.HasSuffix(name, metaSuffix) {
			continue
		}

		path := fs.PathJoin(dir, name)
		slots, _ := readStart(fs, path, 2*slotBytes) // The block store keeps a file that it cannot read.
		for slot := range slices.Chunk(slots, slotBytes) {
			magic := string(slot[:min(len(slot), len(oldMagic))])
			if strings.HasPrefix(magic, magicPrefix) && magic != oldMagic && magic != newMagic {
				return format.Unknown(path, fmt.Sprintf("%q", magic))
			}
		}
	}
	return nil
}

// convertPairs converts one subdirectory, in three durable steps. A meta file of format 0 is
// removed last, so that it shows what an interrupted conversion has left to do.
func convertPairs(fs vfs.FS, dir string, names []string) error {
	names = slices.DeleteFunc(names, func(name string) bool { return !oldMetaName.MatchString(name) })
	if len(names) == 0 {
		return nil
	}

	steps := []func(from, to string) error{
		func(from, to string) error { return convertMeta(fs, from+metaSuffix, to+metaSuffix) },
		func(from, to string) error { return unlessMissing(fs.Rename(from+dataSuffix, to+dataSuffix)) },
		func(from, _ string) error { return fs.Remove(from + metaSuffix) },
	}

	for _, step := range steps {
		for _, name := range names {
			base := strings.TrimSuffix(name, metaSuffix)
			widened := strings.Replace(base, "-", "-00000000", 1)
			if err := step(fs.PathJoin(dir, base), fs.PathJoin(dir, widened)); err != nil {
				return err
			}
		}
		if err := disk.SyncDir(fs, dir); err != nil {
			return err
		}
	}
	return nil
}

func unlessMissing(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// header is a valid header of format 0.
type header struct {
	b                 []byte // without its checksum
	sequence          uint64
	blockSize, length int64
}

func decodeHeader(slot []byte) (h header, ok bool) {
	le := binary.LittleEndian
	if len(slot) < oldHeaderBytes || string(slot[:len(oldMagic)]) != oldMagic {
		return h, false
	}

	end := oldHeaderBytes + int(le.Uint16(slot[64:]))
	if end+4 > len(slot) || le.Uint32(slot[end:]) != crc32.Checksum(slot[:end], castagnoli) {
		return h, false
	}

	h = header{
		b: slot[:end], sequence: le.Uint64(slot[8:]),
		blockSize: int64(le.Uint64(slot[32:])), length: int64(le.Uint64(slot[40:])),
	}
	return h, h.blockSize > 0 && h.blockSize <= 1<<40 && h.length >= 0
}

// converted returns the header in format 1. The path of the file's directory has one byte less
// there, so the longest ones are replaced by their parents.
func (h header) converted() []byte {
	dir := string(h.b[oldHeaderBytes:])
	if newHeaderBytes+len(dir)+4 > slotBytes {
		dir = dir[:max(strings.LastIndexByte(dir, '/'), 0)]
	}

	flags := h.b[28:29]
	b := slices.Concat([]byte(newMagic), h.b[8:28], make([]byte, 4), h.b[32:64], flags)
	b = append(binary.LittleEndian.AppendUint16(b, uint16(len(dir))), dir...)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// convertRecord gives the record of a page its checksum in format 1, or erases it if it is invalid.
// It reports whether it is valid.
func (h header) convertRecord(page int64, record []byte) bool {
	le := binary.LittleEndian
	perBlock := (h.blockSize + dfs.PageSizeBytes - 1) / dfs.PageSizeBytes
	blockStart := page / perBlock * h.blockSize
	start := blockStart + page%perBlock*dfs.PageSizeBytes
	end := max(start, min(start+dfs.PageSizeBytes, blockStart+h.blockSize, h.length))

	file := h.b[16:28]
	rest := append(le.AppendUint64(le.AppendUint64(nil, uint64(start)), uint64(end-start)), record[:64]...)
	if le.Uint32(record[68:]) != crc32.Checksum(slices.Concat(file, rest), castagnoli) {
		clear(record)
		return false
	}

	le.PutUint32(record[68:], crc32.Checksum(slices.Concat(file, make([]byte, 4), rest), castagnoli))
	return true
}

// convertMeta writes and syncs the meta file to. If from has no valid header, neither has to, and
// the block store removes it.
func convertMeta(fs vfs.FS, from, to string) (err error) {
	old, err := fs.Open(from)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, old.Close()) }()

	slots, err := readAt(old, 0, 2*slotBytes)
	if err != nil {
		return err
	}

	// The content depends only on from, so the remains of an earlier attempt do no harm.
	converted, err := fs.OpenReadWrite(to, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, converted.Sync(), converted.Close()) }()

	var newest header
	for offset := 0; offset < len(slots); offset += slotBytes {
		h, ok := decodeHeader(slots[offset:min(len(slots), offset+slotBytes)])
		if !ok {
			continue
		}
		if newest.b == nil || h.sequence > newest.sequence {
			newest = h
		}
		if _, err := converted.WriteAt(h.converted(), int64(offset)); err != nil {
			return err
		}
	}

	if newest.b == nil {
		return nil
	}
	return convertRecords(old, converted, newest)
}

func convertRecords(from, to vfs.File, h header) error {
	for first := int64(0); ; first += recordsPerRead {
		offset := 2*slotBytes + first*pageRecordBytes
		records, err := readAt(from, offset, recordsPerRead*pageRecordBytes)
		if err != nil || len(records) == 0 {
			return err
		}

		end := 0 // of the last valid record; the file stays sparse
		for i := range len(records) / pageRecordBytes {
			if h.convertRecord(first+int64(i), records[i*pageRecordBytes:][:pageRecordBytes]) {
				end = (i + 1) * pageRecordBytes
			}
		}

		if end == 0 {
			continue
		}
		if _, err := to.WriteAt(records[:end], offset); err != nil {
			return err
		}
	}
}
