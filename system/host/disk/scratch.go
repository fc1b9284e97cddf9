package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/host/trust"
)

// ScratchFile is a file that is read, written and truncated at any offset, and never synced. Its
// content survives the process, but not a power loss.
type ScratchFile interface {
	plainScratch
	HolePuncher
}

type plainScratch interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Sync() error
	Truncate(length int64) error
	// Preallocate reserves disk space for a range, without changing the file's length.
	Preallocate(offset, length int64) error
}

// CreateScratch creates a file that only this user can read. It fails if the name exists.
func CreateScratch(files vfs.FS, name string) (ScratchFile, error) {
	return openScratch(files, name, true)
}

// OpenScratch opens an existing file. It does not follow a symbolic link.
func OpenScratch(files vfs.FS, name string) (ScratchFile, error) {
	return openScratch(files, name, false)
}

func openScratch(files vfs.FS, name string, create bool) (ScratchFile, error) {
	if _, real := files.(diskFS); real {
		return openRealScratch(name, create)
	}

	if _, err := files.Stat(name); err == nil && create {
		return nil, &fs.PathError{Op: "create", Path: name, Err: fs.ErrExist}
	} else if err != nil && !create {
		return nil, err
	}

	file, err := files.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}

	scratch, ok := file.(plainScratch)
	if !ok {
		_ = file.Close()
		return nil, fmt.Errorf("open %s: the file system cannot truncate files", name)
	}
	return zeroingScratch{scratch}, nil
}

// zeroingScratch is a ScratchFile on a simulated disk, which has no holes.
type zeroingScratch struct{ plainScratch }

// PunchHole implements HolePuncher by writing zeros.
func (f zeroingScratch) PunchHole(offset, length int64) error {
	zeros := make([]byte, length)
	n, err := f.ReadAt(zeros, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	} else if n == 0 {
		return nil
	}

	clear(zeros)
	_, err = f.WriteAt(zeros[:n], offset)
	return err
}

// realScratch holds a shared flock, by which IsAbandoned recognizes that the file is open.
type realScratch struct{ *os.File }

func openRealScratch(name string, create bool) (ScratchFile, error) {
	flags := os.O_RDWR | syscall.O_NOFOLLOW
	if create {
		flags |= os.O_CREATE | os.O_EXCL
	}

	file, err := os.OpenFile(name, flags, privateFileMode)
	if err != nil {
		return nil, err
	}

	_ = syscall.Flock(int(file.Fd()), syscall.LOCK_SH) // Some file systems have no locks.
	return realScratch{file}, nil
}

// WriteAt implements io.WriterAt. It writes at most writePieceBytes at a time.
func (f realScratch) WriteAt(p []byte, offset int64) (int, error) {
	return writeInPieces(f.File, p, offset)
}

// PunchHole implements HolePuncher.
func (f realScratch) PunchHole(offset, length int64) error { return punchHole(f.Fd(), offset, length) }

// Preallocate implements ScratchFile.
func (f realScratch) Preallocate(offset, length int64) error {
	return preallocate(f.Fd(), offset, length)
}

// ScratchInfo describes a scratch file.
type ScratchInfo struct {
	Length    int64
	DiskBytes int64 // the space that the file occupies
}

// StatScratch describes the named file. It returns false unless that is a regular file of this
// user.
func StatScratch(files vfs.FS, name string) (ScratchInfo, bool) {
	if _, real := files.(diskFS); !real {
		info, err := files.Stat(name)
		if err != nil || info.IsDir() {
			return ScratchInfo{}, false
		}
		return ScratchInfo{Length: info.Size(), DiskBytes: info.Size()}, true
	}

	var s syscall.Stat_t
	if syscall.Lstat(name, &s) != nil || s.Mode&syscall.S_IFMT != syscall.S_IFREG || int(s.Uid) != os.Geteuid() {
		return ScratchInfo{}, false
	}
	return ScratchInfo{Length: s.Size, DiskBytes: s.Blocks * 512}, true
}

// IsAbandoned reports whether no process has the named scratch file open. It reports false if that
// cannot be determined, as on a file system without locks or on a simulated disk.
func IsAbandoned(files vfs.FS, name string) bool {
	if _, real := files.(diskFS); !real {
		return false
	}

	file, err := os.OpenFile(name, os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer file.Close()

	return syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}

// StagingPattern matches the names of the scratch files in which a FUSE mount stages writes.
const StagingPattern = "forebay-*.staged"

// HandoverName returns the name that a staging file must be given before a worker takes it as the
// cached data of a version. Only its owner can rename it, so that shows the owner's consent.
func HandoverName(name string, inode, version uint64) string {
	suffix := fmt.Sprintf("-%d-%d.staged", inode, version)
	return strings.TrimSuffix(strings.TrimSuffix(name, suffix), ".staged") + suffix
}

// CanTakeOver reports whether name is a staging file of this user, without other links, that can be
// renamed into dir. It also returns its length.
func CanTakeOver(files vfs.FS, name, dir string) (length int64, ok bool) {
	var s syscall.Stat_t
	staged, _ := filepath.Match(StagingPattern, filepath.Base(name))
	if vfs.Root(files) != vfs.Root(Real) || !staged || !filepath.IsAbs(name) || syscall.Lstat(name, &s) != nil {
		return 0, false
	}
	if s.Mode&syscall.S_IFMT != syscall.S_IFREG || int(s.Uid) != os.Geteuid() || s.Nlink != 1 {
		return 0, false
	}

	// No other user may be able to swap the file, and a file in an under store is never taken.
	if trust.CheckPath(name) != nil || !statedir.IsMarked(unix.AT_FDCWD, filepath.Dir(name)) {
		return 0, false
	}

	// Even within one file system, a rename cannot cross mounts. Linux checks that before it looks
	// for the file.
	const missing = ".forebay-missing"
	err := os.Rename(filepath.Join(filepath.Dir(name), missing), filepath.Join(dir, missing))
	return s.Size, errors.Is(err, fs.ErrNotExist)
}
