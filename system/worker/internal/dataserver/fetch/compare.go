package fetch

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Comparison is the result of Compare. Bytes is the number of bytes compared, and Different the
// number of pages that differ.
type Comparison struct{ Bytes, Different int64 }

// Compare compares the cached pages of a persisted file with the under store. This detects data
// that was already wrong when it was cached, which checksums cannot. It returns Stale if the file
// has changed in the under store.
//
// Compare caches nothing, skips pages that are evicted concurrently, and is not scheduled.
func (f *Fetcher) Compare(ctx context.Context, file *proto.FileRef) (c Comparison, err error) {
	ref, err := Ref(file)
	if err != nil {
		return c, err
	}

	if !file.Persisted {
		return c, dfs.Errorf(dfs.InvalidArgument, "compare", file.UfsPath, "the file is not persisted yet")
	}

	for at := int64(0); at < ref.Length; {
		start, end := at, at
		for end < ref.Length && end-start < f.c.MaxRunBytes && f.c.Store.Has(ref, end) {
			_, end = ref.PageSpan(end)
		}

		// Skip a page that is not cached.
		end = min(end, ref.Length)
		if end == start {
			_, at = ref.PageSpan(start)
			continue
		}

		if err := f.compareRun(ctx, file, ref, start, end, &c); err != nil {
			return c, dfs.Wrap(err, "compare", file.UfsPath)
		}
		at = end
	}
	return c, nil
}

// compareRun compares a run of contiguous pages, using one ranged read of the under store and
// buffering one page of each side.
func (f *Fetcher) compareRun(
	ctx context.Context, file *proto.FileRef, ref *blockstore.Ref, start, end int64, c *Comparison,
) error {
	body, err := f.open(ctx, file, start, end-start)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()

	for start < end {
		_, next := ref.PageSpan(start)
		next = min(next, end)

		// Read the under store's page even if the cached one was evicted, to advance the stream.
		stored, cached := make([]byte, next-start), make([]byte, 0, next-start)
		if err := f.readFull(body, stored, file, start); err != nil {
			return err
		}

		err := f.Read(ctx,
			Request{File: file, Offset: start, Length: next - start, ReadType: dfs.ReadNoCache, CachedOnly: true},
			func(p Piece) error {
				cached = append(cached, p.Data...)
				return nil
			})

		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			c.Bytes += next - start
			if !bytes.Equal(stored, cached) {
				c.Different++
			}
		case !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.Corrupted):
			// Evicted and corrupted pages are skipped.
			return err
		}
		start = next
	}
	return nil
}
