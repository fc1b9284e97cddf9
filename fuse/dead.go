package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
)

// Dead tells whether a mount lies at point whose process has died: everybody who touches it hears ENOTCONN, once the kernel has nothing more
// to answer by itself. It is asked for what it never remembers.
func Dead(point string) bool {
	var s syscall.Statfs_t
	return errors.Is(syscall.Statfs(point, &s), syscall.ENOTCONN)
}

// Alive tells whether a FUSE mount serves at point.
//
// A mount whose process hangs does not answer, and neither does this: callers that must not wait ask from a task of
// their own.
func Alive(point string) bool {
	const magic = 0x65735546 // of every FUSE mount: FUSE_SUPER_MAGIC of the kernel's magic.h
	var s syscall.Statfs_t
	return syscall.Statfs(point, &s) == nil && s.Type == magic
}

// ClearDead takes away a dead mount. Programs that are in it keep it, dead as it is, until they leave.
//
// Without root it is fusermount3 that may unmount, and only what its own user has mounted. The mount is taken away
// lazily: an ordinary unmount is refused while a program's working directory is in it, which is how dead mounts are
// usually found.
func ClearDead(point string) error {
	if !Dead(point) || syscall.Unmount(point, syscall.MNT_DETACH) == nil {
		return nil
	}
	if out, err := exec.Command(fusermount(), "-uz", point).CombinedOutput(); err != nil {
		return dfs.Errorf(dfs.Unavailable, "unmount", point, "a dead mount lies there, and cannot be taken away: %v: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// unmountAt ends a mount that nobody uses, with root or without.
func unmountAt(point string) error {
	if err := syscall.Unmount(point, 0); !errors.Is(err, syscall.EPERM) {
		return err
	}
	if out, err := exec.Command(fusermount(), "-u", point).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// fusermount is the program that mounts for others than root, wherever go-fuse finds it.
func fusermount() string {
	for _, name := range []string{"fusermount3", "/bin/fusermount3", "fusermount", "/bin/fusermount"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return "fusermount3"
}

// moveBeneath is MOVE_MOUNT_BENEATH, of Linux 6.5: what is moved comes to lie under what is mounted already.
const moveBeneath = 0x200

// succeed mounts f where a dead mount lies, without a moment at which programs find the bare directory below: they would write their files
// there, beside the cluster. The new mount is made elsewhere, moved under the dead one, and seen when that is taken away.
// Where the machine cannot do it, or lets only root, there is such a moment.
func (o Options) succeed(f fuse.RawFileSystem, point string) (server *fuse.Server, moved bool, err error) {
	elsewhere, err := os.MkdirTemp(o.StagingDir, "mount-")
	if err != nil {
		return nil, false, err
	}
	defer os.Remove(elsewhere)
	if server, err = fuse.NewServer(f, elsewhere, o.kernel()); err != nil {
		return nil, false, err
	}
	tree, err := unix.OpenTree(unix.AT_FDCWD, elsewhere, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err == nil {
		defer unix.Close(tree)
		err = unix.MoveMount(tree, "", unix.AT_FDCWD, point, unix.MOVE_MOUNT_F_EMPTY_PATH|moveBeneath)
	}
	if err == nil {
		return server, true, errors.Join(ClearDead(point), unix.Unmount(elsewhere, unix.MNT_DETACH))
	}
	go server.Serve() // it ends with the mount
	if err := errors.Join(server.Unmount(), ClearDead(point)); err != nil {
		return nil, false, err
	}
	server, err = fuse.NewServer(f, point, o.kernel())
	return server, false, err
}
