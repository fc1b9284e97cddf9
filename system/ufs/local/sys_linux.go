package local

import (
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

func renameExclusive(fromDir int, from string, toDir int, to string) error {
	return unix.Renameat2(fromDir, from, toDir, to, unix.RENAME_NOREPLACE)
}

// identify returns the identity of the open directory fd.
func identify(fd int) (identity, error) {
	var stx unix.Statx_t
	if unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_INO|unix.STATX_BTIME, &stx) != nil ||
		stx.Mask&unix.STATX_BTIME == 0 ||
		stx.Btime.Sec <= 0 {
		st, err := fstat(fd)
		return identity{inode: st.Ino}, err
	}
	return identity{stx.Ino, stx.Btime.Sec, stx.Btime.Nsec}, nil
}

// chmod sets the mode of name, without the setuid and setgid bits that safeMode rejects. It works
// through one descriptor, so the ownership check and the change apply to the same inode even if
// another program replaces the file concurrently. It needs no permission to read the file.
func (d directory) chmod(name string, mode uint32, uid, gid int) error {
	fd, err := d.open(name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()

	st, err := fstat(fd)
	if err != nil || isSymlink(st) {
		return err
	}
	// fchmod rejects O_PATH descriptors.
	return unix.Chmod("/proc/self/fd/"+strconv.Itoa(fd), safeMode(mode, st, uid, gid))
}

var hasProc = sync.OnceValue(func() bool { return unix.Access("/proc/self/fd", unix.F_OK) == nil })

// createUnnamed creates a file that inherits from d, but has no name until it is passed to link.
func (d directory) createUnnamed() (fd int, err error) {
	if !hasProc() {
		return -1, unix.ENOTSUP
	}
	return d.open(".", unix.O_WRONLY|unix.O_TMPFILE, 0o600)
}

// link gives a name in d to a file from createUnnamed.
func (d directory) link(fd int, name string) error {
	return unix.Linkat(unix.AT_FDCWD, "/proc/self/fd/"+strconv.Itoa(fd), d.fd, name, unix.AT_SYMLINK_FOLLOW)
}
