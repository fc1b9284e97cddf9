package mounter

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

const (
	// mountTimeout limits the startup of a daemon. It is shorter than the kubelet's two minutes.
	mountTimeout = 90 * time.Second
	// maxLineBytes is the length at which a line of a daemon's output is split.
	maxLineBytes = 16 << 10
)

// exitKinds maps the exit codes of 'forebay help exit-codes' to kinds of errors.
var exitKinds = map[int]dfs.Kind{2: dfs.InvalidArgument, 3: dfs.NotFound, 5: dfs.PermissionDenied, 8: dfs.NotDirectory}

// daemon is a 'forebay mount' process, which starts the process that serves FUSE requests and
// restarts it after a crash. A nil *daemon stands for a process that has exited.
type daemon struct {
	mounted, exited chan struct{}
	lastLine        string // of its output; valid once exited is closed
}

func (d *daemon) running() bool {
	if d == nil {
		return false
	}
	select {
	case <-d.exited:
		return false
	default:
		return true
	}
}

// wait reports whether the process exits before the timeout and before ctx ends.
func (d *daemon) wait(ctx context.Context, timeout time.Duration) bool {
	if d != nil {
		select {
		case <-d.exited:
		case <-ctx.Done():
		case <-time.After(timeout):
		}
	}
	return !d.running()
}

// startDaemon mounts v, and returns once the mount is usable. It takes no context, so that a slow
// start is not repeated from the beginning each time that a caller gives up.
func (m *Mounter) startDaemon(v Volume) (*daemon, error) {
	flags, environ, err := translate(v.Options)
	if err != nil {
		return nil, err
	}

	staging, err := m.store.acquireStagingDir(v.ID)
	if err != nil {
		return nil, err
	}

	output, input, err := os.Pipe()
	if err != nil {
		m.store.releaseStagingDir(staging)
		return nil, err
	}

	m.cfg.BeforeMount()
	cmd := exec.Command(m.cfg.Command[0], slices.Concat(m.cfg.Command[1:], flags,
		[]string{"--allow-other", "--root=" + string(v.Directory), "--staging-dir=" + staging, "--", v.Point})...)
	cmd.Env = slices.Concat(m.cfg.Environ, environ)
	cmd.SysProcAttr = daemonAttributes()
	cmd.Stdout, cmd.Stderr = input, input
	d, started := &daemon{mounted: make(chan struct{}), exited: make(chan struct{})}, make(chan error, 1)
	logged := make(chan struct{})
	m.daemons.Go(func() {
		runtime.LockOSThread() // Pdeathsig fires when the thread that started the child exits.
		defer runtime.UnlockOSThread()

		err := cmd.Start()
		_ = input.Close()
		started <- err
		if err == nil {
			_ = raiseOOMScore(cmd.Process.Pid) // The process may have exited.
			_ = cmd.Wait()                     // The process has printed its error.
		}

		// If only the supervisor was killed, its child still serves the bind mounts. That child
		// holds the pipe open, and needs the staging directory.
		<-logged
		m.store.releaseStagingDir(staging)
		close(d.exited)
	})

	go func() {
		defer close(logged)
		defer output.Close()
		m.logOutput(v, d, output)
	}()

	if err := <-started; err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "mount volume", v.ID, "start the FUSE daemon: %v", err)
	}

	select {
	case <-d.mounted:
		return d, nil
	case <-d.exited:
		kind, ok := exitKinds[cmd.ProcessState.ExitCode()]
		if !ok {
			kind = dfs.Unavailable
		}
		return nil, dfs.Errorf(kind, "mount volume", v.ID, "%s (%v)", strings.TrimPrefix(d.lastLine, "forebay: "),
			cmd.ProcessState)
	case <-time.After(mountTimeout):
		_ = cmd.Process.Signal(os.Interrupt) // The process may have exited.
		return nil, dfs.Errorf(dfs.Unavailable, "mount volume", v.ID,
			"the FUSE daemon did not start within %v: see the mounter's log", mountTimeout)
	}
}

// logOutput logs each line of a daemon's output, and closes d.mounted when one reports the mount.
func (m *Mounter) logOutput(v Volume, d *daemon, output io.Reader) {
	for r, mounted := bufio.NewReaderSize(output, maxLineBytes), false; ; {
		line, _, err := r.ReadLine()
		if err != nil {
			return
		}
		d.lastLine = string(line)
		m.cfg.Log.Info("FUSE daemon", "volume", v.ID, "output", d.lastLine)
		if !mounted && strings.HasSuffix(d.lastLine, " is mounted at "+v.Point) {
			mounted = true
			close(d.mounted)
		}
	}
}
