package s3

import (
	"context"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// Limits of the protocol on a multipart upload, and the number of its parts that are copied at a
// time.
const (
	smallestPartBytes = 5 << 20 // except for the last part
	mostParts         = 10_000
	concurrentCopies  = 16
)

// partsOf returns the number of parts in which a source is copied.
func partsOf(source ufs.Source) int64 { return (source.Length + copyPartBytes - 1) / copyPartBytes }

// Composable implements ufs.Composer. Each source must be large enough to be a part of its own.
func (s *Store) Composable(sources []ufs.Source) int {
	parts := int64(0)
	for i, source := range sources {
		if parts += partsOf(source); source.Length < smallestPartBytes || parts > mostParts {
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
	if w.upload, err = s.core.NewMultipartUpload(w.ctx, s.bucket, s.key(w.path), minio.PutObjectOptions{}); err != nil {
		return s.convert(err, "create", w.path)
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
	w.parts = make([]minio.CompletePart, len(ranges))
	ctx, cancel := s.h.WithCancel(w.ctx)
	defer cancel()
	copies := host.NewGroup(s.h, concurrentCopies)
	for i := 0; i < len(ranges) && err == nil; i++ {
		err = copies.Go(ctx, "s3-copy-part", func() (err error) {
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
func (w *writer) copyPart(ctx context.Context, number int, source ufs.Source) (part minio.CompletePart, err error) {
	const op = "copy from"
	s, key := w.s, w.s.key(source.Path)
	object, err := s.core.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
	if err == nil && fingerprint(object.ETag) != source.Fingerprint {
		return part, dfs.Errorf(dfs.Stale, op, source.Path, "the object has changed in the under store")
	}
	if err == nil {
		part, err = s.core.CopyObjectPart(ctx, s.bucket, key, s.bucket, s.key(w.path), w.upload, number, source.Offset,
			source.Length, map[string]string{"X-Amz-Copy-Source-If-Match": `"` + unquote(object.ETag) + `"`})
	}
	if err == nil && part.ETag == "" {
		err = errCopyUnconfirmed
	}
	return part, s.convert(err, op, source.Path)
}
