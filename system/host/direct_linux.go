package host

import (
	"strconv"

	"golang.org/x/sys/unix"
)

// WriteDirect implements DirectWriter. O_DIRECT belongs to a descriptor, and the file's own is shared with readers: so each call opens another, which
// is little beside a megabyte. Whatever goes wrong with it is left to WriteAt, to do or to tell.
func (f *diskFile) WriteDirect(p []byte, offset int64) (int, error) {
	if fd, err := unix.Open("/proc/self/fd/"+strconv.Itoa(int(f.Fd())), unix.O_WRONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0); err == nil {
		n, _ := unix.Pwrite(fd, p, offset)
		if unix.Close(fd) == nil && n == len(p) {
			return n, nil
		}
	}
	return f.WriteAt(p, offset)
}
