package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// fuseMagic is what statfs says of every FUSE mount (FUSE_SUPER_MAGIC of the kernel's magic.h).
const fuseMagic = 0x65735546

// Mount starts a process that mounts the namespace in a folder of the cluster's, and waits until it serves. args are further flags of the
// mount command. A mount that dies stays dead, unless they have --restart. Like Join it must not be called beside other methods. The mount ends with Unmount, before Close.
func (c *Cluster) Mount(ctx context.Context, name string, args ...string) (*Node, error) {
	n := &Node{Name: name, Role: "mount", cluster: c, log: filepath.Join(c.cfg.Dir, name+".log")}
	for _, dir := range []string{n.Point(), n.staging()} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
	}
	n.args = append([]string{"mount", n.Point(), "--master", strings.Join(c.Masters(), ","), "--staging-dir", n.staging(), "--restart=false"}, args...)
	if err := n.Start(); err != nil {
		return nil, err
	}
	c.nodes = append(c.nodes, n)
	for !n.mounted() {
		if n.ended() {
			return nil, fmt.Errorf("%s ended by itself; its log:\n%s", name, n.Log(20))
		}
		if err := c.h.Sleep(ctx, 10*time.Millisecond); err != nil {
			return nil, fmt.Errorf("%s does not serve: %w; its log:\n%s", name, err, n.Log(20))
		}
	}
	return n, nil
}

// Servant is the process that answers the kernel for a mount with --restart, whose PID is its supervisor's.
func (n *Node) Servant() (pid int, err error) {
	all, err := filepath.Glob("/proc/[0-9]*/status")
	for _, name := range all {
		text, _ := os.ReadFile(name) // it may have ended
		if strings.Contains(string(text), fmt.Sprintf("\nPPid:\t%d\n", n.PID())) {
			return strconv.Atoi(filepath.Base(filepath.Dir(name)))
		}
	}
	return 0, errors.Join(fmt.Errorf("%s has started no process", n.Name), err)
}

// Point is where a mount is.
func (n *Node) Point() string { return filepath.Join(n.Dir(), "mnt") }

func (n *Node) staging() string { return filepath.Join(n.Dir(), "staging") }

func (n *Node) mounted() bool {
	var s unix.Statfs_t
	return unix.Statfs(n.Point(), &s) == nil && s.Type == fuseMagic
}

// Unmount ends a mount, also one whose process is gone, and which would keep its folder from being removed.
func (n *Node) Unmount() {
	n.Stop()
	if n.mounted() || unix.Access(n.Point(), unix.F_OK) == unix.ENOTCONN {
		_ = unix.Unmount(n.Point(), unix.MNT_DETACH)
	}
}
