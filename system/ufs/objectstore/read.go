package objectstore

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// maxOffset is larger than any object, and keeps offset + length from overflowing.
const maxOffset = 1 << 62

// beginRead is like begin, and also validates the other arguments of a read.
func (s *Store) beginRead(ctx context.Context, path string, offset, length int64) error {
	if err := s.begin(ctx, "open", path); err != nil {
		return err
	}
	if offset < 0 || length < 0 {
		return dfs.Errorf(dfs.InvalidArgument, "open", path, "range %d+%d: both must be at least 0", offset, length)
	}
	if path == "" {
		return dfs.Errorf(dfs.IsDirectory, "open", path, "only objects can be read")
	}
	return nil
}

// Open implements ufs.Store with one ranged GET.
func (s *Store) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	if err := s.beginRead(ctx, path, offset, length); err != nil {
		return nil, err
	}
	if length == 0 || offset >= maxOffset {
		r, _, err := s.openEmpty(ctx, path, maxOffset)
		return r, err
	}

	for refused := (ufs.Entry{}); ; {
		body, version, err := s.bucket().Get(ctx, s.key(path), offset, min(length, maxOffset-offset))
		if err == nil {
			return &reader{s: s, path: path, body: body, left: length, fingerprint: version}, nil
		}

		if IsTransient(s.bucket(), err) {
			s.scheduler.Down.Refused()
		}

		// Both errors are ambiguous, so openEmpty calls Stat. NotFound may mean that the path is a
		// directory, and ErrRange may mean that the object was replaced during the request.
		err = s.convertForRead(ctx, err, "open", s.key(path))
		if !errors.Is(err, ErrRange) && !dfs.IsKind(err, dfs.NotFound) {
			return nil, err
		}

		r, e, err := s.openEmpty(ctx, path, offset)
		switch {
		case r != nil || err != nil:
			return r, err
		case refused.Fingerprint == "":
			refused = e
		case e.Fingerprint == refused.Fingerprint && e.ModTime.Equal(refused.ModTime):
			return nil, errNoContent(path)
		default:
			return nil, dfs.Errorf(dfs.Unavailable, "open", path,
				"the object was replaced while it was opened: try again")
		}
	}
}

func errNoContent(path string) error {
	return dfs.Errorf(dfs.UnderStore, "open", path,
		"the server has the object, but not its content: check it with the store's own tools")
}

// openEmpty returns the object at path, and an empty reader if that has no byte at offset.
func (s *Store) openEmpty(ctx context.Context, path string, offset int64) (io.ReadCloser, ufs.Entry, error) {
	e, err := s.Stat(ctx, path)
	switch {
	case err != nil:
		return nil, e, dfs.Wrap(err, "open", path)
	case e.Dir:
		return nil, e, dfs.Errorf(dfs.IsDirectory, "open", path, "only objects can be read")
	case offset < e.Size:
		return nil, e, nil
	}
	return &reader{s: s, path: path, body: http.NoBody, fingerprint: e.Fingerprint}, e, nil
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
		err = r.s.convert(err, "read", r.s.key(r.path))
	}
	return n, err
}

// Fingerprint implements ufs.Fingerprinted.
func (r *reader) Fingerprint() string { return r.fingerprint }

// Close implements io.Closer. If data is unread, the connection is dropped.
func (r *reader) Close() error { return r.body.Close() }
