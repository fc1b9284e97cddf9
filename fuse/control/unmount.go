package control

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/mountpoint"
	"github.com/forebay/forebay/system/dfs"
)

// The kernel releases a file shortly after its process exits, so Unmount retries briefly.
const unmountRetries = 6

// Unmount unmounts m. It returns Conflict if m is in use.
func (m *Mount) Unmount() error {
	err := mountpoint.Unmount(m.Point)
	for attempt := 0; err != nil && attempt < unmountRetries; attempt++ {
		time.Sleep(retryInterval)
		err = mountpoint.Unmount(m.Point)
	}

	switch {
	case err == nil:
		return nil
	case strings.Contains(strings.ToLower(err.Error()), syscall.EBUSY.Error()): // fusermount3 gives only text.
		return dfs.Errorf(dfs.Conflict, "unmount", m.Point, "it is busy: stop the programs that have a file or "+
			"their working directory there (`fuser -vm %s` lists them)", m.Point)
	}
	return dfs.Errorf(dfs.Unavailable, "unmount", m.Point, "%v", err)
}

// ClearDead removes m, even if it is in use, provided that its daemon has died.
func (m *Mount) ClearDead() error { return mountpoint.ClearStale(m.Point) }

// Processes are a daemon and its supervisor. They are not confused with later processes that get
// the same IDs.
type Processes struct{ pidfds []int }

// Processes returns those of d's processes that the caller can see. The caller must close them.
func (d *Daemon) Processes() *Processes {
	pids := []int{d.PID}
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", d.PID))
	if strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", d.Supervisor)) {
		pids = append(pids, d.Supervisor)
	}

	p := &Processes{}
	for _, pid := range pids {
		if fd, err := unix.PidfdOpen(pid, 0); err == nil {
			p.pidfds = append(p.pidfds, fd)
		}
	}
	return p
}

// Wait blocks until the processes have exited, or returns the error of ctx.
func (p *Processes) Wait(ctx context.Context) error {
	for _, fd := range p.pidfds {
		poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		for poll[0].Revents == 0 {
			if err := ctx.Err(); err != nil {
				return err
			}
			_, _ = unix.Poll(poll, int(retryInterval.Milliseconds())) // The loop repeats after EINTR.
		}
	}
	return nil
}

// Close releases the references to the processes.
func (p *Processes) Close() {
	for _, fd := range p.pidfds {
		_ = unix.Close(fd)
	}
}
