package host

import (
	"io/fs"
	"syscall"
)

// StampOf returns the stamp in info. It returns false if info does not come from a real file.
func StampOf(info fs.FileInfo) (FileStamp, bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return FileStamp{}, false
	}
	return stampOf(s), true
}

// StampAt returns the stamp and length of the open file fd.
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
