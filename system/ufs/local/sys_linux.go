package local

import (
	"errors"
	"strconv"
	"strings"
	"sync"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

const (
	// searchOnly opens a directory without the right to list it.
	searchOnly = unix.O_PATH
	omitTime   = unix.UTIME_OMIT
)

// statCurrent is like fstatat(2), but makes a network file system ask its server.
func statCurrent(dir int, name string, flags int) (*unix.Stat_t, error) {
	var x unix.Statx_t
	err := ignoringEINTR(func() error {
		return unix.Statx(dir, name, flags|unix.AT_STATX_FORCE_SYNC|unix.AT_NO_AUTOMOUNT, unix.STATX_BASIC_STATS, &x)
	})
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) { // before Linux 4.11, or under a seccomp filter
		st := new(unix.Stat_t)
		return st, ignoringEINTR(func() error { return unix.Fstatat(dir, name, st, flags) })
	}

	st := &unix.Stat_t{
		Dev: unix.Mkdev(x.Dev_major, x.Dev_minor), Ino: x.Ino, Mode: uint32(x.Mode), Uid: x.Uid, Gid: x.Gid,
		Size: int64(x.Size), Atim: timespec(x.Atime), Mtim: timespec(x.Mtime), Ctim: timespec(x.Ctime),
	}
	setField(&st.Nlink, int64(x.Nlink))
	return st, err
}

func timespec(t unix.StatxTimestamp) (s unix.Timespec) {
	setField(&s.Sec, t.Sec)
	setField(&s.Nsec, int64(t.Nsec))
	return s
}

// setField sets a field whose type depends on the architecture.
func setField[T int32 | int64 | uint32 | uint64](field *T, value int64) { *field = T(value) }

// fstat returns the current attributes of an open file.
func fstat(fd int) (*unix.Stat_t, error) { return statCurrent(fd, "", unix.AT_EMPTY_PATH) }

// revalidate makes an NFS client check what it has cached about name.
//
// The client keeps names until their directory's ctime changes, which with NFSv3 misses a second
// change within one tick of the server's clock. But it always looks up a name that exists and is to
// be created. So revalidate tries to link the directory to that name, which can never succeed.
func (d directory) revalidate(name string) error {
	_, err := fstat(d.fd)
	_ = unix.Linkat(d.fd, ".", d.fd, name, 0)
	return err
}

// dropCachedListing makes an NFS client read the open directory fd from the server.
func dropCachedListing(fd int) { _ = unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) }

func (d directory) isNFS() bool {
	var fs unix.Statfs_t
	return unix.Fstatfs(d.fd, &fs) == nil && fs.Type == unix.NFS_SUPER_MAGIC
}

// hasWriter reports whether a process of this machine has the file fd open for writing, in which
// case the kernel refuses a read lease. Only the file's owner and root may ask for one.
func hasWriter(fd int) bool {
	var fs unix.Statfs_t
	if unix.Fstatfs(fd, &fs) != nil {
		return false
	}

	switch uint32(fs.Type) {
	case unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC:
		return false // These also refuse a lease whenever the server has not delegated the file.
	}

	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK)
	if err == nil {
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK) // Closing fd ends it too.
	}
	return errors.Is(err, unix.EAGAIN)
}

// nfsOptions returns nil unless d is on NFS.
func (d directory) nfsOptions() nfsOptions {
	st, err := fstat(d.fd)
	if err != nil || !d.isNFS() {
		return nil
	}

	mounts, _ := mountinfo.GetMounts(nil) // Without a mount table, nothing is known.
	for _, m := range mounts {
		if unix.Mkdev(uint32(m.Major), uint32(m.Minor)) == st.Dev {
			return strings.Split(m.VFSOptions, ",")
		}
	}

	return nil
}

// syncUnreadable is sync for a directory that this process may change but not list, and so cannot
// pass to fsync(2).
func (d directory) syncUnreadable() error {
	fd, err := d.createUnnamed()
	if errors.Is(err, unix.ENOTSUP) { // A file server makes each change of a directory durable.
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()

	return unix.Syncfs(fd)
}

func renameExclusive(fromDir int, from string, toDir int, to string) error {
	return unix.Renameat2(fromDir, from, toDir, to, unix.RENAME_NOREPLACE)
}

// identify returns the identity of the open directory fd.
func identify(fd int) (identity, error) {
	if id, ok := identifyByBirth(fd, ""); ok {
		return id, nil
	}
	st, err := fstat(fd)
	return identity{inode: st.Ino}, err
}

// identifyByBirth returns the identity of name in the directory fd, or of fd itself if name is
// empty. It reports whether the file system has a creation time for it.
func identifyByBirth(fd int, name string) (identity, bool) {
	var stx unix.Statx_t
	err := unix.Statx(fd, name, unix.AT_EMPTY_PATH|unix.AT_NO_AUTOMOUNT, unix.STATX_INO|unix.STATX_BTIME, &stx)
	known := err == nil && stx.Mask&unix.STATX_BTIME != 0 && stx.Btime.Sec > 0
	return identity{stx.Ino, stx.Btime.Sec, stx.Btime.Nsec}, known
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
