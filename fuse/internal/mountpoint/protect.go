package mountpoint

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const immutableFlag = 0x10 // FS_IMMUTABLE_FL

// Protect makes the directory beneath any mounts at path immutable, as chattr +i does. While
// nothing is mounted there, even root then cannot create files in it. It needs root, and a file
// system with that attribute. It returns whether the directory was not protected before.
func Protect(path string) (changed bool, err error) { return setImmutable(path, true) }

// Unprotect undoes Protect.
func Unprotect(path string) error {
	_, err := setImmutable(path, false)
	return err
}

func setImmutable(path string, immutable bool) (changed bool, err error) {
	dir, err := openBeneath(path)
	if err != nil {
		return false, err
	}
	defer dir.Close()

	flags, err := unix.IoctlGetUint32(int(dir.Fd()), unix.FS_IOC_GETFLAGS)
	if err != nil || (flags&immutableFlag != 0) == immutable {
		return false, err
	}

	if immutable && hasEntries(dir) {
		return false, errors.New("the directory is not empty")
	}

	err = unix.IoctlSetPointerInt(int(dir.Fd()), unix.FS_IOC_SETFLAGS, int(flags^immutableFlag))
	return err == nil, err
}

// hasEntries reports whether dir, which has just been opened, is known not to be empty.
func hasEntries(dir *os.File) bool {
	names, _ := dir.Readdirnames(1)
	return len(names) > 0
}

// openBeneath opens the directory that the mounts at path hide. It sends them no request.
func openBeneath(path string) (*os.File, error) {
	point, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(point)

	path, err = os.Readlink(fmt.Sprint("/proc/self/fd/", point))
	if err != nil {
		return nil, err
	}

	// A clone of the parent has none of the mounts below it.
	parent, err := unix.OpenTree(unix.AT_FDCWD, filepath.Dir(path), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(parent)

	const flags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	fd, err := unix.Openat(parent, filepath.Base(path), flags, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}
