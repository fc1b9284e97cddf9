package disk

import (
	"errors"
	"os"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ReserveName is the name of the file that holds a Reserve.
const ReserveName = "RESERVE"

const (
	// reserveShare limits a reserve to a part of a small disk.
	reserveShare = 8
	// reserveStepBytes is the least that a Reserve releases at a time. It is small, because the
	// program that has filled the disk may take what is left over.
	reserveStepBytes = 32 << 10
)

// IsFull reports whether err means that a disk, or the user's quota on it, is full.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// Reserve is a file that occupies disk space, so that important writes can have that space when the
// disk is full. It holds no data. It is safe for concurrent use.
type Reserve struct {
	files    vfs.FS
	dir      string
	maxBytes int64

	mu sync.Mutex // serializes changes of the file
}

// NewReserve returns the reserve of a directory. Only Refill creates the file. On a simulated disk,
// a reserve stays empty.
func NewReserve(files vfs.FS, dir string, maxBytes int64) *Reserve {
	return &Reserve{files: files, dir: dir, maxBytes: maxBytes}
}

func (r *Reserve) path() string { return r.files.PathJoin(r.dir, ReserveName) }

// heldBytes returns the length of the file, or 0.
func (r *Reserve) heldBytes() int64 {
	info, err := r.files.Stat(r.path())
	if err != nil {
		return 0
	}
	return info.Size()
}

// Refill grows the reserve, as far as that leaves as much free as a whole reserve takes. It reports
// whether the reserve and the free space together are less than half of a whole reserve. The caller
// must hold the directory's lock.
func (r *Reserve) Refill() (low bool) {
	usage, err := r.files.GetDiskUsage(r.dir)
	if err != nil || usage.TotalBytes == 0 || vfs.Root(r.files) != vfs.Default {
		return false
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	whole := int64(min(uint64(r.maxBytes), usage.TotalBytes/reserveShare))
	free := int64(min(usage.AvailBytes, 2*uint64(whole)))
	held := r.heldBytes()
	if growth := min(whole-held, free-whole); growth > 0 {
		_ = r.grow(held, growth) // The next call tries again.
	}
	return held+free < whole/2
}

// grow allocates bytes more before it lengthens the file, so that the length never overstates the
// reserve.
func (r *Reserve) grow(held, bytes int64) error {
	f, err := os.OpenFile(r.path(), os.O_WRONLY|os.O_CREATE|syscall.O_NOFOLLOW, privateFileMode)
	if err != nil {
		return err
	}
	defer f.Close()

	if err := preallocate(f.Fd(), held, bytes); err != nil {
		return errors.Join(err, f.Truncate(held))
	}
	return f.Truncate(held + bytes)
}

// release returns up to the given bytes to the disk, and reports whether there were any.
func (r *Reserve) release(bytes int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	held := r.heldBytes()
	return held > 0 && os.Truncate(r.path(), max(held-bytes, 0)) == nil
}

// retry calls do until it has not found the disk full, or the reserve is used up.
func (r *Reserve) retry(bytes int, do func() error) error {
	for {
		err := do()
		if !IsFull(err) || !r.release(max(int64(bytes), reserveStepBytes)) {
			return err
		}
	}
}

// FS returns a file system like files, in which creating and writing the files that match draws on
// the reserve when the disk is full. If r is nil, it returns files.
func (r *Reserve) FS(files vfs.FS, match func(name string) bool) vfs.FS {
	if r == nil {
		return files
	}
	return &reserveFS{files, r, match} // Pebble compares file systems.
}

type reserveFS struct {
	vfs.FS
	reserve *Reserve
	match   func(name string) bool
}

// Create implements vfs.FS.
func (f *reserveFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(name, func() (vfs.File, error) { return f.FS.Create(name, category) })
}

// OpenReadWrite implements vfs.FS.
func (f *reserveFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.open(name, func() (vfs.File, error) { return f.FS.OpenReadWrite(name, c, opts...) })
}

// Unwrap implements vfs.FS.
func (f *reserveFS) Unwrap() vfs.FS { return f.FS }

func (f *reserveFS) open(name string, open func() (vfs.File, error)) (file vfs.File, err error) {
	if !f.match(name) {
		return open()
	}

	err = f.reserve.retry(0, func() (err error) {
		file, err = open()
		return err
	})
	if err != nil {
		return nil, err
	}
	return reserveFile{file, f.reserve}, nil
}

// reserveFile repeats writes, but never a sync: after a failed one, the kernel may have dropped the
// data.
type reserveFile struct {
	vfs.File
	reserve *Reserve
}

// Write implements vfs.File.
func (f reserveFile) Write(p []byte) (written int, err error) {
	err = f.reserve.retry(len(p), func() error {
		n, err := f.File.Write(p[written:])
		written += n
		return err
	})
	return written, err
}

// WriteAt implements vfs.File.
func (f reserveFile) WriteAt(p []byte, offset int64) (n int, err error) {
	err = f.reserve.retry(len(p), func() (err error) {
		n, err = f.File.WriteAt(p, offset)
		return err
	})
	return n, err
}
