//go:build e2e

package server

import (
	"errors"
	"log/slog"
	"os"
	"runtime"
	"testing"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/mountpoint"
	"github.com/forebay/forebay/system/testenv"
)

// failSyscall makes a system call fail for the rest of the calling goroutine's life.
func failSyscall(number uint32, errno unix.Errno) error {
	runtime.LockOSThread() // The thread and its filter end with the goroutine.
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, Jf: 1, K: number},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(errno)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}

	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	_, _, failure := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER,
		uintptr(unsafe.Pointer(&program)))
	if failure != 0 {
		return failure
	}
	return nil
}

// TestReplaceStale checks that a stale mount is replaced, and nothing is left behind, whichever
// parts of the mount API the kernel has.
func TestReplaceStale(t *testing.T) {
	for name, restrict := range map[string]func() error{
		"this kernel": func() error { return nil },
		"Linux 6.4":   func() error { return failSyscall(unix.SYS_MOVE_MOUNT, unix.EINVAL) },
		"Linux 5.1":   func() error { return failSyscall(unix.SYS_OPEN_TREE, unix.ENOSYS) },
	} {
		t.Run(name, func(t *testing.T) {
			point, temp := t.TempDir(), t.TempDir()
			fs := fuse.NewDefaultRawFileSystem()
			options := fuse.MountOptions{DirectMountStrict: true}
			dead := NewConn()
			if err := dead.Mount(fs, point, options); err != nil {
				testenv.Missing(t, "it needs root and /dev/fuse: %v", err)
			}
			t.Cleanup(func() { _ = mountpoint.Detach(point) })
			_ = dead.Device().Close()

			c := NewConn()
			replaced := make(chan error, 1)
			go func() {
				replaced <- errors.Join(restrict(), c.ReplaceStale(fs, point, temp, options))
			}()

			select {
			case err := <-replaced:
				if err != nil {
					t.Fatal(err)
				}
			case <-time.After(20 * time.Second):
				t.Fatal("ReplaceStale hangs")
			}

			if err := c.Serve(slog.New(slog.DiscardHandler), nil, func() {}); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(point); !errors.Is(err, unix.ENOSYS) {
				t.Errorf("stat returned %v, want the new file system's ENOSYS", err)
			}
			if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
				t.Errorf("the temporary directory has %v, %v", left, err)
			}
		})
	}
}
