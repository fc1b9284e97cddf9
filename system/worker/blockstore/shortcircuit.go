package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/packed"
)

// maxExtentPages limits an extent to 1 GiB, whose checksums take 64 KiB.
const maxExtentPages = 1024

// Extent is a run of consecutive cached pages of one block.
type Extent struct {
	Path           string // data file, in which bytes are stored at their file offsets
	Offset, Length int64
	Checksums      []uint32 // CRC32C of each chunk

	// Packed means that Path is a segment, in which the whole file is the packed.Record at
	// RecordOffset, with its checksums. A segment also holds the files of other users, so no client
	// may be given a descriptor for it.
	Packed       bool
	RecordOffset int64
}

// ChunkBytes is the number of bytes covered by each checksum of an Extent. The last chunk may be
// shorter.
const ChunkBytes = chunkBytes

// Locate returns the extent that contains the page at offset, for a short-circuit read. ok is
// false if the page is not cached. The call counts as an access, but does not protect the pages
// from eviction; the reader detects eviction as a checksum mismatch. An unread block stays unread
// until MarkRead, and for a packed file only MarkRead counts as an access.
func (s *Store) Locate(ref *Ref, offset int64) (extent Extent, ok bool) {
	if ref.BlockSize%dfs.PageSizeBytes != 0 || offset < 0 || offset >= ref.Length {
		// Short-circuit reads need checksum chunks that are aligned in the file. The chunks are not
		// aligned if the block size is not a multiple of the page size.
		return extent, false
	}

	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if p, ok := s.index.packedFor(ref); ok && s.tiers[p.seg.tier].Stalled() == nil {
		p.seg.exposed = true
		s.Counters.Hits.Add(1)
		return Extent{Path: p.seg.records.path, Length: ref.Length, Packed: true, RecordOffset: int64(p.position)}, true
	}

	f, found := s.index.files.get(ref.File)
	if !found || f.geometry.blockSize != ref.BlockSize {
		return extent, false
	}

	index, page := ref.geometry().locate(offset)
	b := f.blocks.get(index)
	if w := f.busy[index]; (w != nil && !w.writing) || !b.covers(ref, page) {
		return extent, false
	}
	if s.tiers[b.tier].Stalled() != nil { // The client would hang in its own system call.
		return extent, false
	}

	f.pairs[b.tier].exposed = true
	if !b.unread {
		s.index.touch(ref, f, b)
	}

	first := page
	for first%maxExtentPages > 0 && b.covers(ref, first-1) {
		first--
	}

	extent.Path = s.disk.pairPath(b.tier, f.id) + dataSuffix
	extent.Offset = b.pageInfo(f.geometry, first).start
	blockEnd := min(int64(index+1)*ref.BlockSize, ref.Length)
	for page := first; page < first+maxExtentPages && extent.Offset+extent.Length < blockEnd; page++ {
		if !b.covers(ref, page) {
			break
		}

		stored := b.pageInfo(f.geometry, page)
		extent.Length += stored.end - stored.start
		extent.Checksums = append(extent.Checksums,
			stored.checksums[:(stored.end-stored.start+chunkBytes-1)/chunkBytes]...)
	}

	s.Counters.Hits.Add((extent.Length + dfs.PageSizeBytes - 1) / dfs.PageSizeBytes)
	return extent, extent.Length > 0
}

// maxNeighbors limits Neighbors, which takes about 30 ns for each.
const maxNeighbors = 1 << 16

// Neighbors returns the packed.Key and the offset of the records in the segment that has a packed
// file. It also returns the segment's path, which is empty if the file is not packed.
func (s *Store) Neighbors(ref *Ref) (path string, keys []uint64, offsets []uint32) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	own, ok := s.index.packedFor(ref)
	if !ok {
		return "", nil, nil
	}

	for _, slot := range own.seg.members[:min(len(own.seg.members), maxNeighbors)] {
		if p, ok := s.index.member(own.seg, slot); ok {
			keys = append(keys, packed.Key(p.record().File, p.pinned()))
			offsets = append(offsets, uint32(p.position))
		}
	}
	return own.seg.records.path, keys, offsets
}
