package objectstore

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// MaxCopyPartBytes is the largest part that is copied on the server in one request.
const MaxCopyPartBytes = 1 << 30

// CanSplice implements ufs.Splicer.
func (s *Store) CanSplice() bool { return s.cfg.CopiesParts }

// Splice implements ufs.Writer with parts that the server copies. Every part but the last must have
// MinPartBytes, so it refuses a shorter extent, and any extent that follows less data than that.
// The copies continue in the background, and a later call reports their errors.
func (w *writer) Splice(e ufs.Extent) (bool, error) {
	if w.sealed {
		return false, ufs.ErrWriterState("write", w.path)
	}

	count := (e.Length + MaxCopyPartBytes - 1) / MaxCopyPartBytes
	if !w.s.cfg.CopiesParts || e.Path == "" || e.Length < MinPartBytes ||
		int64(len(w.parts))+count+1 > int64(w.s.cfg.MaxParts) {
		return false, nil
	}

	w.aligning = len(w.buffer) > 0 && len(w.buffer) < MinPartBytes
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
		w.addPart(0, func(ctx context.Context, number int) (Part, error) { return w.copyPart(ctx, number, part) })
	}

	w.size += e.Length
	return true, nil
}

// copyPart copies a range of an object into the part with the given number.
func (w *writer) copyPart(ctx context.Context, number int, source ufs.Extent) (part Part, err error) {
	const op = "copy from"
	if err := w.copies.Acquire(ctx, 1); err != nil {
		return part, dfs.Wrap(err, op, source.Path)
	}
	defer w.copies.Release(1)

	object, err := w.s.head(ctx, op, w.s.key(source.Path))
	longer := source.Last && object.Size > source.Offset+source.Length
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && (object.Version != source.Fingerprint || longer)) {
		return part, ufs.ErrChanged(source)
	} else if err != nil {
		return part, err
	}

	part, err = w.upload.(PartCopier).CopyPart(ctx, number, object, source.Offset, source.Length)
	if err = w.s.convert(err, op, object.Key); dfs.IsKind(err, dfs.Conflict) {
		return part, ufs.ErrChanged(source)
	}
	return part, err
}
