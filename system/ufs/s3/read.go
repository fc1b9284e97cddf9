package s3

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
)

// Open implements ufs.Store with one ranged GET.
func (s *Store) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	if err := s.begin(ctx, "open", path); err != nil {
		return nil, err
	}
	if offset < 0 || length < 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open", path, "range %d+%d: both must be at least 0",
			offset, length)
	}
	if path == "" {
		return nil, dfs.Errorf(dfs.IsDirectory, "open", path, "only objects can be read")
	}
	const maxOffset = 1 << 62 // larger than any object; keeps offset + length from overflowing
	if length == 0 || offset >= maxOffset {
		return s.openEmpty(ctx, path)
	}
	var o minio.GetObjectOptions
	last := offset + min(length, maxOffset-offset) - 1
	if err := o.SetRange(offset, last); err != nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open", path, "range %d+%d: %v", offset, length, err)
	}
	if offset == 0 && last == 0 { // minio-go treats the range 0-0 as the whole object.
		o.Set("Range", "bytes=0-0")
	}
	body, info, header, err := s.core.GetObject(ctx, s.bucket, s.key(path), o)
	if err == nil {
		if got := header.Get("Content-Range"); offset > 0 && info.Size != 0 &&
			!strings.HasPrefix(got, fmt.Sprintf("bytes %d-", offset)) {
			_ = body.Close()
			return nil, dfs.Errorf(dfs.UnderStore, "open", path, "asked for bytes from offset %d and got range %q: "+
				"the server, or a proxy before it, does not honor ranges", offset, got)
		}
		return &reader{s: s, path: path, body: body, left: length, fingerprint: fingerprint(info.ETag)}, nil
	}
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
		return s.openEmpty(ctx, path)
	}
	err = s.convert(err, "open", path)
	if dfs.IsKind(err, dfs.NotFound) {
		return s.openEmpty(ctx, path) // Distinguish a directory from a missing object.
	}
	return nil, err
}

// openEmpty returns an empty reader, after checking with Stat that the object exists.
func (s *Store) openEmpty(ctx context.Context, path string) (io.ReadCloser, error) {
	e, err := s.Stat(ctx, path)
	if err != nil {
		return nil, dfs.Wrap(err, "open", path)
	}
	if e.Dir {
		return nil, dfs.Errorf(dfs.IsDirectory, "open", path, "only objects can be read")
	}
	return &reader{s: s, path: path, body: http.NoBody, fingerprint: e.Fingerprint}, nil
}

// reader reads a response body. A truncated body is an Unavailable error, never a short object.
type reader struct {
	s           *Store
	path        string
	body        io.ReadCloser
	left        int64 // bounds the read if the server ignores the range
	fingerprint string
}

// Read implements io.Reader.
func (r *reader) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, io.EOF
	}
	n, err := r.body.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	if err != nil && err != io.EOF {
		err = r.s.convert(err, "read", r.path)
	}
	return n, err
}

// Fingerprint implements ufs.Fingerprinted.
func (r *reader) Fingerprint() string { return r.fingerprint }

// Close implements io.Closer. If data is unread, the connection is dropped.
func (r *reader) Close() error { return r.body.Close() }
