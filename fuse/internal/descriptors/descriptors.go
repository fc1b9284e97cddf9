// Package descriptors looks at the open files of the processes that use a FUSE mount.
package descriptors

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// Writes reports whether a thread has a writable descriptor of the file with the given name and
// inode number. It returns false if it cannot tell. It sends no request to the mount.
func Writes(thread uint32, name string, inode uint64) bool {
	process := fmt.Sprintf("/proc/%d/", thread)
	all, _ := os.ReadDir(process + "fd")
	for _, fd := range all {
		if target, _ := os.Readlink(process + "fd/" + fd.Name()); filepath.Base(target) != name {
			continue
		}

		info, _ := os.ReadFile(process + "fdinfo/" + fd.Name())
		flags, _ := strconv.ParseUint(field(string(info), "flags"), 8, 64)
		number := field(string(info), "ino") // Linux has it since 5.14.
		if flags&syscall.O_ACCMODE != syscall.O_RDONLY && (number == "" || number == strconv.FormatUint(inode, 10)) {
			return true
		}
	}
	return false
}

// field returns the value of a field in a file of /proc/PID/fdinfo, or "".
func field(info, name string) string {
	_, rest, _ := strings.Cut(info, "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}
