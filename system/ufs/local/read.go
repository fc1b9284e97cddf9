package local

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Open implements ufs.Store. The reader keeps reading the file that it opened if another file takes
// its name, and fails with Stale if the file is modified in place. On NFS, a replacement by
// another machine is Unavailable, so that ufs.Retry opens the path again.
func (s *Store) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	const op = "open"
	if offset < 0 || length < 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, op, path, "range %d+%d: both must be at least 0", offset, length)
	}

	dir, name, err := s.openParent(ctx, op, path, forReading)
	if err != nil {
		return nil, err
	}
	defer dir.close()

	flags := unix.O_RDONLY | unix.O_NONBLOCK // opening a pipe must not wait for a writer
	if !s.follow {
		flags |= unix.O_NOFOLLOW
	}

	fd, st, err := dir.openCurrent(name, flags)
	if errors.Is(err, unix.ELOOP) {
		return nil, ufs.ErrIsSymlink(op, path)
	} else if err != nil {
		return nil, convert(err, op, path)
	}

	switch {
	case isDir(st):
		err = dfs.Errorf(dfs.IsDirectory, op, path, "only files can be read")
	case !isRegular(st):
		err = errSpecialFile(op, path)
	default:
		err = convert(s.checkFollowed(fd, path, true), op, path)
	}

	if err != nil {
		_ = unix.Close(fd)
		return nil, err
	}

	f := os.NewFile(uintptr(fd), path)
	return &reader{s: s, ctx: ctx, f: f, fd: fd, r: io.NewSectionReader(f, offset, length), path: path, opened: st}, nil
}

// HasWriter implements ufs.WriterDetector.
func (s *Store) HasWriter(ctx context.Context, path string) bool {
	dir, name, err := s.openParent(ctx, "open", path, forReading)
	if err != nil {
		return false
	}
	defer dir.close()

	return dir.hasWriter(name)
}

// hasWriter reports whether a process is known to have the file name open for writing.
func (d directory) hasWriter(name string) bool {
	fd, err := d.open(name, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }()

	return hasWriter(fd)
}

// reader reads a range of an open file, without buffering.
type reader struct {
	s      *Store
	ctx    context.Context
	f      *os.File
	fd     int // descriptor of f
	r      *io.SectionReader
	path   string
	opened *unix.Stat_t
}

// Read returns data only after it has verified that the file is unchanged since Open. The kernel
// updates the modification time before it copies a write's data, so the check must follow the read.
func (r *reader) Read(p []byte) (int, error) {
	const op = "read"
	if err := r.ctx.Err(); err != nil {
		return 0, dfs.Wrap(err, op, r.path)
	}

	n, readErr := r.r.Read(p)
	if readErr != nil && readErr != io.EOF {
		return 0, convert(readErr, op, r.path)
	}

	if err := r.checkUnchanged(); err != nil {
		return 0, err
	}
	return n, readErr
}

// checkUnchanged returns Stale if the file has been modified since Open.
func (r *reader) checkUnchanged() error {
	const op = "read"
	now, err := fstat(r.fd)
	if err != nil {
		return convert(err, op, r.path)
	}

	if now.Size != r.opened.Size || now.Mtim != r.opened.Mtim || (r.s.ctime && now.Ctim != r.opened.Ctim) {
		return dfs.Errorf(dfs.Stale, op, r.path,
			"the content changed in the under store while it was read: read it again")
	}
	return nil
}

// Fingerprint implements ufs.Fingerprinted.
func (r *reader) Fingerprint() string { return r.s.fingerprint(r.path, r.opened) }

// Close implements io.Closer.
func (r *reader) Close() error { return convert(r.f.Close(), "close", r.path) }
