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

// server describes a file system that this package can mount repeatedly, each time with empty
// caches.
type server struct {
	name     string
	flags    []string // flags for forebay mount, if command is nil
	command  []string // another daemon, run with the source directory and mount point
	readOnly bool
	once     bool // measure this file system only once, because it is very slow
}

// The configurations of Forebay's FUSE mount that are measured. The configuration without
// passthrough is marked read-only to skip the create, rename and remove benchmarks, which
// passthrough does not affect.
var (
	general = server{name: "general", flags: []string{"--profile", "general"}}
	dataset = server{
		name: "dataset", flags: []string{"--profile", "dataset", "--metadata-ttl", "1h"}, readOnly: true,
	}
	forebayServers = []server{
		general,
		{name: "general without passthrough", flags: []string{"--passthrough", "off"}, readOnly: true}, dataset,
	}
)

// Daemons lists the names of the FUSE file systems that Config.Exclude can skip. With many files,
// each adds minutes to every round.
var Daemons = []string{general.name, forebayServers[1].name, dataset.name, "loopback"}

// wanted removes the excluded servers.
func (cfg Config) wanted(servers []server) []server {
	return slices.DeleteFunc(servers, func(s server) bool { return slices.Contains(cfg.Exclude, s.name) })
}

// others returns the non-Forebay daemons to measure. It adds a note for each that cannot run.
func (cfg Config) others() (all []server) {
	if cfg.Loopback != nil && !slices.Contains(cfg.Exclude, "loopback") {
		all = append(all, server{name: "loopback", command: cfg.Loopback})
		cfg.Rec.Note("loopback: go-fuse's, without passthrough; the kernel drops a file's pages at each open")
	}
	if cfg.Rclone == "" {
		cfg.Rec.Note("rclone was not measured: set --rclone to its path")
	} else if _, err := exec.LookPath("fusermount3"); err != nil {
		cfg.Rec.Note("rclone was not measured: it needs fusermount3, which is not in PATH: install fuse3")
	} else {
		all = append(all,
			server{name: "rclone", once: true, command: []string{cfg.Rclone, "mount", "--config", os.DevNull}})
		cfg.Rec.Note("rclone: a mount of the local directory with default options; one run, without a warm-up")
	}
	return all
}

// mount mounts the file system s at a new mount point. The caller must call end to unmount it. For
// Forebay, t.Daemons lists the FUSE daemon first, which Target.megabytes relies on, and then its
// supervisor, the masters and the worker.
func (b *bench) mount(ctx context.Context, s server) (t Target, end func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	b.mounts++
	name := fmt.Sprintf("mount%d", b.mounts)
	if s.command != nil {
		return s.start(ctx, b.under, filepath.Join(filepath.Dir(b.under), name))
	}
	// --restart runs the daemon under a supervisor process, as in production.
	m, err := b.c.Mount(ctx, name, append([]string{"--restart"}, s.flags...)...)
	if err != nil {
		return t, nil, err
	}
	serving, err := m.DaemonPID()
	if err != nil {
		m.Unmount()
		return t, nil, err
	}
	t = Target{
		Name: s.name, Dir: m.Point(), ReadOnly: s.readOnly, Daemons: []int{serving, m.PID()}, isForebay: true,
		backingDir: b.c.Nodes("worker")[0].Dir(),
	}
	for _, n := range slices.Concat(b.c.Nodes("master"), b.c.Nodes("worker")) {
		t.Daemons = append(t.Daemons, n.PID())
	}
	return t, m.Unmount, nil
}

// withNewMount calls do with a new FUSE mount of s.
func (b *bench) withNewMount(ctx context.Context, s server, do func(Target) error) error {
	t, end, err := b.mount(ctx, s)
	if err != nil {
		return err
	}
	defer end()
	return do(t)
}

// start runs a non-Forebay daemon and waits until it serves. The returned function detaches the
// FUSE mount before killing the daemon, so that the directory can be removed. On error nothing is
// left running.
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
	// The daemon unmounts on SIGTERM.
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	if err := cmd.Start(); err != nil {
		return Target{}, nil, fmt.Errorf("start %s: %w", s.name, err)
	}
	runCtx, cancelRun := context.WithCancel(ctx)
	exited := make(chan struct{})
	go func() { _ = cmd.Wait(); cancelRun(); close(exited) }()
	end := func() { detach(point); _ = cmd.Process.Kill(); <-exited }
	if err := poll(runCtx, func() (bool, error) { return mounted(point), nil }); err != nil {
		end()
		output, _ := os.ReadFile(log.Name())
		return Target{}, nil, fmt.Errorf("%s did not mount %s; its output: %s", s.name, point, bytes.TrimSpace(output))
	}
	return Target{Name: s.name, Dir: point, Daemons: []int{cmd.Process.Pid}, once: s.once, backingDir: source}, end, nil
}

// mounted reports whether a FUSE daemon responds at point.
func mounted(point string) bool {
	var s unix.Statfs_t
	return unix.Statfs(point, &s) == nil && s.Type == unix.FUSE_SUPER_MAGIC
}

// detach lazily unmounts point, even if its daemon is unresponsive.
func detach(point string) {
	if unix.Unmount(point, unix.MNT_DETACH) == unix.EPERM {
		_ = exec.Command("fusermount3", "-uz", point).Run()
	}
}

// poll calls done until it returns true or an error. The interval is long enough not to affect the
// measured CPU time.
func poll(ctx context.Context, done func() (bool, error)) error {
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

// cpu returns the total CPU time of the processes that serve the file system. It fails if any of
// them has exited.
func (t Target) cpu() (sum time.Duration, err error) {
	for _, pid := range t.Daemons {
		used := testcluster.ProcessCPU(pid)
		if used == 0 {
			return 0, fmt.Errorf("read the CPU time of %s: no process %d: daemons must run for the whole benchmark",
				t.Name, pid)
		}
		sum += used
	}
	return sum, nil
}

// Loopback serves source at point with go-fuse's loopback file system until ctx is done. It is the
// baseline for a FUSE daemon's cost. It uses the same transfer sizes and attribute timeouts as
// Forebay, and disables passthrough, which would make it equal to the local disk.
func Loopback(ctx context.Context, source, point string) error {
	root, err := gofs.NewLoopbackRoot(source)
	if err != nil {
		return fmt.Errorf("loopback of %s: %w", source, err)
	}
	valid := time.Second
	s, err := gofs.Mount(point, root,
		&gofs.Options{AttrTimeout: &valid, EntryTimeout: &valid, MountOptions: gofuse.MountOptions{
			DirectMount: true, MaxWrite: 1 << 20, MaxReadAhead: 1 << 20, DisabledCapabilities: gofuse.CAP_PASSTHROUGH}})
	if err != nil {
		return fmt.Errorf("mount a loopback at %s: %w", point, err)
	}
	defer context.AfterFunc(ctx, func() { detach(point) })()
	s.Wait()
	return nil
}
