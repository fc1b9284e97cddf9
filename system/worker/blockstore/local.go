package blockstore

import (
	"github.com/forebay/forebay/system/dfs"
)

// maxPartPages bounds what Local tells of at a time: 1 GiB, whose sums take 64 KiB.
const maxPartPages = 1024

// Part is a part of a file version as it lies on a disk: pages that follow each other, with the sums of their chunks.
type Part struct {
	Path           string // of the backing file, where bytes lie at their own offsets
	Offset, Length int64
	Sums           []uint32 // CRC32C of each ChunkBytes
}

// ChunkBytes is the size of what one of a Part's sums is of. The last chunk of a part may be shorter.
const ChunkBytes = chunkBytes

// Local tells where the page at offset lies, and those behind it that are held on the same tier; false when it is not held. Nothing keeps
// them there: a reader who finds other bytes than the sums say has come too late. It counts as a use of their blocks.
func (s *Store) Local(ref *Ref, offset int64) (part Part, ok bool) {
	if ref.BlockSize%dfs.PageSizeBytes != 0 || offset < 0 || offset >= ref.Length {
		return part, false // chunks of other blocks do not lie at multiples of their size
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f, found := s.files.get(ref.File)
	if !found || f.geometry.blockSize != ref.BlockSize {
		return part, false
	}
	on := -1
	var last *block
	for at := offset / dfs.PageSizeBytes * dfs.PageSizeBytes; at < ref.Length && part.Length < maxPartPages*dfs.PageSizeBytes; at += dfs.PageSizeBytes {
		index, page := ref.geometry().locate(at)
		b := f.blocks.get(index)
		if w := f.busy[index]; w != nil && !w.writing || !b.covers(ref, page) || on >= 0 && b.tier != on {
			break
		}
		if on < 0 {
			on, part.Offset, part.Path = b.tier, at, s.nameOf(b.tier, f.id)+dataSuffix
			f.backings[on].told = true
		}
		if b != last {
			s.policies[b.tier].Touch(b.id(f))
			last = b
		}
		stored := b.stored(f.geometry, page)
		part.Length += stored.end - stored.start
		part.Sums = append(part.Sums, stored.sums[:(stored.end-stored.start+chunkBytes-1)/chunkBytes]...)
		if stored.end-stored.start < dfs.PageSizeBytes {
			break
		}
	}
	s.Counters.Hits.Add((part.Length + dfs.PageSizeBytes - 1) / dfs.PageSizeBytes)
	return part, part.Length > 0
}
