package objectstore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/transfer"
)

// MaxCopyPartBytes is the largest part that is copied on the server in one request.
const MaxCopyPartBytes = 1 << 30

// refusalTime is how long a server may take to say that it cannot copy parts.
const refusalTime = 2 * time.Second

// CanSplice implements ufs.Splicer.
func (s *Store) CanSplice() bool {
	return s.cfg.CopiesParts && !s.abilities.noPartCopies.Load() && !s.abilities.equalParts.Load()
}

// Splice implements ufs.Writer with parts that the server copies. Every part but the last must have
// MinPartBytes, so it refuses a shorter extent, and any extent that follows less data than that.
// The copies continue in the background, and a later call reports their errors. The copy of a whole
// object may need no parts.
func (w *writer) Splice(e ufs.Extent) (bool, error) {
	if w.sealed {
		return false, ufs.ErrWriterState("write", w.path)
	}

	whole := w.size == 0 && e.Path != "" && e.Offset == 0 && e.Last && e.Final
	if whole {
		if copies, err := w.copyWhole(e); copies || err != nil {
			return copies, err
		}
	}

	short := e.Length < MinPartBytes && !(whole && e.Length > tinyBytes)
	count := (e.Length + MaxCopyPartBytes - 1) / MaxCopyPartBytes
	if !w.s.CanSplice() || e.Path == "" || short || int64(len(w.parts))+count+1 > int64(w.s.cfg.MaxParts) {
		return false, nil
	}

	w.aligning = w.filled() > 0 && w.filled() < MinPartBytes
	if w.aligning {
		return false, nil
	}

	if err := w.flush(w.ctx); err != nil {
		return false, err
	}
	if err := w.startUpload(w.ctx); err != nil {
		return false, err
	}
	if err := w.await(w.ctx, max(concurrentCopies-int(count), 0)); err != nil {
		return false, err
	}

	for i := range count { // Equal parts, so that none is too small.
		part := e
		part.Offset, part.Length = e.Offset+e.Length*i/count, e.Length*(i+1)/count-e.Length*i/count
		part.Last = e.Last && i == count-1
		p := &pendingPart{number: len(w.parts) + 1}
		p.send = func(ctx context.Context, _ *transfer.Stream) (Part, error) { return w.copyPart(ctx, p.number, part) }
		w.start(p)
		if i == 0 && w.cannotCopy(p) {
			return false, nil
		}

		w.size += part.Length
		w.addPart(w.size)
		w.pending = append(w.pending, p)
	}
	return true, nil
}

// cannotCopy reports whether the server has refused the part p because it copies none. It waits for
// that only until the store has seen a copy succeed.
func (w *writer) cannotCopy(p *pendingPart) bool {
	if w.s.abilities.copiedPart.Load() {
		return false
	}

	ctx, cancel := w.s.h.WithTimeout(w.ctx, refusalTime)
	defer cancel()
	return p.done.Wait(ctx) == nil && errors.Is(p.err, ErrNoPartCopies)
}

// copyPart copies a range of an object into the part with the given number.
func (w *writer) copyPart(ctx context.Context, number int, source ufs.Extent) (part Part, err error) {
	if err := w.copies.Acquire(ctx, 1); err != nil {
		return part, dfs.Wrap(err, opCopyFrom, source.Path)
	}
	defer w.copies.Release(1)
	return w.s.copyExtent(ctx, w.upload.(PartCopier), number, source)
}

const opCopyFrom = "copy from"

// objectOf returns the object of an extent, or Stale if that has changed.
func (s *Store) objectOf(ctx context.Context, e ufs.Extent) (Object, error) {
	object, err := s.head(ctx, opCopyFrom, s.key(e.Path))
	longer := e.Last && object.Size > e.Offset+e.Length
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && (object.Version != e.Fingerprint || longer)) {
		return object, ufs.ErrChanged(e)
	}
	return object, err
}

// copyExtent has the server copy source into a part of an upload.
func (s *Store) copyExtent(ctx context.Context, to PartCopier, number int, source ufs.Extent) (part Part, err error) {
	object, err := s.objectOf(ctx, source)
	if err != nil {
		return part, err
	}

	part, err = to.CopyPart(ctx, number, object, source.Offset, source.Length)
	switch err = s.convert(err, opCopyFrom, object.Key); {
	case err == nil:
		s.abilities.copiedPart.Store(true)
	case errors.Is(err, ErrNoPartCopies):
		s.abilities.noPartCopies.Store(true)
	case dfs.IsKind(err, dfs.Conflict):
		return part, ufs.ErrChanged(source)
	}
	return part, err
}

// rewrittenPart is the beginning of a part's new content.
type rewrittenPart struct {
	number int
	buffer *partBuffer
}

// Rewrite implements ufs.Writer. It uploads a part again once it has all of it.
func (w *writer) Rewrite(p []byte, offset int64) error {
	if w.sealed {
		return ufs.ErrWriterState("write", w.path)
	}
	if unsent := w.size - w.filled(); offset >= unsent {
		if err := w.load(w.ctx, w.partBytes()); err != nil {
			return err
		}
		copy(w.buffer.data[offset-unsent:], p)
		return nil
	}

	index, _ := slices.BinarySearch(w.ends, offset+1)
	start, end := int64(0), w.ends[index]
	if index > 0 {
		start = w.ends[index-1]
	}
	if !w.s.cfg.ReplacesParts || end-start > w.s.cfg.PartBytes || offset+int64(len(p)) > end {
		return ufs.ErrCannotRewrite(w.path)
	}

	if w.rewritten == nil {
		w.rewritten = &rewrittenPart{number: index + 1, buffer: &partBuffer{s: w.s}}
	}
	r := w.rewritten
	if r.number != index+1 || int64(len(r.buffer.data)) != offset-start {
		return ufs.ErrCannotRewrite(w.path)
	}

	if err := r.buffer.grow(w.ctx, end-start, end-start); err != nil {
		return dfs.Wrap(err, "write", w.path)
	}
	if offset+int64(len(p)) < end {
		r.buffer.data = append(r.buffer.data, p...)
		return nil
	}

	// The earlier upload of this part must not overtake the new one.
	if i := slices.IndexFunc(w.pending, func(p *pendingPart) bool { return p.number == r.number }); i >= 0 {
		if err := w.await(w.ctx, len(w.pending)-i-1); err != nil {
			return err
		}
	}
	r.buffer.data = append(r.buffer.data, p...)
	if err := w.putBuffer(w.ctx, r.number, r.buffer); err != nil {
		r.buffer.data = r.buffer.data[:offset-start] // The call may be repeated.
		return err
	}

	w.rewritten = nil
	return nil
}
