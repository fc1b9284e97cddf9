package dataserver

import (
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// writeSource appends a range of another object, or zeros, to the write's object. It returns Stale
// if the source has changed, unless the range is served from this worker's cache.
func (u *upload) writeSource(ctx context.Context, m *proto.WriteRequest) error {
	source := m.Source
	if u.ufs == nil || len(m.Data) > 0 || m.Offset != u.next || source.Offset < 0 || source.Length < 0 ||
		source.Length > maxObjectBytes-u.next {
		return dfs.Errorf(dfs.InvalidArgument, "write", u.name,
			"the source at %d must be a valid range that continues a write to the under store, without data", m.Offset)
	}

	if !m.Cache || source.Length > maxCachedSourceBytes {
		u.stopCaching()
	}

	mount := u.header.File.MountId
	e := ufs.Extent{Offset: source.Offset, Length: source.Length}
	if f := source.File; f != nil {
		mount = f.MountId
		e.Path = f.UfsPath
		e.Fingerprint = f.Fingerprint
	}

	store, err := u.s.c.Mount(ctx, dfs.MountID(mount))
	if err != nil {
		return dfs.Wrap(err, "copy from", e.Path)
	}

	// A file's own previous version is read from the store, to notice if another program has
	// changed the object that is about to be replaced.
	if f := source.File; f != nil && f.Inode != u.header.File.Inode {
		store = cachedStore{Store: store, fetcher: u.s.c.Fetcher, file: f}
	}

	// Data that must pass through this worker is cached on its way. The rest can be cached only if
	// the source is.
	cache := &cacheAppender{ctx: ctx, u: u, offset: u.next}
	smallCopy := u.cache != nil && e.Path != "" && e.Length < ufs.SpliceAlignmentBytes
	if mount != u.header.File.MountId || smallCopy {
		err = ufs.Transfer(ctx, io.MultiWriter(u.ufs, cache), store, e)
	} else if err = ufs.Append(ctx, u.ufs, store, e); err == nil {
		cache.copyCached(source)
	}

	u.next, u.received = u.next+e.Length, u.received+e.Length
	return dfs.Wrap(err, "write", u.name)
}

// stopCaching discards what the write has cached. The client has the file fetched afterwards.
func (u *upload) stopCaching() {
	if u.cache != nil {
		u.cache.Abort()
		u.cache = nil
	}
}

// cacheAppender writes consecutive data of a write-through to the cache.
type cacheAppender struct {
	ctx    context.Context
	u      *upload
	offset int64
}

// Write implements io.Writer. It never fails, because the cache is optional.
func (a *cacheAppender) Write(p []byte) (int, error) {
	if a.u.cache != nil {
		if err := a.u.cache.Append(a.ctx, a.offset, p); err != nil {
			a.u.dropCache(err)
		}
	}
	a.offset += int64(len(p))
	return len(p), nil
}

// copyCached writes a source that this worker caches, or zeros. On a miss the write stops caching.
func (a *cacheAppender) copyCached(source *proto.SourceRange) {
	if a.u.cache == nil {
		return
	}

	var err error
	if source.File == nil {
		err = ufs.Transfer(a.ctx, a, nil, ufs.Extent{Length: source.Length})
	} else {
		q := fetch.Request{File: source.File, Offset: source.Offset, Length: source.Length, CachedOnly: true}
		end := a.offset + source.Length
		err = a.u.s.c.Fetcher.Read(a.ctx, q, func(piece fetch.Piece) error {
			_, err := a.Write(piece.Data)
			return err
		})
		if a.offset != end {
			a.u.stopCaching()
		}
	}

	if err != nil {
		a.u.stopCaching()
	}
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
	if r.left.Length == 0 {
		return 0, io.EOF
	}

	q := fetch.Request{
		File: r.s.file, Offset: r.left.Offset, Length: min(r.left.Length, int64(len(p))), CachedOnly: true,
	}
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

// maxCachedSourceBytes bounds the cache space that a client can fill with one short message.
const maxCachedSourceBytes = 64 << 20
