package disk

import "golang.org/x/sys/unix"

// WriteBack implements WriteBacker. Pages that are mapped, dirty again or on tmpfs stay in memory.
func (f *diskFile) WriteBack(offset, length int64) error {
	if err := unix.SyncFileRange(int(f.Fd()), offset, length, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
		return err
	}
	return unix.Fadvise(int(f.Fd()), offset, length, unix.FADV_DONTNEED)
}
