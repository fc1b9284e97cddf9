package host

import (
	"errors"
	"io/fs"
	"syscall"

	"golang.org/x/sys/unix"
)

// lockedElsewhere takes the file's lock, or tells that another descriptor has it.
func lockedElsewhere(fd uintptr) bool {
	return errors.Is(unix.Flock(int(fd), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

func unlock(fd uintptr) { _ = unix.Flock(int(fd), unix.LOCK_UN) }

// StampOf is the stamp of a file of the machine's; false for any other.
func StampOf(info fs.FileInfo) (FileStamp, bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return FileStamp{}, false
	}
	return stampOf(s), true
}

// StampAt is the stamp and the length of what a descriptor has open.
func StampAt(fd int) (stamp FileStamp, length int64, ok bool) {
	var s syscall.Stat_t
	if syscall.Fstat(fd, &s) != nil {
		return FileStamp{}, 0, false
	}
	return stampOf(&s), s.Size, true
}

func stampOf(s *syscall.Stat_t) FileStamp {
	return FileStamp{Device: s.Dev, Inode: s.Ino, Changed: s.Ctim.Nano()}
}
