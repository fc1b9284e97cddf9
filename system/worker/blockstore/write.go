package blockstore

import (
	"context"
	"math"

	"github.com/forebay/forebay/system/dfs"
)

// Writer stores a client's write of one file version. Offsets must ascend but may have gaps for
// blocks that other workers store. Nothing is visible before Commit. A Writer is not safe for
// concurrent use.
type Writer struct {
	s      *Store
	ref    Ref
	file   *file
	next   int64   // end of the data received so far
	buffer *[]byte // holds the partial current page
	filled int
	blocks []*block // staged blocks in order, each busy until Commit or Abort
	ended  bool
}

// NewWriter starts a write. It ignores ref.Length, reserves no space and does no I/O. The caller
// must call Abort when done, even after Commit.
func (s *Store) NewWriter(ref Ref) (*Writer, error) {
	ref.Length, ref.Persisted = 0, false
	if err := ref.Check("write"); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.acquireFile(&ref, true)
	if f == nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "write", ref.describe(), "block size %d differs from that of the cached version: "+
			"use the block size assigned by the master", ref.BlockSize)
	}
	return &Writer{s: s, ref: ref, file: f}, nil
}

// unboundedGeometry returns the file's geometry with an unlimited length.
func (w *Writer) unboundedGeometry() geometry { return geometry{w.ref.BlockSize, math.MaxInt64} }

// Append writes data at offset, which must not be before the end of the previous data. Pages that
// are not written from their start are discarded. After an error the caller must call Abort.
func (w *Writer) Append(ctx context.Context, offset int64, data []byte) error {
	if limit := w.unboundedGeometry().maxLength(); offset > limit-int64(len(data)) {
		return dfs.Errorf(dfs.InvalidArgument, "write", w.ref.describe(), "%d bytes at offset %d: a file with block size %d can have at most %d bytes", len(data), offset, w.ref.BlockSize, limit)
	}
	if offset < w.next {
		return dfs.Errorf(dfs.InvalidArgument, "write", w.ref.describe(), "offset %d after %d bytes: chunks must ascend", offset, w.next)
	}
	if offset > w.next {
		w.filled = 0 // After a gap, discard the partial page.
	}
	w.next = offset + int64(len(data))
	for len(data) > 0 {
		g := w.unboundedGeometry()
		index, page := g.locate(offset)
		start, end := g.span(index, page)
		n := int(min(end-offset, int64(len(data))))
		piece := data[:n]
		data, offset = data[n:], offset+int64(n)
		switch {
		case w.filled == 0 && offset-int64(n) != start: // The start of the page is missing.
		case w.filled == 0 && offset == end:
			if err := w.flush(ctx, index, page, piece); err != nil {
				return err
			}
		default:
			if w.buffer == nil {
				w.buffer = scratch.Get().(*[]byte)
			}
			w.filled += copy((*w.buffer)[w.filled:], piece)
			if offset < end {
				continue
			}
			if err := w.flush(ctx, index, page, (*w.buffer)[:w.filled]); err != nil {
				return err
			}
			w.filled = 0
		}
	}
	return nil
}

// flush writes one page's data to its final location without a record; Commit writes the record. On
// failure the space stays reserved until Abort.
func (w *Writer) flush(ctx context.Context, index uint32, page int, data []byte) error {
	s, bytes := w.s, diskUsage(int64(len(data)))
	b, err := w.stagePage(ctx, index, bytes)
	if err != nil {
		return err
	}
	checksums := checksumPage(data)
	bk, err := s.acquirePair(ctx, w.file, b.tier)
	if err != nil {
		return err
	}
	defer s.releasePair(bk)
	start, _ := w.unboundedGeometry().span(index, page)
	if err := s.writeData(bk, start, data); err != nil {
		return err
	}
	b.set(w.unboundedGeometry(), page, &checksums, int64(len(data)))
	return nil
}

// Length returns the end offset of the data appended so far.
func (w *Writer) Length() int64 { return w.next }

// Abort discards uncommitted data and releases the writer. It takes no context, because it usually
// runs after the client's has been canceled.
func (w *Writer) Abort() {
	if w.ended {
		return
	}
	w.ended = true
	for _, b := range w.blocks {
		w.s.freeBlockSpace(w.file, b, b.tier)
		w.s.clearBusy(w.file, b.index)
	}
	w.blocks = nil
	if w.buffer != nil {
		scratch.Put(w.buffer)
		w.buffer = nil
	}
	w.s.mu.Lock()
	w.s.releaseFile(w.file)
	w.s.mu.Unlock()
}
