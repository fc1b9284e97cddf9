//go:build !linux

package local

import (
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/ufs"
)

const (
	searchOnly = unix.O_RDONLY
	omitTime   = -2 // UTIME_OMIT on macOS and FreeBSD
)

// Only Linux lets a program bypass the caches of an NFS client.

func statCurrent(dir int, name string, flags int) (*unix.Stat_t, error) {
	st := new(unix.Stat_t)
	return st, ignoringEINTR(func() error { return unix.Fstatat(dir, name, st, flags) })
}

func fstat(fd int) (*unix.Stat_t, error) {
	st := new(unix.Stat_t)
	return st, ignoringEINTR(func() error { return unix.Fstat(fd, st) })
}

func (directory) revalidate(string) error { return nil }

func dropCachedListing(int) {}

func (directory) isNFS() bool { return false }

func hasWriter(int) bool { return false }

func (directory) nfsOptions() nfsOptions { return nil }

func (directory) syncUnreadable() error { return unix.EACCES }

func renameExclusive(int, string, int, string) error { return unix.ENOSYS }

func identifyByBirth(int, string) (identity, bool) { return identity{}, false }

// identify returns the identity of the open directory fd.
func identify(fd int) (identity, error) {
	st, err := fstat(fd)
	return identity{inode: st.Ino}, err
}

// chmod sets the mode of name, without the setuid and setgid bits that safeMode rejects. It works
// through one descriptor, so the ownership check and the change apply to the same inode even if
// another program replaces the file concurrently.
func (d directory) chmod(name string, mode uint32, uid, gid int) error {
	fd, err := d.open(name, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	return fchmodSafely(fd, mode, uid, gid)
}

func (directory) createUnnamed() (fd int, err error) { return -1, unix.ENOTSUP }

func (directory) link(int, string) error { return unix.ENOTSUP }

// Only Linux presents ACLs as extended attributes.

func (*Store) addACLs(*ufs.Entry, directory) error { return nil }

func (*Store) effectiveMode(_ int, mode uint32) (uint32, error) { return mode, nil }

func keepACL(int, directory, string) (kept bool, err error) { return true, nil }
