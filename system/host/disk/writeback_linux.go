package disk

import (
	"errors"

	"golang.org/x/sys/unix"
)

// WriteBack implements WriteBacker. Pages that are mapped, dirty again or on tmpfs stay in memory.
func (f *diskFile) WriteBack(offset, length int64) error { return writeBack(f.Fd(), offset, length) }

// WriteBack implements WriteBacker. The file may be closed meanwhile.
func (f realScratch) WriteBack(offset, length int64) (err error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}

	closed := raw.Control(func(fd uintptr) { err = writeBack(fd, offset, length) })
	return errors.Join(err, closed)
}

func writeBack(fd uintptr, offset, length int64) error {
	if err := unix.SyncFileRange(int(fd), offset, length, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
		return err
	}
	return unix.Fadvise(int(fd), offset, length, unix.FADV_DONTNEED)
}
