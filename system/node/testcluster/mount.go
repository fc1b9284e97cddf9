package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// fuseMagic is FUSE_SUPER_MAGIC, the statfs type of a FUSE mount.
const fuseMagic = 0x65735546

// Mount starts a FUSE mount below the cluster's directory and waits until it serves. args are
// additional flags for forebay mount; without --restart, the mount is not restarted after a crash.
// Mount must not be called concurrently with other methods. The caller must call Unmount before
// Close.
func (c *Cluster) Mount(ctx context.Context, name string, args ...string) (*Node, error) {
	n := &Node{Name: name, Role: "mount", cluster: c, log: filepath.Join(c.cfg.Dir, name+".log")}
	for _, dir := range []string{n.Point(), n.staging()} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
	}

	n.args = append([]string{
		"mount", n.Point(), "--master", strings.Join(c.Masters(), ","), "--staging-dir", n.staging(), "--restart=false",
	}, args...)
	if c.cfg.Metrics {
		ports, err := freePorts(1)
		if err != nil {
			return nil, err
		}
		n.HTTP, n.args = ports[0], append(n.args, "--http", ports[0])
	}

	if err := n.Start(); err != nil {
		return nil, err
	}

	c.register(n)
	for !n.mounted() {
		if n.exited() {
			return nil, fmt.Errorf("%s exited unexpectedly; its log:\n%s", name, n.Log(20))
		}
		if err := c.h.Sleep(ctx, 10*time.Millisecond); err != nil {
			return nil, fmt.Errorf("%s does not serve: %w; its log:\n%s", name, err, n.Log(20))
		}
	}

	n.daemon, _ = n.DaemonPID() // A mount without a supervisor has no child.
	return n, nil
}

// DaemonPID returns the PID of the FUSE daemon of a mount that was started with --restart. For such
// a mount, Node.PID returns the PID of the supervisor process instead.
func (n *Node) DaemonPID() (pid int, err error) {
	all, err := filepath.Glob("/proc/[0-9]*/status")
	for _, name := range all {
		text, _ := os.ReadFile(name) // The process may have exited.
		if strings.Contains(string(text), fmt.Sprintf("\nPPid:\t%d\n", n.PID())) {
			return strconv.Atoi(filepath.Base(filepath.Dir(name)))
		}
	}
	return 0, errors.Join(fmt.Errorf("%s has started no process", n.Name), err)
}

// CheckDaemon returns an error if the FUSE daemon of a mount with a supervisor has died, other than
// by KillDaemon. The supervisor would hide that.
func (n *Node) CheckDaemon() error {
	if pid, err := n.DaemonPID(); err != nil || pid != n.daemon {
		return fmt.Errorf("the FUSE daemon of %s has died; its log:\n%s", n.Name, n.Log(20))
	}
	return nil
}

// KillDaemon sends SIGKILL to the FUSE daemon of a mount, and waits until the supervisor has
// started another. It must not be called concurrently with itself or CheckDaemon.
func (n *Node) KillDaemon(ctx context.Context) error {
	if err := n.CheckDaemon(); err != nil {
		return err
	}
	if err := unix.Kill(n.daemon, unix.SIGKILL); err != nil {
		return fmt.Errorf("kill the FUSE daemon of %s: %w", n.Name, err)
	}

	for {
		if pid, err := n.DaemonPID(); err == nil && pid != n.daemon {
			n.daemon = pid
			return nil
		}
		if err := n.cluster.h.Sleep(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("%s has no new FUSE daemon: %w; its log:\n%s", n.Name, err, n.Log(20))
		}
	}
}

// Point returns the mount point.
func (n *Node) Point() string { return filepath.Join(n.Dir(), "mnt") }

func (n *Node) staging() string { return filepath.Join(n.Dir(), "staging") }

func (n *Node) mounted() bool {
	var s unix.Statfs_t
	return unix.Statfs(n.Point(), &s) == nil && s.Type == fuseMagic
}

// Unmount stops a FUSE mount and detaches it, even if its process has died.
func (n *Node) Unmount() {
	n.Stop()
	// Detach the mount, with fusermount3 if this process is not root. Errors are ignored, because
	// the daemon has usually unmounted it already.
	if unix.Unmount(n.Point(), unix.MNT_DETACH) == unix.EPERM {
		_ = exec.Command("fusermount3", "-uz", n.Point()).Run()
	}
}
