package fuse

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	gofs "github.com/hanwen/go-fuse/v2/fs"
	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/node/testcluster"
)

// server is a file system that this package mounts, as often as it needs one of which neither kernel nor daemon knows anything.
type server struct {
	name     string
	flags    []string // of forebay mount; or
	command  []string // of another daemon, which gets the folder to serve and the mount point
	readOnly bool
	once     bool // see Target
}

// ours are the mounts of the cluster. Passthrough changes reads alone, so names are not measured twice.
var (
	general = server{name: "general", flags: []string{"--profile", "general"}}
	dataset = server{name: "dataset", flags: []string{"--profile", "dataset", "--metadata-ttl", "1h"}, readOnly: true}
	ours    = []server{general, {name: "general without passthrough", flags: []string{"--passthrough", "off"}, readOnly: true}, dataset}
)

// Daemons are the names of what can be left out. Each takes minutes of a round of very many files.
var Daemons = []string{general.name, ours[1].name, dataset.name, "loopback"}

// wanted are those of some servers that are not left out.
func (cfg Config) wanted(servers []server) []server {
	return slices.DeleteFunc(servers, func(s server) bool { return slices.Contains(cfg.Without, s.name) })
}

// others are the daemons to compare with. One that cannot run here is named in the table, so that nobody takes it for complete.
func (cfg Config) others() (all []server) {
	if cfg.Loopback != nil && !slices.Contains(cfg.Without, "loopback") {
		all = append(all, server{name: "loopback", command: cfg.Loopback})
		cfg.Rec.Note("loopback: go-fuse's, without passthrough; it has the kernel drop a file's pages at each open")
	}
	if cfg.Rclone == "" {
		cfg.Rec.Note("rclone was not measured: name its program with --rclone")
	} else if _, err := exec.LookPath("fusermount3"); err != nil {
		cfg.Rec.Note("rclone was not measured: it mounts by fusermount3, which is not on the PATH: install fuse3")
	} else {
		all = append(all, server{name: "rclone", once: true, command: []string{cfg.Rclone, "mount", "--config", os.DevNull}})
		cfg.Rec.Note("rclone: a mount of the local folder, with its defaults; one run, without a warm-up")
	}
	return all
}

// mount starts a server at a new point. The caller calls end.
// Of our mounts all masters count: what followers do is the price of a replicated journal. The mount's own process comes first (megabytes).
func (b *bench) mount(ctx context.Context, s server) (t Target, end func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	b.mounts++
	name := fmt.Sprintf("mount%d", b.mounts)
	if s.command != nil {
		return s.start(ctx, b.under, filepath.Join(filepath.Dir(b.under), name))
	}
	m, err := b.c.Mount(ctx, name, append([]string{"--restart"}, s.flags...)...) // as users mount
	if err != nil {
		return t, nil, err
	}
	serving, err := m.Servant()
	if err != nil {
		m.Unmount()
		return t, nil, err
	}
	t = Target{Name: s.name, Dir: m.Point(), ReadOnly: s.readOnly, Daemons: []int{serving, m.PID()}, ours: true, behind: b.c.Nodes("worker")[0].Dir()}
	for _, n := range slices.Concat(b.c.Nodes("master"), b.c.Nodes("worker")) {
		t.Daemons = append(t.Daemons, n.PID())
	}
	return t, m.Unmount, nil
}

// anew does something to a mount that is made for it alone.
func (b *bench) anew(ctx context.Context, s server, do func(Target) error) error {
	t, end, err := b.mount(ctx, s)
	if err != nil {
		return err
	}
	defer end()
	return do(t)
}

// start runs another daemon, and returns once it serves. After an error there is neither a process nor a mount.
// Its end detaches before it kills: a dead daemon's mount would keep the folder from being removed.
func (s server) start(ctx context.Context, source, point string) (Target, func(), error) {
	if err := os.Mkdir(point, 0o755); err != nil {
		return Target{}, nil, err
	}
	log, err := os.Create(point + ".log")
	if err != nil {
		return Target{}, nil, err
	}
	defer log.Close()
	cmd := exec.Command(s.command[0], slices.Concat(s.command[1:], []string{source, point})...)
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM} // at which it unmounts
	if err := cmd.Start(); err != nil {
		return Target{}, nil, fmt.Errorf("start %s: %w", s.name, err)
	}
	lives, died := context.WithCancel(ctx)
	gone := make(chan struct{})
	go func() { _ = cmd.Wait(); died(); close(gone) }()
	end := func() { detach(point); _ = cmd.Process.Kill(); <-gone }
	if err := until(lives, func() (bool, error) { return mounted(point), nil }); err != nil {
		end()
		said, _ := os.ReadFile(log.Name())
		return Target{}, nil, fmt.Errorf("%s did not mount %s; it said: %s", s.name, point, bytes.TrimSpace(said))
	}
	return Target{Name: s.name, Dir: point, Daemons: []int{cmd.Process.Pid}, once: s.once, behind: source}, end, nil
}

// mounted asks the daemon, so that it is true only once that answers.
func mounted(point string) bool {
	var s unix.Statfs_t
	return unix.Statfs(point, &s) == nil && s.Type == unix.FUSE_SUPER_MAGIC
}

// detach ends a mount, if there is one, whatever its daemon does.
func detach(point string) {
	if unix.Unmount(point, unix.MNT_DETACH) == unix.EPERM {
		_ = exec.Command("fusermount3", "-uz", point).Run()
	}
}

// until asks now and then: seldom enough that the questions do not show in the CPU time of what is waited for.
func until(ctx context.Context, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// cpu is what the target's daemons have used so far. One that is gone would make its target look cheap.
func (t Target) cpu() (sum time.Duration, err error) {
	for _, pid := range t.Daemons {
		used := testcluster.ProcessCPU(pid)
		if used == 0 {
			return 0, fmt.Errorf("count the CPU time of %s: there is no process %d: name daemons that run throughout", t.Name, pid)
		}
		sum += used
	}
	return sum, nil
}

// Loopback serves source at point by go-fuse's loopback until ctx ends: the least that a daemon can do for a request. Transfers are as large, and
// attributes believed as long, as on our mounts. With passthrough it would be the local disk once more.
func Loopback(ctx context.Context, source, point string) error {
	root, err := gofs.NewLoopbackRoot(source)
	if err != nil {
		return fmt.Errorf("loopback of %s: %w", source, err)
	}
	valid := time.Second
	s, err := gofs.Mount(point, root, &gofs.Options{AttrTimeout: &valid, EntryTimeout: &valid, MountOptions: gofuse.MountOptions{
		DirectMount: true, MaxWrite: 1 << 20, MaxReadAhead: 1 << 20, DisabledCapabilities: gofuse.CAP_PASSTHROUGH}})
	if err != nil {
		return fmt.Errorf("mount a loopback at %s: %w", point, err)
	}
	defer context.AfterFunc(ctx, func() { detach(point) })()
	s.Wait()
	return nil
}
