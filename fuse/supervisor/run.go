package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/forebay/forebay/fuse/internal/mountpoint"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

const (
	// maxResumes limits how often a mount is resumed after crashes in quick succession. A request
	// that crashes the daemon would be resent forever, so after this many crashes the mount is
	// recreated.
	maxResumes = 5
	// healthyUptime is how long a daemon must run before the count of consecutive crashes is reset.
	healthyUptime = 10 * time.Second
	// maxLogBytes is the size above which a background mount's log is truncated at startup.
	maxLogBytes = 1 << 20
)

var restartBackoff = flow.Backoff{Base: 100 * time.Millisecond, Max: 5 * time.Second}

// Daemon describes the command that serves a mount.
type Daemon struct {
	MountPoint     string
	Path           string
	Args, Env      []string
	Stdout, Stderr io.Writer
	// KeepProcessGroup leaves the command in the caller's process group. While an automount is
	// pending, the kernel blocks all other process groups at the mount point.
	KeepProcessGroup bool
}

// ExitError is the nonzero exit code of a process that has already printed its error.
type ExitError int

func (e ExitError) Error() string { return fmt.Sprintf("exit code %d", int(e)) }

// Run runs the daemon and restarts it whenever it dies, until it exits cleanly or has called
// Link.DisableRestart. When ctx ends, the daemon gets one SIGTERM and decides when to exit.
//
// If the first daemon fails before mounting, Run returns its error. Later failures are retried,
// because the cluster may be down. A mount that cannot be resumed is left in place, returning
// errors, until a new mount replaces it. That keeps applications from writing into the underlying
// directory. Only root can replace a mount without exposing that directory, so for other users Run
// returns an error instead.
func Run(ctx context.Context, h host.Host, d Daemon) error {
	var s Supervisor
	defer s.Reset()

	for deaths := 0; ; deaths++ {
		start := time.Now()
		err := s.runOnce(ctx, d)
		stuck := errors.Is(err, ErrStuck)
		if err == nil || s.noRestart {
			return err
		}
		if deaths == 0 && !s.CanResume() && !stuck && (s.startFailed || !mountpoint.IsStale(d.MountPoint)) {
			return err
		}

		if time.Since(start) > healthyUptime {
			deaths = 0
		}
		if deaths >= maxResumes || ctx.Err() != nil {
			s.Reset()
		}

		if stuck && !s.CanResume() {
			// A forced unmount aborts the FUSE connection even if the mount is busy, which lets the
			// stuck process exit.
			_ = syscall.Unmount(d.MountPoint, syscall.MNT_FORCE)
		}

		if ctx.Err() == nil && !s.CanResume() && os.Geteuid() != 0 {
			return dfs.Errorf(dfs.Unavailable, "mount", d.MountPoint, "the FUSE daemon died (%v), and only root can "+
				"replace its mount safely: stop the programs that write there, and mount it again", err)
		}

		if ctx.Err() == nil {
			next := "remounting; applications must reopen their files"
			if s.CanResume() {
				next = "restarting it; open files stay valid"
			}
			fmt.Fprintf(d.Stderr, "forebay: the FUSE daemon for %s died (%v): %s\n", d.MountPoint, err, next)
		}

		if ctx.Err() != nil || (deaths > 0 && restartBackoff.Wait(ctx, h, deaths) != nil) {
			s.Reset()
			return mountpoint.ClearStale(d.MountPoint)
		}
	}
}

// runOnce runs one daemon until it exits. The daemon usually gets its own process group, so that it
// receives terminal signals only through the supervisor. It outlives a supervisor that is killed,
// because an unmount would send the writes of running programs to the local disk.
func (s *Supervisor) runOnce(ctx context.Context, d Daemon) error {
	cmd := exec.CommandContext(ctx, d.Path, d.Args...)
	cmd.Env = d.Env
	cmd.Stdout = d.Stdout
	cmd.Stderr = d.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: !d.KeepProcessGroup}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	wait, err := s.Start(cmd)
	if err != nil {
		return err
	}

	err = wait()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.Exited() { // not killed by a signal
		return ExitError(exit.ExitCode())
	}
	if errors.Is(err, ctx.Err()) {
		return nil // a clean exit after SIGTERM
	}
	return err
}

// CheckMountPoint returns AlreadyExists if a FUSE daemon serves point, and NotFound if point does
// not exist. A stale mount is not an error, because a new mount replaces it.
func CheckMountPoint(point string) error {
	if mountpoint.IsServed(point) {
		return dfs.Errorf(dfs.AlreadyExists, "mount", point,
			"a file system is already mounted there: run `forebay umount %s` first", point)
	}
	if _, err := os.Stat(point); errors.Is(err, os.ErrNotExist) {
		return dfs.Errorf(dfs.NotFound, "mount", point, "the mount point must be a directory that exists")
	}
	return nil
}

// ProtectMountPoint makes the empty directory beneath point immutable, until `chattr -i` undoes
// that. Writes then fail while nothing is mounted there. It needs root.
func ProtectMountPoint(point string) error {
	if _, err := mountpoint.Protect(point); err != nil {
		return fmt.Errorf("make %s immutable: %w: while it is not mounted, writes go to the local disk", point, err)
	}
	return nil
}

// Background starts the daemon, in its own session unless d.KeepProcessGroup is set, and returns
// once the daemon has called NotifyReady. The daemon's output goes to mount.log in the staging
// directory; "" selects the default directory.
//
// If the daemon exits first, Background copies its output to d.Stderr and returns its exit code. If
// ctx ends first, the daemon is terminated.
func Background(ctx context.Context, d Daemon, stagingDir string) error {
	if err := CheckMountPoint(d.MountPoint); err != nil {
		return err
	}

	stagingDir, err := staging.Prepare(stagingDir)
	if err != nil {
		return err
	}

	log, err := os.OpenFile(filepath.Join(stagingDir, "mount.log"), os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()

	start, err := log.Seek(0, io.SeekEnd)
	if err == nil && start > maxLogBytes {
		start = 0
		err = log.Truncate(0)
	}
	if err != nil {
		return err
	}

	ready, err := listenForReady()
	if err != nil {
		return dfs.Wrap(err, "mount", d.MountPoint)
	}
	defer ready.Close()

	cmd := exec.Command(d.Path, d.Args...)
	cmd.Env = d.Env
	cmd.Env = append(cmd.Environ(), ready.variable())
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: !d.KeepProcessGroup}
	if err := cmd.Start(); err != nil {
		return err
	}

	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	select {
	case err := <-exited:
		_, _ = io.Copy(d.Stderr, io.NewSectionReader(log, start, maxLogBytes))
		if code := cmd.ProcessState.ExitCode(); code > 0 {
			return ExitError(code)
		}
		return dfs.Errorf(dfs.Unavailable, "mount", d.MountPoint,
			"the FUSE daemon exited during startup (%v): see %s", err, log.Name())
	case <-ctx.Done():
		return errors.Join(ctx.Err(), cmd.Process.Signal(syscall.SIGTERM))
	case <-ready.notified:
		return nil
	}
}
