// Package packed defines the formats of segments, in which workers store small files. A segment is
// two append-only files: one of records, each a whole file version with its checksums, and an index
// of those records. The block store writes both, and short-circuit readers read records.
//
// A record identifies and verifies itself. A wrong, torn or outdated index can therefore cause a
// miss, but never a wrong byte. All integers are little endian.
package packed

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math/bits"
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

// A record is encoded as:
//
//	offset  content
//	0       inode
//	8       version
//	16      length of the file
//	20      CRC32C of each chunk, and then the data
const (
	identityBytes = 20
	chunkBytes    = 64 << 10

	// MaxFileBytes is the length of the longest file that a record can hold.
	MaxFileBytes = dfs.PageSizeBytes - 1
)

// ErrMismatch means that a segment does not hold the expected record. The record is damaged, or the
// worker has invalidated it or freed its space.
var ErrMismatch = errors.New("the record does not match its checksums")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Record locates a file version in a segment.
type Record struct {
	File   dfs.FileVersion
	Offset int64 // of the record in the segment
	Length int64 // of the file, from 1 to MaxFileBytes
}

// Key returns a hash by which a client remembers the location of a record. A file that has been
// pinned since then has another key: if it was evicted, its next read must cache it again.
func Key(file dfs.FileVersion, pinned bool) uint64 {
	const odd = 0x9e3779b97f4a7c15
	key := bits.RotateLeft64(uint64(file.Inode)*odd, 32) ^ file.Version*odd
	if pinned {
		return ^key
	}
	return key
}

// RecordBytes returns the size of the record of a file with the given length.
func RecordBytes(length int64) int64 { return headerBytes(length) + length }

func headerBytes(length int64) int64 { return identityBytes + 4*((length+chunkBytes-1)/chunkBytes) }

// buffers holds buffers for one record. They grow on demand, because most records are small.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

func (r Record) buffer() *[]byte {
	b := buffers.Get().(*[]byte)
	if need := RecordBytes(r.Length); int64(len(*b)) < need {
		*b = make([]byte, need+need/4)
	}
	return b
}

func (r Record) appendIdentity(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(r.File.Inode))
	b = binary.LittleEndian.AppendUint64(b, r.File.Version)
	return binary.LittleEndian.AppendUint32(b, uint32(r.Length))
}

func decodeIdentity(b []byte, offset int64) Record {
	file := dfs.FileVersion{
		Inode: dfs.InodeID(binary.LittleEndian.Uint64(b)), Version: binary.LittleEndian.Uint64(b[8:]),
	}
	return Record{File: file, Offset: offset, Length: int64(binary.LittleEndian.Uint32(b[16:]))}
}

func (r Record) valid() bool {
	return r.File.Inode != 0 && r.Offset >= 0 && r.Length > 0 && r.Length <= MaxFileBytes
}

// Write stores the record with one call of WriteAt. data must have r.Length bytes.
func (r Record) Write(segment io.WriterAt, data []byte) error {
	buffer := r.buffer()
	defer buffers.Put(buffer)

	b := r.appendIdentity((*buffer)[:0])
	for at := 0; at < len(data); at += chunkBytes {
		b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(data[at:min(at+chunkBytes, len(data))], castagnoli))
	}

	_, err := segment.WriteAt(append(b, data...), r.Offset)
	return err
}

// Invalidate makes later reads of the record fail.
func (r Record) Invalidate(segment io.WriterAt) error {
	_, err := segment.WriteAt(make([]byte, identityBytes), r.Offset)
	return err
}

// Read fills p with the file's bytes at offset, and returns their CRC32C. It reads and verifies
// only the chunks that the range touches. The error is that of segment, or ErrMismatch, which
// includes a range outside the file.
func (r Record) Read(segment io.ReaderAt, p []byte, offset int64) (crc uint32, err error) {
	if !r.valid() || offset < 0 || int64(len(p)) > r.Length-offset {
		return 0, ErrMismatch
	}

	buffer := r.buffer()
	defer buffers.Put(buffer)

	start := headerBytes(r.Length)
	header, data := (*buffer)[:start], (*buffer)[start:]
	from := offset / chunkBytes * chunkBytes
	to := min((offset+int64(len(p))+chunkBytes-1)/chunkBytes*chunkBytes, r.Length)

	if from == 0 {
		err = readFull(segment, (*buffer)[:start+to], r.Offset)
	} else {
		err = errors.Join(readFull(segment, header, r.Offset), readFull(segment, data[from:to], r.Offset+start+from))
	}

	if err != nil {
		return 0, err
	}
	if decodeIdentity(header, r.Offset) != r {
		return 0, ErrMismatch
	}

	for at := from; at < to; at += chunkBytes {
		want := binary.LittleEndian.Uint32(header[identityBytes+at/chunkBytes*4:])
		if crc32.Checksum(data[at:min(at+chunkBytes, to)], castagnoli) != want {
			return 0, ErrMismatch
		}
	}

	copy(p, data[offset:])
	return crc32.Checksum(p, castagnoli), nil
}

func readFull(segment io.ReaderAt, p []byte, offset int64) error {
	switch n, err := segment.ReadAt(p, offset); {
	case n == len(p):
		return nil
	case err == nil, errors.Is(err, io.EOF):
		return ErrMismatch
	default:
		return err
	}
}
