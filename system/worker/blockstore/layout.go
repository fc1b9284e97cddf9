package blockstore

import (
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/forebay/forebay/system/dfs"
)

// A page is the unit of caching and accounting. A chunk is the unit of checksumming, so that a 4
// KiB read verifies 64 KiB rather than 1 MiB.
const (
	chunkBytes    = 64 << 10
	chunksPerPage = dfs.PageSizeBytes / chunkBytes

	// A meta file has two header slots followed by one record per page, at an offset computed from
	// the page number. Records are updated in place, and the file is sparse.
	slotBytes    = 512
	recordsStart = 2 * slotBytes
	recordBytes  = 4*chunksPerPage + 8
	// recordFlagsOffset is the position of a byte that can be updated alone: no checksum covers it.
	recordFlagsOffset = recordBytes - 8

	// diskBlockBytes is the assumed allocation unit of the file system.
	diskBlockBytes = 4096
	// pageMetaBytes is what each page is charged for its meta file. That is exact for a file of one
	// page, and 0.4% too much for a large one.
	pageMetaBytes = diskBlockBytes
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// geometry maps file offsets to blocks and pages. If the block size is not a multiple of the page
// size, the last page of each block is short.
type geometry struct {
	blockSize int64
	length    int64 // length of the file version
}

// Limits on the block size and file length in a Ref or a meta file header. They ensure that offsets
// fit in an int64 and block indexes in a uint32.
const (
	maxBlockBytes = 1 << 40
	maxFileBytes  = 1 << 60
)

// valid reports whether g is within the limits. It must be checked before g is used.
func (g geometry) valid() bool {
	return g.blockSize > 0 && g.blockSize <= maxBlockBytes && g.length >= 0 && g.length <= g.maxLength()
}

// maxLength returns the maximum length of a file with this block size.
func (g geometry) maxLength() int64 {
	if g.blockSize > maxFileBytes/math.MaxUint32 {
		return maxFileBytes
	}
	return g.blockSize * math.MaxUint32
}

// pagesPerBlock returns the number of pages in a full block.
func (g geometry) pagesPerBlock() int {
	return int((g.blockSize + dfs.PageSizeBytes - 1) / dfs.PageSizeBytes)
}

// locate returns the page that contains offset, which must not be negative but may be beyond the
// end of the file.
func (g geometry) locate(offset int64) (block uint32, page int) {
	return uint32(offset / g.blockSize), int(offset % g.blockSize / dfs.PageSizeBytes)
}

// span returns the range [start, end) of a page in the file. The range is empty for a page beyond
// the end.
func (g geometry) span(block uint32, page int) (start, end int64) {
	blockStart := int64(block) * g.blockSize
	start = blockStart + int64(page)*dfs.PageSizeBytes
	return start, max(start, min(start+dfs.PageSizeBytes, blockStart+g.blockSize, g.length))
}

// blockSpan returns the range [start, end) of a block in the file.
func (g geometry) blockSpan(block uint32) (start, end int64) {
	start = int64(block) * g.blockSize
	return start, max(start, min(start+g.blockSize, g.length))
}

// pagesIn returns the number of pages in the given block.
func (g geometry) pagesIn(block uint32) int {
	start, end := g.blockSpan(block)
	return int((end - start + dfs.PageSizeBytes - 1) / dfs.PageSizeBytes)
}

// recordOffset returns the offset of a page's record in the meta file. It does not depend on the
// file's length, so records do not move when the file grows.
func (g geometry) recordOffset(block uint32, page int) int64 {
	return recordsStart + (int64(block)*int64(g.pagesPerBlock())+int64(page))*recordBytes
}

// diskUsage returns the disk space that n bytes occupy.
func diskUsage(n int64) int64 { return (n + diskBlockBytes - 1) / diskBlockBytes * diskBlockBytes }

// pageUsage returns the space that a page of n bytes takes in its backing files. Space is accounted
// by pages, so that freeing them one by one releases exactly what was reserved.
func pageUsage(n int64) int64 { return diskUsage(n) + pageMetaBytes }

// pageChecksums holds the CRC32C of each chunk of a page. Entries beyond the page's end are 0.
type pageChecksums [chunksPerPage]uint32

// checksumPage returns the chunk checksums of data, which must not exceed one page.
func checksumPage(data []byte) (s pageChecksums) {
	for i := 0; len(data) > 0; i++ {
		n := min(len(data), chunkBytes)
		s[i] = crc32.Checksum(data[:n], castagnoli)
		data = data[n:]
	}
	return s
}

// encodeRecord returns a page's record. Its last word is a checksum that also covers the file
// version, offset and length, so that a torn, misplaced or stale record is detected.
func encodeRecord(id dfs.FileVersion, start, length int64, s *pageChecksums) [recordBytes]byte {
	var r [recordBytes]byte
	for i, c := range s {
		binary.LittleEndian.PutUint32(r[4*i:], c)
	}
	binary.LittleEndian.PutUint32(r[recordBytes-4:], recordChecksum(id, start, length, r[:recordBytes-8]))
	return r
}

func recordFlags(extra bool) byte {
	if extra {
		return 1
	}
	return 0
}

// recordChecksum returns the checksum in the last word of a record.
func recordChecksum(id dfs.FileVersion, start, length int64, checksums []byte) uint32 {
	var where [32]byte
	binary.LittleEndian.PutUint64(where[0:], uint64(id.Inode))
	binary.LittleEndian.PutUint64(where[8:], id.Version)
	binary.LittleEndian.PutUint64(where[16:], uint64(start))
	binary.LittleEndian.PutUint64(where[24:], uint64(length))
	return crc32.Update(crc32.Checksum(where[:], castagnoli), castagnoli, checksums)
}

// parseRecord decodes a record. ok is false if the record is erased or invalid, which means that
// the page is absent.
func parseRecord(id dfs.FileVersion, start, length int64, r []byte) (s pageChecksums, ok bool) {
	if binary.LittleEndian.Uint32(r[recordBytes-4:]) != recordChecksum(id, start, length, r[:recordBytes-8]) {
		return s, false
	}
	for i := range s {
		s[i] = binary.LittleEndian.Uint32(r[4*i:])
	}
	return s, true
}

// header describes the file version in a meta file. It is written to the two slots alternately, so
// that a torn write leaves the previous header intact. The encoding is little endian:
//
//	offset  content
//	0       magic "Forebay3"
//	8       sequence number
//	16      inode
//	24      version
//	32      block size
//	40      file length
//	48      cache share
//	56      under-store mount
//	64      flags: 1 persisted, 2 pinned
//	65      length of the directory's path in the under store
//	67      that path, and then the CRC32C of all preceding bytes
//
// The record of page n, counting block by block, is at recordsStart + n*recordBytes:
//
//	0       CRC32C of each chunk, or 0 beyond the end of the page
//	64      flags: 1 extra copy
//	68      recordChecksum
type header struct {
	sequence  uint64
	id        dfs.FileVersion
	geometry  geometry
	persisted bool
	pinned    bool
	share     uint64
	dir       storeDir
}

const (
	headerMagic        = 0x3379_6162_6572_6f46 // "Forebay3"
	headerDataBytes    = 67                    // without the path
	maxHeaderPathBytes = slotBytes - headerDataBytes - 4
)

// encode returns the encoded header, which fits in a slot. It replaces a directory whose path is
// too long with an ancestor.
func (h header) encode() []byte {
	dir := h.dir.shortened(maxHeaderPathBytes)
	b := make([]byte, headerDataBytes, headerDataBytes+len(dir.path)+4)
	binary.LittleEndian.PutUint64(b[0:], headerMagic)
	binary.LittleEndian.PutUint64(b[8:], h.sequence)
	binary.LittleEndian.PutUint64(b[16:], uint64(h.id.Inode))
	binary.LittleEndian.PutUint64(b[24:], h.id.Version)
	if h.persisted {
		b[64] |= 1
	}
	if h.pinned {
		b[64] |= 2
	}

	binary.LittleEndian.PutUint64(b[32:], uint64(h.geometry.blockSize))
	binary.LittleEndian.PutUint64(b[40:], uint64(h.geometry.length))
	binary.LittleEndian.PutUint64(b[48:], h.share)
	binary.LittleEndian.PutUint64(b[56:], uint64(dir.mount))
	binary.LittleEndian.PutUint16(b[65:], uint16(len(dir.path)))
	b = append(b, dir.path...)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// decodeHeader decodes one of the two header slots of a meta file. ok is false if the slot is empty
// or torn, or has an invalid block size or length.
func decodeHeader(b []byte) (h header, ok bool) {
	if len(b) < headerDataBytes+4 || binary.LittleEndian.Uint64(b) != headerMagic {
		return h, false
	}

	end := headerDataBytes + int(binary.LittleEndian.Uint16(b[65:]))
	if end+4 > min(len(b), slotBytes) || binary.LittleEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return h, false
	}

	h.sequence = binary.LittleEndian.Uint64(b[8:])
	h.id = dfs.FileVersion{
		Inode: dfs.InodeID(binary.LittleEndian.Uint64(b[16:])), Version: binary.LittleEndian.Uint64(b[24:]),
	}
	h.persisted, h.pinned = b[64]&1 != 0, b[64]&2 != 0
	h.geometry.blockSize = int64(binary.LittleEndian.Uint64(b[32:]))
	h.geometry.length = int64(binary.LittleEndian.Uint64(b[40:]))
	h.share = binary.LittleEndian.Uint64(b[48:])
	h.dir = storeDir{dfs.MountID(binary.LittleEndian.Uint64(b[56:])), string(b[headerDataBytes:end])}
	return h, h.geometry.valid()
}

// newestHeader decodes both header slots in b, the start of a meta file, and returns the valid
// header with the higher sequence number.
func newestHeader(b []byte) (h header, ok bool) {
	for slot := range 2 {
		if len(b) < slot*slotBytes+headerDataBytes+4 {
			break
		}
		if other, whole := decodeHeader(b[slot*slotBytes:]); whole && (!ok || other.sequence > h.sequence) {
			h, ok = other, true
		}
	}
	return h, ok
}
