package server

import (
	"cmp"
	"encoding/binary"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/metrics"
)

// opcodeNames has the names of the opcodes in the kernel's fuse.h.
var opcodeNames = [opcodes]string{
	1: "lookup", 2: "forget", 3: "getattr", 4: "setattr", 5: "readlink", 6: "symlink", 8: "mknod", 9: "mkdir",
	10: "unlink", 11: "rmdir", 12: "rename", 13: "link", 14: "open", 15: "read", 16: "write", 17: "statfs",
	18: "release", 20: "fsync", 21: "setxattr", 22: "getxattr", 23: "listxattr", 24: "removexattr", 25: "flush",
	27: "opendir", 28: "readdir", 29: "releasedir", 30: "fsyncdir", 31: "getlk", 32: "setlk", 33: "setlkw",
	34: "access", 35: "create", 36: "interrupt", 39: "ioctl", 42: "batch_forget", 43: "fallocate",
	44: "readdirplus", 45: "rename2", 46: "lseek", 47: "copy_file_range", 51: "tmpfile", 52: "statx",
}

// observe counts a request. reply is empty if the request needs none.
func (l *loop) observe(opcode uint32, reply []byte, took time.Duration) {
	if l.requests == nil {
		return
	}
	result := metrics.OK
	if len(reply) >= headerBytes {
		if code := int32(binary.NativeEndian.Uint32(reply[4:])); code != 0 {
			result = cmp.Or(unix.ErrnoName(syscall.Errno(-code)), "other")
		}
	}
	l.requests.Observe(cmp.Or(opcodeNames[min(opcode, opcodes-1)], "other"), result, took)
}
