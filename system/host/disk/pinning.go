package disk

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// pinningFS is the real file system, on which an operation that can destroy a file opens that
// file's directory, calls check, and then works relative to the descriptor. So it spares a
// directory that has taken the same path since the check, however long the process was suspended.
type pinningFS struct {
	vfs.FS
	check func() error
}

// Remove implements vfs.FS.
func (f pinningFS) Remove(name string) error { return f.remove(name, (*os.Root).Remove) }

// RemoveAll implements vfs.FS.
func (f pinningFS) RemoveAll(name string) error {
	if err := f.remove(name, (*os.Root).RemoveAll); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func (f pinningFS) remove(name string, do func(*os.Root, string) error) error {
	dir, err := os.OpenRoot(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer dir.Close()

	if err := f.check(); err != nil {
		return err
	}
	return do(dir, filepath.Base(name))
}

// Rename implements vfs.FS.
func (f pinningFS) Rename(from, to string) error {
	source, err := os.Open(filepath.Dir(from))
	if err != nil {
		return err
	}
	defer source.Close()

	target, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer target.Close()

	if err := f.check(); err != nil {
		return err
	}

	for {
		err := unix.Renameat(int(source.Fd()), filepath.Base(from), int(target.Fd()), filepath.Base(to))
		if err == nil {
			return nil
		} else if !errors.Is(err, unix.EINTR) {
			return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
		}
	}
}

// Create implements vfs.FS.
func (f pinningFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return f.OpenReadWrite(name, category)
}

// ReuseForWrite implements vfs.FS.
func (f pinningFS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.Rename(from, to); err != nil {
		return nil, err
	}
	return f.OpenReadWrite(to, category)
}

// Unwrap implements vfs.FS.
func (f pinningFS) Unwrap() vfs.FS { return f.FS }
