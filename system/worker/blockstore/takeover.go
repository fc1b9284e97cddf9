package blockstore

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// A FUSE mount stages a file with its bytes at their offsets, which is also the layout of a data
// file. So the store can cache a large write by renaming that file, instead of writing it again.

// Checksums holds the checksums of a file's chunks.
type Checksums struct {
	chunks []uint32
	length int64 // of the file
}

// Add records the data at offset, which must be a multiple of ChunkBytes. The data must end within
// a page of that, and with a chunk or with the file so far.
func (c *Checksums) Add(offset int64, data []byte) {
	c.length = max(c.length, offset+int64(len(data)))
	count := int((c.length + chunkBytes - 1) / chunkBytes)
	c.chunks = slices.Grow(c.chunks, count-len(c.chunks))[:count]

	sums := checksumPage(data)
	copy(c.chunks[offset/chunkBytes:], sums[:(len(data)+chunkBytes-1)/chunkBytes])
}

// OpenStagingFile opens a FUSE mount's file for reading. It returns UnsupportedFeature unless
// Writer.TakeOver could take that file.
func (s *Store) OpenStagingFile(path string) (disk.ScratchFile, error) {
	if _, _, err := s.tierFor(path); err != nil {
		return nil, err
	}

	f, err := disk.OpenScratch(disk.Of(s.h), path)
	return f, dfs.Wrap(err, "open staging file", path)
}

// tierFor returns the fastest tier that can take the staging file at path, and the file's length.
func (s *Store) tierFor(path string) (tierIndex int, length int64, err error) {
	for i, t := range s.tiers {
		if t.Accepting() != nil {
			continue
		}
		if length, ok := disk.CanTakeOver(t.FS(), path, t.Dir()); ok {
			return i, length, nil
		}
	}
	return 0, 0, dfs.Errorf(dfs.UnsupportedFeature, "take over", path,
		"it is not a staging file of the worker's user on the file system of a tier")
}

// TakeOver fills w, which must be new, by moving the staging file at path into a tier. It keeps as
// many blocks as there is room for. The caller then commits w as persisted.
func (w *Writer) TakeOver(ctx context.Context, path string, sums *Checksums) error {
	s := w.s
	tierIndex, length, err := s.tierFor(path)
	if err != nil {
		return err
	}
	if length != sums.length || w.ref.BlockSize%dfs.PageSizeBytes != 0 {
		return dfs.Errorf(dfs.InvalidArgument, "take over", path, "it has %d bytes, but %d were written", length,
			sums.length)
	}

	g := geometry{w.ref.BlockSize, length}
	for index := uint32(0); w.next < length; index++ {
		b := w.reserveBlock(ctx, g, index, tierIndex)
		if b == nil {
			break
		}

		for page := range g.pagesIn(index) {
			start, end := g.span(index, page)
			var checksums pageChecksums
			copy(checksums[:], sums.chunks[start/chunkBytes:])
			b.set(g, page, &checksums, end-start)
		}
		w.blocks, w.next = append(w.blocks, b), b.end
	}

	if len(w.blocks) == 0 {
		return w.noSpaceError(ctx, tierIndex, true)
	}
	if err := w.moveIn(ctx, path, tierIndex); err != nil {
		return err
	}

	pair, err := s.disk.acquirePair(ctx, w.file, tierIndex)
	if err != nil {
		return err
	}
	defer s.disk.releasePair(pair)

	// If a reader has just fetched a later block, that fails its checksum and is fetched again.
	s.disk.punchHole(pair, w.next, length)
	s.Counters.AdmittedBytes.Add(w.next)
	return nil
}

// reserveBlock returns a new, busy block with the space for all its pages, or nil if the tier or
// the file's share has none.
func (w *Writer) reserveBlock(ctx context.Context, g geometry, index uint32, tierIndex int) *block {
	s, f := w.s, w.file
	start, end := g.blockSpan(index)
	bytes := diskUsage(end-start) + int64(g.pagesIn(index))*pageMetaBytes
	if !s.space.admit(f, index, bytes) {
		return nil
	}
	if w.markWriting(ctx, index) != nil {
		s.index.refund(f, bytes)
		return nil
	}

	deadline := s.h.Now().Add(s.config.FillWait)
	for !s.tiers[tierIndex].Reserve(bytes) {
		if left := deadline.Sub(s.h.Now()); left <= 0 || !s.space.waitForSpace(ctx, tierIndex, bytes, left) {
			s.index.refund(f, bytes)
			s.index.clearBusy(f, index)
			return nil
		}
	}
	s.space.wakeIfOverHigh(tierIndex)

	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	b := s.index.newBlock(f, index, tierIndex)
	b.used = bytes
	return b
}

// moveIn makes the staging file the data file, unless readers have made one.
func (w *Writer) moveIn(ctx context.Context, path string, tierIndex int) error {
	const op = "take over"
	s, f := w.s, w.file
	if err := s.index.lockFile(ctx, f); err != nil {
		return dfs.Wrap(err, op, path)
	}
	defer s.index.unlockFile(f)

	s.index.mu.Lock()
	pair := f.pairs[tierIndex]
	unused := int(pair.refs) == len(w.blocks) && pair.data == nil
	s.index.mu.Unlock()

	if !unused {
		return dfs.Errorf(dfs.Conflict, op, path, "the worker has begun to fetch this version")
	}

	defer s.disk.watch(tierIndex).end()
	err := s.disk.makeDir(tierIndex, subdir(f.id))
	if err == nil {
		err = s.tiers[tierIndex].FS().Rename(path, s.disk.pairPath(tierIndex, f.id)+dataSuffix)
	}
	return dfs.Wrap(err, op, path)
}
