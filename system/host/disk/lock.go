package disk

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ErrLockLost is wrapped by the errors of a Lock whose file is no longer at its path.
var ErrLockLost = errors.New("the directory was emptied, unmounted or replaced while in use")

// Lock gives a process the exclusive use of a directory. It is safe for concurrent use.
//
// A lock belongs to a file and not to its path. Once that file is deleted or moved, another process
// can lock the same path and create files with the same names. The holder must therefore access
// the directory only through FS, and call Check before it relies on a write to an open file.
type Lock struct {
	files vfs.FS
	path  string
	held  io.Closer
	lost  atomic.Bool

	// These are nil on a simulated disk, which no other program uses.
	identity os.FileInfo // of the lock file, whose inode number is not reused while it is open
	release  func()      // undoes KeepFromCleanup
}

// LockDir locks the file with the given name in dir, and creates that file if necessary. It does
// not wait, and returns the errors of vfs.FS.Lock. The caller must close the Lock.
func LockDir(files vfs.FS, dir, name string) (*Lock, error) {
	path := files.PathJoin(dir, name)
	held, err := files.Lock(path)
	if err != nil {
		return nil, err
	}

	l := &Lock{files: files, path: path, held: held}
	if vfs.Root(files) != vfs.Default {
		return l, nil
	}

	l.identity, err = os.Stat(path)
	if err != nil {
		return nil, errors.Join(err, held.Close())
	}

	l.release = KeepFromCleanup(dir)
	return l, nil
}

// KeepFromCleanup keeps systemd-tmpfiles from removing old files below dir until release is called.
// That program skips a directory that has a flock; see tmpfiles.d(5). Errors are ignored, because
// some file systems have no locks.
func KeepFromCleanup(dir string) (release func()) {
	d, err := os.Open(dir)
	if err != nil {
		return func() {}
	}

	_ = syscall.Flock(int(d.Fd()), syscall.LOCK_SH|syscall.LOCK_NB)
	return func() { _ = d.Close() }
}

// Check returns nil if the lock file is still at its path, which takes one system call. Once it has
// returned ErrLockLost it always does, because another process may have used the directory.
func (l *Lock) Check() error {
	if l.identity == nil {
		return nil
	}

	info, err := os.Stat(l.path)
	gone := errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
	replaced := err == nil && !os.SameFile(info, l.identity)
	if gone || replaced {
		l.lost.Store(true)
	}

	if l.lost.Load() {
		return fmt.Errorf("lost the lock %s: %w", l.path, ErrLockLost)
	}
	return err
}

// Close releases the lock.
func (l *Lock) Close() error {
	if l.release != nil {
		l.release()
	}
	return l.held.Close()
}

// FS returns a file system whose operations on paths fail if Check does.
func (l *Lock) FS() vfs.FS {
	if _, real := l.files.(diskFS); real {
		return lockedFS{pinningFS{l.files, l.Check}, l}
	}
	return lockedFS{l.files, l}
}

// CheckExists returns an error if files is the FS of a Lock on a real disk, and either that lock is
// lost or nothing is at path. It suits a file that is often synced: after a Stat, Linux gives the
// next write a new timestamp, which made the journal's commits a quarter slower.
func CheckExists(files vfs.FS, path string) error {
	if reserved, ok := files.(*reserveFS); ok {
		files = reserved.FS
	}

	locked, ok := files.(lockedFS)
	if !ok || locked.lock.identity == nil {
		return nil
	}

	if err := locked.lock.Check(); err != nil {
		return err
	}
	if err := syscall.Access(path, syscall.F_OK); errors.Is(err, os.ErrNotExist) {
		return &os.PathError{Op: "access", Path: path, Err: err}
	}
	return nil
}

type lockedFS struct {
	vfs.FS
	lock *Lock
}

// open checks the lock before and after it opens a file. So even if this process is suspended in
// between, it never gets a file of the next holder.
func (f lockedFS) open(do func() (vfs.File, error)) (vfs.File, error) {
	if err := f.lock.Check(); err != nil {
		return nil, err
	}

	file, err := do()
	if err != nil {
		return nil, err
	}

	if err := f.lock.Check(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// Create implements vfs.FS.
func (f lockedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(func() (vfs.File, error) { return f.FS.Create(name, category) })
}

// Open implements vfs.FS.
func (f lockedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.open(func() (vfs.File, error) { return f.FS.Open(name, opts...) })
}

// OpenReadWrite implements vfs.FS.
func (f lockedFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.open(func() (vfs.File, error) { return f.FS.OpenReadWrite(name, category, opts...) })
}

// OpenDir implements vfs.FS.
func (f lockedFS) OpenDir(name string) (vfs.File, error) {
	return f.open(func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

// ReuseForWrite implements vfs.FS.
func (f lockedFS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(func() (vfs.File, error) { return f.FS.ReuseForWrite(from, to, category) })
}

// Link implements vfs.FS.
func (f lockedFS) Link(from, to string) error {
	if err := f.lock.Check(); err != nil {
		return err
	}
	return f.FS.Link(from, to)
}

// Rename implements vfs.FS.
func (f lockedFS) Rename(from, to string) error {
	if err := f.lock.Check(); err != nil {
		return err
	}
	return f.FS.Rename(from, to)
}

// Remove implements vfs.FS.
func (f lockedFS) Remove(name string) error {
	if err := f.lock.Check(); err != nil {
		return err
	}
	return f.FS.Remove(name)
}

// RemoveAll implements vfs.FS.
func (f lockedFS) RemoveAll(name string) error {
	if err := f.lock.Check(); err != nil {
		return err
	}
	return f.FS.RemoveAll(name)
}

// MkdirAll implements vfs.FS.
func (f lockedFS) MkdirAll(dir string, perm os.FileMode) error {
	if err := f.lock.Check(); err != nil {
		return err
	}
	return f.FS.MkdirAll(dir, perm)
}

// Lock implements vfs.FS.
func (f lockedFS) Lock(name string) (io.Closer, error) {
	if err := f.lock.Check(); err != nil {
		return nil, err
	}
	return f.FS.Lock(name)
}

// List implements vfs.FS.
func (f lockedFS) List(dir string) ([]string, error) {
	if err := f.lock.Check(); err != nil {
		return nil, err
	}
	return f.FS.List(dir)
}

// Stat implements vfs.FS.
func (f lockedFS) Stat(name string) (vfs.FileInfo, error) {
	if err := f.lock.Check(); err != nil {
		return nil, err
	}
	return f.FS.Stat(name)
}

// Unwrap implements vfs.FS.
func (f lockedFS) Unwrap() vfs.FS { return f.FS }
