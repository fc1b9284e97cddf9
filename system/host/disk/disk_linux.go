package disk

import (
	"errors"
	"io/fs"
	"syscall"

	"golang.org/x/sys/unix"
)

// punchHole frees the space of a range, which then reads as zeros. The file's length is unchanged.
func punchHole(fd uintptr, offset, length int64) error {
	return unix.Fallocate(int(fd), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
}

// lockedElsewhere tries to take an exclusive flock, and reports whether another descriptor holds
// it.
func lockedElsewhere(fd uintptr) bool {
	return errors.Is(unix.Flock(int(fd), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

func unlock(fd uintptr) { _ = unix.Flock(int(fd), unix.LOCK_UN) }

// preallocate reserves space for a range. It does nothing if the file system cannot.
func preallocate(fd uintptr, offset, length int64) error {
	if err := unix.Fallocate(int(fd), unix.FALLOC_FL_KEEP_SIZE, offset, length); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil
}

// Claim shows the other users of a file that the caller is about to modify it. The claim is a write
// lock, which only a descriptor that is open for writing can take. It ends with that descriptor.
func Claim(fd uintptr) error {
	return unix.FcntlFlock(fd, unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
}

// Claimed reports whether another descriptor of the file holds a Claim.
func Claimed(fd uintptr) bool {
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	return unix.FcntlFlock(fd, unix.F_OFD_GETLK, &lock) == nil && lock.Type == unix.F_WRLCK
}

// Allocation returns the disk space that a file takes, and the unit in which PunchHole frees it. ok
// is false if those are unknown.
func Allocation(info fs.FileInfo) (bytes, unitBytes int64, ok bool) {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return stat.Blocks * 512, int64(stat.Blksize), true //nolint:unconvert // Its type depends on the architecture.
}
