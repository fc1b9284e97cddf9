package mounter

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/mountpoint"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// maxStackedMounts limits the mounts on one target. At the limit, ensureBound detaches them all,
// and the pod's containers must be restarted to see the volume again.
const maxStackedMounts = 32

// daemonAttributes gives a daemon its own process group, so that it gets no signal that is meant
// for the mounter.
func daemonAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
}

// readMountsOf returns the mount table of a process, given its directory in /proc.
func readMountsOf(process string) (mountTable, error) {
	var all []*mountinfo.Info
	text, err := os.ReadFile(process + "/mountinfo")
	if err == nil {
		all, err = mountinfo.GetMountsFromReader(bytes.NewReader(text), nil)
	}
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "read the mount table", "", "%v", err)
	}

	table := make(mountTable)
	for _, info := range all {
		entry := mountEntry{id: info.ID, parent: info.Parent, noExec: strings.Contains(info.Options, "noexec")}
		if info.FSType == "fuse.forebay" {
			entry.device = fmt.Sprint(info.Major, ":", info.Minor)
		}
		table[info.Mountpoint] = append(table[info.Mountpoint], entry)
	}
	return table, nil
}

// ensureBound binds the FUSE mount at point to t, unless it is bound there.
//
// A stale mount at t is covered, not replaced. That never exposes the directory beneath, and the
// new mount propagates into running containers that have asked for HostToContainer propagation.
//
// The bind mount is prepared at a temporary path, for two reasons. A remount does not propagate to
// the host, so the mount must be read-only before it is attached. And a direct bind mount would be
// a peer of those of other pods, so that covering one would cover all of them.
func (m *Mounter) ensureBound(point string, t Target) error {
	temp, err := os.MkdirTemp(filepath.Join(m.store.dir, "bind"), "")
	if err != nil {
		return err
	}
	defer func() { _ = syscall.Rmdir(temp) }() // The next mounter retries.

	fail := func(err error) error {
		return dfs.Errorf(dfs.Unavailable, "bind the volume to", t.Path, "%v: see the mounter's log", err)
	}
	if err := unix.Mount(point, temp, "", unix.MS_BIND, ""); err != nil {
		return fail(err)
	}
	defer func() { _ = unix.Unmount(temp, unix.MNT_DETACH) }()

	if err := unix.Mount("", temp, "", unix.MS_PRIVATE, ""); err != nil {
		return fail(err)
	}

	table, err := readMounts()
	if err != nil {
		return err
	}

	switch device := table.device(temp); {
	case device == "":
		return fail(errors.New("its FUSE mount has disappeared"))
	case device == table.device(t.Path):
		return nil
	case len(table[t.Path]) > 0 && table.device(t.Path) == "":
		return errForeignMount(t.Path)
	case len(table[t.Path]) >= maxStackedMounts:
		if err := unmountAll(t.Path, true); err != nil {
			return err
		}
	}

	if t.ReadOnly {
		// A remount sets all flags, so repeat those of the FUSE mount.
		flags := uintptr(unix.MS_REMOUNT | unix.MS_BIND | unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV)
		if table[temp][0].noExec {
			flags |= unix.MS_NOEXEC
		}
		if err := unix.Mount("", temp, "", flags, ""); err != nil {
			return fail(err)
		}
	}

	if err := unix.Mount(temp, t.Path, "", unix.MS_BIND, ""); err != nil {
		return fail(err)
	}
	return nil
}

func errForeignMount(path string) error {
	return dfs.Errorf(dfs.Conflict, "check mount point", path, "another file system is mounted there: unmount it")
}

// unmountAll removes all of Forebay's mounts from path. Unless detach is set, it returns Conflict
// for a mount that is in use and not stale.
func unmountAll(path string, detach bool) error {
	for range maxStackedMounts + 1 {
		table, err := readMounts()
		if err != nil || len(table[path]) == 0 {
			return err
		}
		if table.device(path) == "" {
			return errForeignMount(path)
		}

		err = unix.Unmount(path, unix.UMOUNT_NOFOLLOW)
		if errors.Is(err, unix.EBUSY) && (detach || mountpoint.IsStale(path)) {
			err = unix.Unmount(path, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
		}
		if err != nil {
			return dfs.Errorf(dfs.Conflict, "unmount", path,
				"%v: stop the processes that use it (`fuser -vm %s` lists them)", err, path)
		}
	}
	return dfs.Errorf(dfs.Unavailable, "unmount", path, "it has more than %d mounts: try again", maxStackedMounts)
}

// statfs returns the usage of the FUSE mount at point. It blocks while the daemon hangs.
func statfs(point string) (Usage, error) {
	var s unix.Statfs_t
	err := unix.Statfs(point, &s)
	if err == nil && s.Type != unix.FUSE_SUPER_MAGIC {
		err = unix.ENOTCONN
	}
	if err != nil {
		return Usage{}, dfs.Errorf(dfs.Unavailable, "get the usage of", point, "%v: see the mounter's log", err)
	}

	block := int64(s.Frsize)
	return Usage{
		Bytes:  Amount{int64(s.Blocks) * block, int64(s.Blocks-s.Bfree) * block, int64(s.Bavail) * block},
		Inodes: Amount{int64(s.Files), int64(s.Files - s.Ffree), int64(s.Ffree)},
	}, nil
}

// checkUnsent returns NoSpace if the files that failed uploads have left on this node use more
// space than the disk has free. They outlive their volumes, so per-volume limits do not bound them.
func (s *store) checkUnsent() error {
	return staging.CountUnsent(disk.Real, s.list("staging")...).CheckDisk(disk.Real, filepath.Join(s.dir, "staging"))
}
