// Package mountpoint inspects and unmounts FUSE mount points, with or without root.
package mountpoint

import (
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"syscall"

	"github.com/forebay/forebay/system/dfs"
)

// IsStale reports whether path is a FUSE mount whose connection has ended. It uses statfs(2), which
// the kernel never answers from a cache.
func IsStale(path string) bool {
	var s syscall.Statfs_t
	return errors.Is(syscall.Statfs(path, &s), syscall.ENOTCONN)
}

// IsServed reports whether a FUSE daemon serves path. It blocks while that daemon hangs.
func IsServed(path string) bool {
	const fuseSuperMagic = 0x65735546
	var s syscall.Statfs_t
	return syscall.Statfs(path, &s) == nil && s.Type == fuseSuperMagic
}

// ClearStale detaches the mount at path if it is stale. The unmount is lazy, because a stale mount
// is usually still some process's working directory.
func ClearStale(path string) error {
	if !IsStale(path) {
		return nil
	}
	return Detach(path)
}

// Detach unmounts path lazily: it does not wait for the processes that use the mount.
func Detach(path string) error {
	if syscall.Unmount(path, syscall.MNT_DETACH) == nil {
		return nil
	}
	if out, err := exec.Command(fusermount(), "-uz", path).CombinedOutput(); err != nil {
		return dfs.Errorf(dfs.Unavailable, "unmount", path, "cannot detach the FUSE mount: %v: %s",
			err, bytes.TrimSpace(out))
	}
	return nil
}

// Unmount unmounts path. It fails while the mount is in use.
func Unmount(path string) error {
	if err := syscall.Unmount(path, 0); !errors.Is(err, syscall.EPERM) {
		return err
	}
	if out, err := exec.Command(fusermount(), "-u", path).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// fusermount returns the setuid mount helper, searching the same locations as go-fuse.
func fusermount() string {
	for _, name := range []string{"fusermount3", "/bin/fusermount3", "fusermount", "/bin/fusermount"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return "fusermount3"
}
