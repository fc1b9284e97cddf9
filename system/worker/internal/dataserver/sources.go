package dataserver

import (
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// maxHeldBytes is the longest source that waits for the next message. Longer ones are copied in parts
// anyway, which should begin at once.
const maxHeldBytes = 16 << 20

// addSource writes the source of m. A store can copy a small object only if nothing follows it, so
// the first source of a write is held until the next message shows that.
func (u *incomingWrite) addSource(ctx context.Context, m *proto.WriteRequest) error {
	if u.next > 0 || m.Last || m.Source.Length > maxHeldBytes || len(m.Data) > 0 {
		return u.writeSource(ctx, m, m.Last)
	}

	u.held = &proto.WriteRequest{Offset: m.Offset, Cache: m.Cache, Source: m.Source}
	return nil
}

// writeHeldSource writes the source that addSource has held, if any. next is the message after it.
func (u *incomingWrite) writeHeldSource(ctx context.Context, next *proto.WriteRequest) error {
	m := u.held
	if m == nil {
		return nil
	}

	u.held = nil
	return u.writeSource(ctx, m, next.Last && next.Source == nil && next.Length == 0 && len(next.Data) == 0)
}

// writeSource appends a range of another object, or zeros, to the write's object. It returns Stale
// if the source has changed, unless the range is served from this worker's cache.
func (u *incomingWrite) writeSource(ctx context.Context, m *proto.WriteRequest, final bool) error {
	source := m.Source
	if u.ufs == nil || len(m.Data) > 0 || m.Offset != u.next || source.Offset < 0 || source.Length < 0 ||
		source.Length > maxObjectBytes-u.next {
		return dfs.Errorf(dfs.InvalidArgument, "write", u.name,
			"the source at %d must be a valid range that continues a write to the under store, without data", m.Offset)
	}

	if !m.Cache || source.Length > dfs.MaxCarriedBytes {
		u.stopCaching()
	}

	mount := u.header.File.MountId
	if source.File != nil {
		mount = source.File.MountId
	}

	e := extentOf(source)
	e.Final = final
	store, err := u.s.c.Mount(ctx, dfs.MountID(mount))
	if err != nil {
		return dfs.Wrap(err, "copy from", e.Path)
	}

	// A file's own previous version is read from the store, to notice if another program has
	// changed the object that is about to be replaced.
	if f := source.File; f != nil && f.Inode != u.header.File.Inode {
		store = cachedStore{Store: store, fetcher: u.s.c.Fetcher, file: f}
	}

	w := &cachingWriter{Writer: u.ufs, ctx: ctx, u: u, source: source.File, offset: u.next}
	if mount == u.header.File.MountId {
		err = ufs.Append(ctx, w, store, e)
	} else {
		err = ufs.Transfer(ctx, w, store, e)
	}

	u.next, u.received = u.next+e.Length, u.received+e.Length
	return dfs.Wrap(err, "write", u.name)
}

func extentOf(source *proto.SourceRange) ufs.Extent {
	e := ufs.Extent{Offset: source.Offset, Length: source.Length}
	if f := source.File; f != nil {
		e.Path = f.UfsPath
		e.Fingerprint = f.Fingerprint
		e.Last = e.Offset+e.Length == f.Length
	}
	return e
}

// stopCaching discards what the write has cached. The client has the file fetched afterwards.
func (u *incomingWrite) stopCaching() {
	if u.cache != nil {
		u.cache.Abort()
		u.cache = nil
	}
}

// cachingWriter writes one source to the under store, and also to the cache unless the write has
// stopped caching. An error of the cache only stops that.
type cachingWriter struct {
	ufs.Writer
	ctx    context.Context
	u      *incomingWrite
	source *proto.FileRef // nil for zeros
	offset int64          // in the new file
}

// Write implements io.Writer.
func (w *cachingWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	w.cache(p[:n])
	return n, err
}

// Splice implements ufs.Writer. What the store copies by itself can be cached only if this worker
// has it.
func (w *cachingWriter) Splice(e ufs.Extent) (bool, error) {
	spliced, err := w.Writer.Splice(e)
	if !spliced || w.u.cache == nil {
		return spliced, err
	}

	end := w.offset + e.Length
	if w.source == nil {
		zeros := make([]byte, min(e.Length, dfs.PageSizeBytes))
		for w.offset < end {
			w.cache(zeros[:min(end-w.offset, dfs.PageSizeBytes)])
		}
		return true, err
	}

	q := fetch.Request{File: w.source, Offset: e.Offset, Length: e.Length, CachedOnly: true}
	miss := w.u.s.c.Fetcher.Read(w.ctx, q, func(piece fetch.Piece) error {
		w.cache(piece.Data)
		return nil
	})
	if miss != nil || w.offset != end {
		w.u.stopCaching()
	}
	return true, err
}

// cache appends p to the cached data.
func (w *cachingWriter) cache(p []byte) {
	if w.u.cache != nil && len(p) > 0 {
		if err := w.u.cache.Append(w.ctx, w.offset, p); err != nil {
			w.u.dropCache(err)
		}
	}
	w.offset += int64(len(p))
}

// cachedStore is an under store that reads one file from this worker's cache where it can.
type cachedStore struct {
	ufs.Store
	fetcher *fetch.Fetcher
	file    *proto.FileRef
}

// Open returns a reader of a range of s.file.
func (s cachedStore) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	left := ufs.Extent{Path: path, Fingerprint: s.file.Fingerprint, Offset: offset, Length: length}
	return &cachedReader{ctx: ctx, s: s, left: left}, nil
}

// cachedReader reads from the cache up to the first miss, and the rest with one request to the
// under store.
type cachedReader struct {
	ctx  context.Context
	s    cachedStore
	left ufs.Extent    // what the cache has not served
	rest io.ReadCloser // nil before the first miss
}

func (r *cachedReader) Read(p []byte) (n int, err error) {
	if r.rest != nil {
		return r.rest.Read(p)
	}

	inFile := min(r.left.Length, r.s.file.Length-r.left.Offset)
	if inFile <= 0 { // The fetch of the last page has checked where the object ends.
		return 0, io.EOF
	}

	q := fetch.Request{File: r.s.file, Offset: r.left.Offset, Length: min(inFile, int64(len(p))), CachedOnly: true}
	_ = r.s.fetcher.Read(r.ctx, q, func(piece fetch.Piece) error { // Any error counts as a miss.
		n += copy(p[n:], piece.Data)
		return nil
	})

	if n > 0 {
		r.left.Offset += int64(n)
		r.left.Length -= int64(n)
		return n, nil
	}

	rest, err := r.s.Store.Open(r.ctx, r.left.Path, r.left.Offset, r.left.Length)
	if dfs.IsKind(err, dfs.NotFound) {
		return 0, ufs.ErrChanged(r.left)
	} else if err != nil {
		return 0, err
	}
	if got := ufs.FingerprintOf(rest); got != "" && got != r.left.Fingerprint {
		_ = rest.Close()
		return 0, ufs.ErrChanged(r.left)
	}

	r.rest = rest
	return rest.Read(p)
}

func (r *cachedReader) Close() error {
	if r.rest == nil {
		return nil
	}
	return r.rest.Close()
}

// maxObjectBytes keeps the offsets of a write from overflowing.
const maxObjectBytes = 1 << 60
