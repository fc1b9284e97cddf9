package blockstore

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

var (
	probeBadPage  = host.NewProbe("a page fails its checksum")
	probeLostPage = host.NewProbe("a page fails its checksum that only this worker has")
)

// Read fills p with the bytes at offset and returns their CRC32C. The range must lie within one
// page, and only the chunks that it touches are verified. Read waits for a block that is being
// moved or dropped, but never for a client's write.
//
// hit is false if the page is not cached, or if it was bad and has been dropped. For unpersisted
// data, a bad page returns Corrupted and an I/O error returns Unavailable. A failed tier also
// returns Unavailable.
func (s *Store) Read(ctx context.Context, ref *Ref, offset int64, p []byte) (crc uint32, hit bool, err error) {
	if start, end := ref.PageSpan(offset); offset < start || offset > end || int64(len(p)) > end-offset {
		return 0, false, dfs.Errorf(dfs.InvalidArgument, "read page", ref.describe(), "range %d+%d is not within one page of the file", offset, len(p))
	}
	x, page, stored, err := s.acquirePage(ctx, ref, offset)
	if err != nil || x.block == nil {
		return 0, false, err
	}
	defer s.releaseBlock(x.file, x.block)
	crc, err = s.readVerified(ctx, x, stored, offset, p)
	if err == nil {
		s.Counters.Hits.Add(1)
		return crc, true, nil
	}
	if s.shouldDrop(x, err) {
		return 0, false, s.dropPage(ctx, x, page, ref)
	}
	return 0, false, err
}

