package objectstore

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// CopyPartBytes is the largest part that is copied on the server in one request.
const CopyPartBytes = 1 << 30

// concurrentCopies is the number of parts that are copied at a time.
const concurrentCopies = 16

// partsOf returns the number of parts in which a source is copied.
func partsOf(source ufs.Source) int64 { return (source.Length + CopyPartBytes - 1) / CopyPartBytes }

// Composable implements ufs.Composer. Each source must be large enough to be a part of its own.
func (s *Store) Composable(sources []ufs.Source) int {
	parts := int64(0)
	for i, source := range sources {
		if parts += partsOf(source); !s.cfg.CopiesParts || source.Length < MinPartBytes ||
			parts > int64(s.cfg.MaxParts) {
			return i
		}
	}
	return len(sources)
}

// copySources starts a multipart upload whose first parts are server-side copies of the sources.
func (w *writer) copySources(sources []ufs.Source) (err error) {
	if len(sources) == 0 {
		return nil
	}
	s := w.s
	if err := w.startUpload(w.ctx); err != nil {
		return err
	}
	var ranges []ufs.Source
	for _, source := range sources {
		for i, n := int64(0), partsOf(source); i < n; i++ { // Equal parts, so that none is too small.
			part := source
			part.Offset, part.Length = source.Offset+source.Length*i/n, source.Length*(i+1)/n-source.Length*i/n
			ranges = append(ranges, part)
		}
		w.size += source.Length
	}
	w.parts = make([]Part, len(ranges))
	ctx, cancel := s.h.WithCancel(w.ctx)
	defer cancel()
	copies := host.NewGroup(s.h, concurrentCopies)
	for i := 0; i < len(ranges) && err == nil; i++ {
		err = copies.Go(ctx, "objectstore-copy-part", func() (err error) {
			if w.parts[i], err = w.copyPart(ctx, i+1, ranges[i]); err != nil && ctx.Err() == nil {
				cancel()
				return err
			}
			return nil
		})
	}
	if failed := copies.Wait(context.Background()); failed != nil {
		return failed
	}
	return dfs.Wrap(w.ctx.Err(), "create", w.path)
}

// copyPart copies a range of an object into the part with the given number.
func (w *writer) copyPart(ctx context.Context, number int, source ufs.Source) (part Part, err error) {
	const op = "copy from"
	object, err := w.s.head(ctx, op, w.s.key(source.Path))
	if err != nil {
		return part, err
	} else if fingerprint(object.Version) != source.Fingerprint {
		return part, dfs.Errorf(dfs.Stale, op, source.Path, "the object has changed in the under store")
	}
	part, err = w.upload.(PartCopier).CopyPart(ctx, number, object, source.Offset, source.Length)
	return part, w.s.convert(err, op, object.Key)
}

// CopyInParts fills u, which must be a PartCopier, with a copy of source and completes it. After an
// error it aborts u.
func CopyInParts(ctx context.Context, h host.Host, u Upload, source Object, partBytes int64) error {
	var parts []Part
	var err error
	for offset := int64(0); offset < source.Size && err == nil; offset += partBytes {
		var part Part
		part, err = u.(PartCopier).CopyPart(ctx, len(parts)+1, source, offset, min(partBytes, source.Size-offset))
		parts = append(parts, part)
	}
	if err == nil {
		_, err = u.Complete(ctx, parts)
	}
	if err != nil {
		abort(ctx, h, u)
	}
	return err
}
