package disk

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Everything that is written to a host's disk is private: the journal and the inode store hold
// credentials, and tiers hold the contents of every user's files.
const (
	privateDirMode  = 0o700
	privateFileMode = 0o600
)

// MakePrivateDir creates dir and its parents. On a real disk it also removes the permissions of
// group and others from an existing directory that is empty. One that has entries may be shared
// with other programs, for example after a mistake in the configuration.
//
// It leaves the mode of a sticky directory such as /tmp or /dev/shm alone, and that of a directory
// that the process may not change, such as a volume that belongs to root. Files and directories
// created inside are private in any case.
func MakePrivateDir(files vfs.FS, dir string) error {
	if err := files.MkdirAll(dir, privateDirMode); err != nil {
		return err
	}
	if _, real := files.(diskFS); !real {
		return nil
	}
	info, err := os.Stat(dir)
	if err != nil || info.Mode().Perm()&^privateDirMode == 0 || info.Mode()&fs.ModeSticky != 0 {
		return err
	}
	names, err := files.List(dir)
	if err != nil || slices.ContainsFunc(names, func(name string) bool { return name != "lost+found" }) {
		return err
	}
	if err := os.Chmod(dir, privateDirMode); !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EROFS) {
		return err
	}
	return nil
}

// MkdirAll implements vfs.FS.
func (d diskFS) MkdirAll(dir string, perm os.FileMode) error {
	return d.FS.MkdirAll(dir, perm&privateDirMode)
}

// Create implements vfs.FS.
func (d diskFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, category)
	if err == nil {
		makePrivate(f)
	}
	return f, err
}

// Lock implements vfs.FS.
func (d diskFS) Lock(name string) (io.Closer, error) {
	lock, err := d.FS.Lock(name)
	if err == nil {
		_ = os.Chmod(name, privateFileMode) // See makePrivate.
	}
	return lock, err
}

// makePrivate sets the mode of a file that vfs has created with mode 0666. A file that is private
// already is not touched, because chmod changes its FileStamp. Errors are ignored: some file
// systems have no modes, and the directory is private too.
func makePrivate(f vfs.File) {
	var s syscall.Stat_t
	if fd := int(f.Fd()); syscall.Fstat(fd, &s) == nil && s.Mode&0o077 != 0 {
		_ = syscall.Fchmod(fd, privateFileMode)
	}
}
