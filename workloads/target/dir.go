// Package target implements workloads.Target for a directory and a Forebay cluster.
// Each uses its storage system as a careful application would, with no caching of its own.
package target

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/workloads"
)

// Dir is a directory on a local disk or any mounted file system. Writes end with fsync.
type Dir struct {
	Path string
	// Uncached drops each written file from the kernel's page cache, so that the first read of the
	// file goes to the file system.
	Uncached bool
}

// open is like os.OpenFile, but keeps the file out of Go's poller. Registering with the poller
// would cost a FUSE mount one more request per file, and a local disk nothing.
func (d Dir) open(name string, flags int) (*os.File, error) {
	path := filepath.Join(d.Path, name)
	for {
		fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0o644)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		} else if err != unix.EINTR {
			return nil, &fs.PathError{Op: "open", Path: path, Err: err}
		}
	}
}

// Open implements workloads.Target.
func (d Dir) Open(_ context.Context, name string) (workloads.Reader, error) {
	return d.open(name, unix.O_RDONLY)
}

// Write implements workloads.Target.
func (d Dir) Write(ctx context.Context, name string, data *io.SectionReader) error {
	return d.write(ctx, name, unix.O_CREAT|unix.O_TRUNC, data)
}

// Append implements workloads.Appender.
func (d Dir) Append(ctx context.Context, name string, data *io.SectionReader) error {
	return d.write(ctx, name, unix.O_APPEND, data)
}

func (d Dir) write(ctx context.Context, name string, flags int, data io.Reader) error {
	f, err := d.open(name, unix.O_WRONLY|flags)
	if err != nil {
		return err
	}

	if err = copyData(ctx, f, data); err == nil {
		err = f.Sync()
	}
	if err == nil && d.Uncached {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // This is only advice.
	}
	return errors.Join(err, f.Close())
}

var buffers = sync.Pool{New: func() any { return new([1 << 20]byte) }}

// copyData copies data to w in writes of 1 MiB, until data or ctx ends.
func copyData(ctx context.Context, w io.Writer, data io.Reader) error {
	buf := buffers.Get().(*[1 << 20]byte)
	defer buffers.Put(buf)

	for ctx.Err() == nil {
		n, err := data.Read(buf[:])
		if n > 0 {
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
		}

		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// Stat implements workloads.Target.
func (d Dir) Stat(_ context.Context, name string) (int64, error) {
	info, err := os.Stat(filepath.Join(d.Path, name))
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// List implements workloads.Target.
func (d Dir) List(_ context.Context, dir string) ([]string, error) {
	f, err := d.open(dir, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(-1)
}

// Mkdir implements workloads.Target. The directory is private, so that on a shared file system no
// other user can redirect the workload with a symbolic link.
func (d Dir) Mkdir(_ context.Context, dir string) error {
	if err := os.Mkdir(filepath.Join(d.Path, dir), 0o700); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// Remove implements workloads.Target.
func (d Dir) Remove(_ context.Context, name string) error {
	return os.Remove(filepath.Join(d.Path, name))
}
