package memfs

import (
	"io"
	"os"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// file is an open file or directory.
type file struct {
	n        *node // nil after Close, so that later use panics
	offset   int64
	writable bool
}

// Close implements vfs.File. It panics if called twice, so that the simulator finds the bug.
func (f *file) Close() error {
	if f.n == nil {
		panic("memfs: file closed twice")
	}
	f.n = nil
	return nil
}

// Read implements vfs.File.
func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.offset)
	f.offset += int64(n)
	if n > 0 {
		return n, nil
	}
	return 0, err
}

// ReadAt implements vfs.File.
func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	if f.n.isDir() {
		return 0, syscall.EISDIR
	}

	left := f.n.size() - int(offset)
	if left <= 0 {
		return 0, io.EOF
	}

	f.n.read(p[:min(left, len(p))], int(offset))
	if left < len(p) {
		return left, io.EOF
	}
	return len(p), nil
}

// Write implements vfs.File.
func (f *file) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, f.offset)
	f.offset += int64(n)
	return n, err
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	if f.n.isDir() || !f.writable {
		return 0, syscall.EBADF
	}
	f.n.write(p, int(offset))
	return len(p), nil
}

// Truncate sets the file's length, like os.File.Truncate.
func (f *file) Truncate(length int64) error {
	if f.n.isDir() || !f.writable {
		return syscall.EBADF
	}
	f.n.truncate(int(length))
	return nil
}

// Stat implements vfs.File. The name is empty, to save memory with millions of open files.
func (f *file) Stat() (vfs.FileInfo, error) { return info{"", f.n.size(), f.n.isDir()}, nil }

// Sync implements vfs.File.
func (f *file) Sync() error {
	f.n.sync()
	return nil
}

// SyncData implements vfs.File.
func (f *file) SyncData() error { return f.Sync() }

// SyncTo implements vfs.File. It is a no-op, which is allowed because SyncTo does not guarantee
// durability.
func (*file) SyncTo(int64) (fullSync bool, err error) { return false, nil }

// Prefetch implements vfs.File.
func (*file) Prefetch(_, _ int64) error { return nil }

// Preallocate implements vfs.File.
func (*file) Preallocate(_, _ int64) error { return nil }

// Fd implements vfs.File.
func (*file) Fd() uintptr { return vfs.InvalidFd }

// info is a snapshot of a node's metadata.
type info struct {
	name string
	size int
	dir  bool
}

// Name implements vfs.FileInfo.
func (i info) Name() string { return i.name }

// Size implements vfs.FileInfo.
func (i info) Size() int64 { return int64(i.size) }

// IsDir implements vfs.FileInfo.
func (i info) IsDir() bool { return i.dir }

// Mode implements vfs.FileInfo.
func (i info) Mode() os.FileMode {
	if i.dir {
		return os.ModeDir | 0o755
	}
	return 0o755
}

// ModTime implements vfs.FileInfo.
func (info) ModTime() time.Time { return time.Time{} }

// DeviceID implements vfs.FileInfo.
func (info) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }

// Sys implements vfs.FileInfo.
func (info) Sys() any { return nil }

// DropUnsynced discards what was written to an open file of this package since its last sync. The
// file keeps its length; bytes that were never synced read as zeros.
func DropUnsynced(f vfs.File) {
	n := f.(*file).n
	if n.body == nil {
		n.unpack()
	}
	clear(n.data[copy(n.data, n.synced):])
}
