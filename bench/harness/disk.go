package harness

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/bench/plot"
)

// FreeBytes returns the free space on the file system of dir, or math.MaxInt64 if the file system
// reports no size, as some FUSE file systems do.
func FreeBytes(dir string) (int64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, fmt.Errorf("check the free space in %s: %w", dir, err)
	}

	free := float64(s.Bavail) * float64(s.Bsize)
	if s.Blocks == 0 || free >= math.MaxInt64 {
		return math.MaxInt64, nil
	}
	return int64(free), nil
}

// CheckSpace returns an error that ends in advice if the file system of dir has less than need
// bytes free.
func CheckSpace(dir string, need int64, advice string) error {
	free, err := FreeBytes(dir)
	if err != nil {
		return err
	}
	if free < need {
		return fmt.Errorf("this needs %s GB, but the disk of %s has %s GB free: %s",
			plot.Number(float64(need)/1e9), dir, plot.Number(float64(free)/1e9), advice)
	}
	return nil
}

// DiskUsage returns the bytes allocated to the files below dir, counting hard links once and
// ignoring files that disappear during the walk. dir must be on one file system.
func DiskUsage(dir string) int64 {
	total, _ := Allocated(dir)
	return total
}

// Allocated is like DiskUsage, but also returns the number of inodes, including directories.
func Allocated(dir string) (total int64, inodes int) {
	seen := map[uint64]bool{}
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}

		info, err := d.Info()
		if err != nil {
			return nil
		}

		if st, ok := info.Sys().(*syscall.Stat_t); ok && !seen[st.Ino] {
			seen[st.Ino] = true
			total += st.Blocks * 512
		}
		return nil
	})
	return total, len(seen)
}

// UnlinkedBytes returns the bytes allocated to files that were removed from below dir, but that a
// process still has open. DiskUsage cannot see them.
func UnlinkedBytes(pid int, dir string) (total int64) {
	seen := map[uint64]bool{}
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // The pattern is valid.
	for _, fd := range descriptors {
		if name, err := os.Readlink(fd); err != nil || !strings.HasPrefix(name, dir+"/") {
			continue
		}

		var st unix.Stat_t
		if unix.Stat(fd, &st) == nil && st.Nlink == 0 && !seen[st.Ino] {
			seen[st.Ino] = true
			total += st.Blocks * 512
		}
	}
	return total
}

// DiskTraffic returns the bytes that a process has read from disks, and those that it has written
// to disks or dirtied in the page cache, as the kernel counts them.
func DiskTraffic(pid int) (read, written int64, err error) {
	path := fmt.Sprintf("/proc/%d/io", pid)
	fields := procField(path, "read_bytes") + " " + procField(path, "write_bytes")
	if _, err := fmt.Sscan(fields, &read, &written); err != nil {
		return 0, 0, fmt.Errorf("read %s: the process has exited, or the kernel lacks I/O accounting", path)
	}
	return read, written, nil
}

// DropCaches writes back all dirty pages, and empties the whole machine's page, dentry and inode
// caches. It needs root.
func DropCaches() error {
	unix.Sync()
	if err := os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0); err != nil {
		return fmt.Errorf("drop the kernel's caches: %w: run as root, outside a container", err)
	}
	return nil
}

// DiskReadBytes returns the bytes that this machine has read from its disks since it was started,
// or 0 if they are unknown.
func DiskReadBytes() int64 {
	text, _ := os.ReadFile("/proc/vmstat")
	_, rest, _ := strings.Cut(string(text), "\npgpgin ")

	var kib int64
	_, _ = fmt.Sscan(rest, &kib)
	return kib << 10
}
