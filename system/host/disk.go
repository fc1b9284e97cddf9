package host

import (
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// diskFS is the machine's file system, whose read-write files can also punch holes. Files opened in other ways cannot: nothing
// but the stores of pages, which open theirs for both, gives space back.
type diskFS struct{ vfs.FS }

// newDiskFS wraps fs, which must be one of real files: holes are punched by their descriptors.
func newDiskFS(fs vfs.FS) vfs.FS { return diskFS{fs} }

// OpenReadWrite implements vfs.FS. Its file is a HolePuncher.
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

// diskFile is a file with a descriptor.
type diskFile struct {
	vfs.File

	mu     sync.Mutex
	guards int // that hold the file's lock together: it belongs to the descriptor
}

// writePieceBytes is what the kernel gets to write at a time. It takes memory for its cache in pieces as large as the writes: ones of a
// megabyte come from large free blocks, which a virtual machine's host has mostly taken back and has to find anew, page by page. Loading
// files into workers took twice the CPU time with whole pages, and a fifth more than this with pieces of 32 KiB.
const writePieceBytes = 128 << 10

// WriteAt implements vfs.File.
// It writes in pieces. n is what was written of all of them when one fails, as with a single write that was cut short.
func (f *diskFile) WriteAt(p []byte, offset int64) (n int, err error) {
	for {
		piece := p[n:min(len(p), n+writePieceBytes)]
		wrote, err := f.File.WriteAt(piece, offset+int64(n))
		if n += wrote; err != nil || n >= len(p) {
			return n, err
		}
	}
}

// PunchHole implements HolePuncher.
// The file must be open. An error is the system's own; where the system has no call for it, nothing happens.
func (f *diskFile) PunchHole(offset, length int64) error { return punchHole(f.Fd(), offset, length) }

// Guard implements Lendable.
// Where files cannot be locked nobody can have lent one.
func (f *diskFile) Guard() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.guards == 0 && lockedElsewhere(f.Fd()) {
		return false
	}
	f.guards++
	return true
}

// Unguard implements Lendable.
func (f *diskFile) Unguard() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.guards--; f.guards == 0 {
		unlock(f.Fd())
	}
}
