package host

import "golang.org/x/sys/unix"

// WriteBack implements WriteBacker. The kernel drops neither dirty pages nor mapped ones, and none of tmpfs.
func (f *diskFile) WriteBack(offset, length int64) error {
	if err := unix.SyncFileRange(int(f.Fd()), offset, length, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
		return err
	}
	return unix.Fadvise(int(f.Fd()), offset, length, unix.FADV_DONTNEED)
}
