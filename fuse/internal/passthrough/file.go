package passthrough

import (
	"io"
	"os"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/client/fuseclient"
)

// kernelTick is the coarsest resolution of file timestamps.
const kernelTick = 10 * time.Millisecond

// File is a registered backing file. It is not safe for concurrent use.
type File struct {
	// File holds an exclusive flock, which lasts while the daemon, the supervisor or the kernel has
	// the file open.
	File *os.File
	ID   int32 // the kernel's backing ID

	// Mappable is set once the file has been opened with O_RDWR. It may then be written through a
	// shared mapping, which the daemon does not see.
	Mappable bool
	// Baseline is the file's fingerprint when it was last checked for writes through a mapping. A
	// different fingerprint means that there are new writes to flush.
	Baseline Fingerprint

	checks   *fuseclient.VerifiedSet // used to find the worker that caches the file
	inMemory bool
}

// Fingerprint is a value that changes when a file is written through a shared mapping.
//
// On a disk file system it is the mtime, which changes on the first write to a page after each
// writeback. In-memory file systems never write back, so for them it is a hash of the content.
type Fingerprint struct {
	modTimeNanos int64
	hash         uint64
}

func (f *File) attach(file *os.File) {
	var fs unix.Statfs_t
	err := unix.Fstatfs(int(file.Fd()), &fs)
	// If the file system type is unknown, fingerprint by hashing, which is slower but always
	// correct.
	f.File, f.inMemory = file, err != nil || fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC
}

// Fingerprint returns the fingerprint of a file of the given length. It waits for the next tick of
// the timestamp clock if necessary, so that any later write changes the result.
func (f *File) Fingerprint(length int64) (Fingerprint, error) {
	if f.inMemory {
		hash := xxhash.New()
		_, err := io.Copy(hash, io.NewSectionReader(f.File, 0, length))
		return Fingerprint{hash: hash.Sum64()}, err
	}

	info, err := f.File.Stat()
	if err != nil {
		return Fingerprint{}, err
	}

	time.Sleep(min(time.Until(info.ModTime().Add(kernelTick)), kernelTick))
	return Fingerprint{modTimeNanos: info.ModTime().UnixNano()}, nil
}

// InUse reports whether the file has any other open description, such as a mapping or the worker's
// descriptor. FUSE does not report mappings, so InUse tries to take a write lease (F_SETLEASE). The
// kernel grants such a lease only to a file's sole user.
func (f *File) InUse() bool {
	if _, err := unix.FcntlInt(f.File.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return true
	}
	_, err := unix.FcntlInt(f.File.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	return err != nil
}

// Code encodes or decodes the file for recovery. A decoded File needs Registry.Reattach.
func (f *File) Code(c *recovery.Codec) {
	recovery.Int(c, &f.ID)
	recovery.Int(c, &f.Baseline.modTimeNanos)
	recovery.Int(c, &f.Baseline.hash)
	c.Flags(&f.Mappable)
	worker := f.checks.Holder()
	c.Text(&worker)
	if c.Decoding() {
		f.checks = fuseclient.HeldBy(worker)
	}
}