// shouldDrop reports whether a page should be dropped after a read error. That is the case after a
// checksum mismatch, and after an I/O error if the page is persisted. Unpersisted pages survive I/O
// errors, which may be transient.
func (s *Store) shouldDrop(x blockHandle, err error) bool {
	if errors.Is(err, errBadPage) {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return dfs.IsKind(err, dfs.Unavailable) && x.file.persisted && s.tiers[x.block.tier].Failed() == nil
}

// errBadPage indicates that a page's data does not match its checksums.
var errBadPage = errors.New("checksum mismatch")

// pageInfo is a copy of a page's range and checksums, for use without mu. It stays valid while the
// block is referenced or busy.
type pageInfo struct {
	start, end int64
	checksums  []uint32
}

// pageInfo returns the range and checksums of a cached page. The caller must hold mu.
func (b *block) pageInfo(g geometry, page int) (p pageInfo) {
	p.start, p.end = b.span(g, page)
	first := page * chunksPerPage
	p.checksums = slices.Clone(b.checksums[first:min(first+chunksPerPage, len(b.checksums))])
	return p
}

// acquirePage looks up the page at offset and references its block, which the caller must release
// with releaseBlock. The block is nil on a miss. A hit counts as an access for eviction.
// acquirePage also applies the pinned and persisted flags of ref, which may be newer than the
// store's.
func (s *Store) acquirePage(ctx context.Context, ref *Ref, offset int64) (x blockHandle, page int, stored pageInfo, err error) {
	index, page := ref.geometry().locate(offset)
	for {
		s.mu.Lock()
		f := s.acquireFile(ref, false)
		if f == nil {
			s.mu.Unlock()
			s.Counters.Misses.Add(1)
			return blockHandle{}, page, stored, nil
		}
		if w := f.busy[index]; w != nil && !w.writing {
			s.releaseFile(f)
			s.mu.Unlock()
			if err := w.done.Wait(ctx); err != nil {
				return blockHandle{}, page, stored, dfs.Wrap(err, "read page", ref.describe())
			}
			continue
		}
		b := f.blocks.get(index)
		if !b.covers(ref, page) {
			s.releaseFile(f)
			s.mu.Unlock()
			s.Counters.Misses.Add(1)
			return blockHandle{}, page, stored, nil
		}
		b.refs++
		stored = b.pageInfo(f.geometry, page)
		s.policies[b.tier].Touch(b.id(f))
		s.releaseFile(f) // The block keeps the file in the index.
		s.mu.Unlock()
		return blockHandle{f, b}, page, stored, nil
	}
}

// releaseBlock releases a reference to a block. If the block was dropped and this was the last
// reference, releaseBlock reclaims it, which does I/O.
func (s *Store) releaseBlock(f *file, b *block) {
	s.mu.Lock()
	b.refs--
	last := b.dead && b.refs == 0
	s.mu.Unlock()
	if last {
		s.reclaimBlock(f, b)
	}
}

// scratch holds page-sized buffers.
var scratch = sync.Pool{New: func() any { b := make([]byte, dfs.PageSizeBytes); return &b }}

// readVerified reads [offset, offset+len(p)), which must lie within page, verifies the chunks that
// it touches and returns the CRC32C of p. The error is errBadPage, a converted disk error or a
// context error. The caller must reference the block or own its busy marker.
func (s *Store) readVerified(ctx context.Context, x blockHandle, page pageInfo, offset int64, p []byte) (uint32, error) {
	start, end, checksums := page.start, page.end, page.checksums
	from := start + (offset-start)/chunkBytes*chunkBytes
	to := min(start+(offset+int64(len(p))-start+chunkBytes-1)/chunkBytes*chunkBytes, end)
	whole := p
	if from != offset || to != offset+int64(len(p)) {
		room := scratch.Get().(*[]byte)
		defer scratch.Put(room)
		whole = (*room)[:to-from]
	}
	b, err := s.acquirePair(ctx, x.file, x.block.tier)
	if err != nil {
		return 0, err
	}
	crc, err := readChunks(b.data, whole, from, checksums[min(int((from-start)/chunkBytes), len(checksums)):])
	s.releasePair(b)
	if err != nil && !errors.Is(err, errBadPage) {
		err = s.diskError(x.block.tier, err, "read page", s.pairPath(x.block.tier, x.file.id)+dataSuffix)
	}
	if err != nil {
		return 0, err
	}
	if len(whole) != len(p) {
		copy(p, whole[offset-from:])
		crc = crc32.Checksum(p, castagnoli)
	}
	return crc, nil
}

// readAttempts is how often chunks are read before a checksum mismatch counts as corruption. Data
// may be corrupted in transit and still be intact on the disk.
const readAttempts = 3

// readChunks reads and verifies whole chunks. It returns errBadPage for a mismatch or a truncated
// file, and otherwise the unconverted disk error.
func readChunks(data diskFile, p []byte, offset int64, checksums []uint32) (crc uint32, err error) {
	for range readAttempts {
		n, err := data.ReadAt(p, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		if n < len(p) {
			break // truncated
		}
		if crc, ok := verify(p, checksums); ok {
			return crc, nil
		}
	}
	return 0, errBadPage
}

// verify checks data against its chunk checksums and returns its CRC32C. It fails if there are
// fewer checksums than chunks.
func verify(data []byte, checksums []uint32) (crc uint32, ok bool) {
	for i := 0; len(data) > 0; i++ {
		n := min(len(data), chunkBytes)
		c := crc32.Checksum(data[:n], castagnoli)
		if i >= len(checksums) || checksums[i] != c {
			return 0, false
		}
		switch {
		case i == 0:
			crc = c
		case n == chunkBytes:
			crc = combineChecksums(crc, c)
		default:
			crc = crc32.Update(crc, castagnoli, data[:n])
		}
		data = data[n:]
	}
	return crc, true
}

// dropPage removes a bad page from the index and then erases its record. If the erase fails, the
// page is detected again after a restart. dropPage returns nil if the page is persisted and
// Corrupted otherwise. The caller must hold a reference to the block.
func (s *Store) dropPage(ctx context.Context, x blockHandle, page int, ref *Ref) error {
	probeBadPage.Reached(s.h)
	s.Counters.BadPages.Add(1)
	f, b := x.file, x.block
	s.mu.Lock()
	persisted, g := f.persisted, f.geometry
	start, end := b.span(g, page)
	s.clearPage(f, b, page)
	s.mu.Unlock()
	s.log.Warn("dropping a page that is unreadable or fails its checksum", "file", ref.describe(), "block", b.id(f).String(), "page", page, "persisted", persisted)
	if bk, err := s.acquirePair(ctx, f, b.tier); err == nil {
		var absent [recordBytes]byte
		if _, err := bk.meta.WriteAt(absent[:], g.recordOffset(b.index, page)); err != nil {
			_ = s.diskError(b.tier, err, "drop page", s.pairPath(b.tier, f.id)+metaSuffix)
		}
		s.releasePair(bk)
	}
	if persisted {
		return nil
	}
	probeLostPage.Reached(s.h)
	s.Counters.LostPages.Add(1)
	return dfs.Errorf(dfs.Corrupted, "read page", ref.describe(), "bytes %d to %d (block %v) fail their checksum and the under store does not "+
		"have them yet: read from another worker's replica if there is one, else write the file again", start, end, b.id(f))
}

// clearPage removes a page from a block and releases its space. It does nothing if the block is
// dead. The caller must hold mu.
func (s *Store) clearPage(f *file, b *block, page int) {
	if b.dead || !b.has(page) {
		return
	}
	if s.isComplete(f, b) {
		s.recordChange(f, b.index, false)
	}
	start, end := b.span(f.geometry, page)
	b.clear(f.geometry, page)
	b.used -= diskUsage(end - start)
	s.tiers[b.tier].Release(diskUsage(end - start))
	s.policies[b.tier].Add(b.id(f), -diskUsage(end-start))
}
