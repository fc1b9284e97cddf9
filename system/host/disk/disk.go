// Package disk gives servers access to a host's file system, in the form of Pebble's vfs.FS. It is
// separate from package host so that clients do not link Pebble.
package disk

import (
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host"
)

// Real is the machine's file system. Files and directories that it creates are private to the user.
var Real vfs.FS = diskFS{vfs.Default}

// Of returns the file system of h.
func Of(h host.Host) vfs.FS {
	if fs := h.FileSystem(); fs != nil {
		return fs.(vfs.FS)
	}
	return Real
}

// HolePuncher is implemented by files that can free the disk space of a byte range.
type HolePuncher interface {
	PunchHole(offset, length int64) error
}

// WriteBacker is implemented by files that are backed by the kernel's page cache.
type WriteBacker interface {
	// WriteBack writes a range to disk, waits for that, and drops it from the page cache. It does
	// not make the range durable.
	WriteBack(offset, length int64) error
}

// Guarder is implemented by files that a FUSE mount on the same machine may use as passthrough
// backing files. The mount holds an exclusive flock on the file while it uses it.
type Guarder interface {
	// Guard prevents passthrough use of the file until Unguard. It returns false if the file is
	// already in such use, in which case the caller must not modify it.
	Guard() bool
	Unguard()
}

// diskFS is the real file system. Files opened with OpenReadWrite, as the block store does, also
// implement HolePuncher, WriteBacker and Guarder.
type diskFS struct{ vfs.FS }

// OpenReadWrite implements vfs.FS.
func (d diskFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name, category, opts...)
	if err != nil {
		return nil, err
	}
	makePrivate(f)
	return &diskFile{File: f}, nil
}

// Unwrap implements vfs.FS.
func (d diskFS) Unwrap() vfs.FS { return d.FS }

// diskFile is a file opened with OpenReadWrite.
type diskFile struct {
	vfs.File

	// writing makes concurrent writers sleep. They would spin on the kernel's lock of the inode.
	writing sync.Mutex

	mu     sync.Mutex
	guards int // number of Guard calls that share the descriptor's flock
}

// writePieceBytes limits the size of one pwrite. The kernel allocates page-cache folios as large as
// the write, and large folios are slow to fault in on a virtual machine. Compared with this size, 1
// MiB writes doubled the CPU time of loading files, and 32 KiB writes raised it by a fifth.
const writePieceBytes = 128 << 10

// WriteAt implements vfs.File. It writes at most writePieceBytes at a time.
func (f *diskFile) WriteAt(p []byte, offset int64) (int, error) {
	f.writing.Lock()
	defer f.writing.Unlock()
	return writeInPieces(f.File, p, offset)
}

func writeInPieces(w io.WriterAt, p []byte, offset int64) (n int, err error) {
	for {
		piece := p[n:min(len(p), n+writePieceBytes)]
		wrote, err := w.WriteAt(piece, offset+int64(n))
		n += wrote
		if err != nil || n >= len(p) {
			return n, err
		}
	}
}

// PunchHole implements HolePuncher. It does nothing on systems other than Linux.
func (f *diskFile) PunchHole(offset, length int64) error { return punchHole(f.Fd(), offset, length) }

// Guard implements Guarder.
func (f *diskFile) Guard() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.guards == 0 && lockedElsewhere(f.Fd()) {
		return false
	}
	f.guards++
	return true
}

// Unguard implements Guarder.
func (f *diskFile) Unguard() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.guards--
	if f.guards == 0 {
		unlock(f.Fd())
	}
}
