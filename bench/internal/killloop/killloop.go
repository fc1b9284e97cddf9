// Package killloop stops and restarts the processes of a real cluster, one at a time. The soak
// test, the crash test and the measurement of failovers differ only in which process they choose,
// and in what they wait for afterwards.
package killloop

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/forebay/forebay/system/node/testcluster"
)

// Method is a way to make a process fail.
type Method string

// The failure methods.
const (
	Kill  Method = "kill"  // SIGKILL
	Erase Method = "erase" // SIGKILL, and the process restarts with empty disks
	Stop  Method = "stop"  // SIGTERM, on which a leader transfers leadership and exits
	Pause Method = "pause" // SIGSTOP, and then SIGCONT
	// KillDaemon sends SIGKILL to the daemon of a FUSE mount, whose supervisor restarts it at once.
	KillDaemon Method = "kill daemon"
)

const (
	// recoveryTimeout limits one fault, from its signal until the cluster is ready again.
	recoveryTimeout = 3 * time.Minute
	pollInterval    = 5 * time.Millisecond
)

// Fault is the failure of one process. Its functions may be nil.
type Fault struct {
	Node     *testcluster.Node
	Method   Method
	Downtime time.Duration // the least time from the signal until the restart
	// WhileDown is called before the restart, and AfterRestart after it.
	WhileDown, AfterRestart func(context.Context) error
	// Recovered is called when the cluster is ready again. It has no deadline.
	Recovered func(context.Context, Times) error
}

// Times are the moments of a fault.
type Times struct {
	Signaled  time.Time
	Exited    time.Time // about Signaled for Pause
	Restarted time.Time
}

// Schedule determines the faults of a run. turn counts them from 0.
type Schedule struct {
	// Delay returns the time to wait before a fault, or false to end the run.
	Delay func(turn int) (time.Duration, bool)
	// Choose returns the fault, after its delay.
	Choose func(ctx context.Context, turn int) (Fault, error)
}

// Run injects the faults of s into c, and waits until c is ready after each. It returns at the end
// of the schedule, at the first error, or when ctx ends. It never leaves a process paused.
func Run(ctx context.Context, c *testcluster.Cluster, s Schedule) error {
	for turn := 0; ; turn++ {
		delay, more := s.Delay(turn)
		if !more {
			return nil
		}
		if err := Sleep(ctx, delay); err != nil {
			return err
		}

		f, err := s.Choose(ctx, turn)
		if err != nil {
			return fmt.Errorf("fault %d: %w", turn+1, err)
		}

		times, err := f.inject(ctx, c)
		if err == nil && f.Recovered != nil {
			err = f.Recovered(ctx, times)
		}
		if err != nil {
			return fmt.Errorf("fault %d (%s %s): %w; its log:\n%s", turn+1, f.Method, f.Node.Name, err, f.Node.Log(15))
		}
	}
}

// inject makes the process fail, restarts it, and waits until c is ready.
func (f Fault) inject(ctx context.Context, c *testcluster.Cluster) (t Times, err error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()

	t.Signaled = time.Now()
	restart, err := fail(ctx, f.Node, f.Method)
	if err != nil {
		return t, err
	}

	t.Exited = time.Now()
	if f.WhileDown != nil {
		err = f.WhileDown(ctx)
	}
	if err == nil {
		err = Sleep(ctx, f.Downtime-time.Since(t.Signaled))
	}

	t.Restarted = time.Now()
	if err := errors.Join(err, restart()); err != nil {
		return t, err
	}

	if f.AfterRestart != nil {
		if err := f.AfterRestart(ctx); err != nil {
			return t, err
		}
	}
	return t, c.Ready(ctx)
}

// fail makes n fail, and returns the function that restarts or resumes it.
func fail(ctx context.Context, n *testcluster.Node, method Method) (restart func() error, err error) {
	switch method {
	case Pause:
		n.Pause()
		return func() error { n.Resume(); return nil }, nil
	case Stop:
		n.Stop()
		return n.Start, nil
	case KillDaemon:
		return killDaemon(ctx, n)
	case Erase:
		n.Kill()
		return n.Start, n.Erase()
	}

	n.Kill()
	return n.Start, nil
}

// killDaemon kills the daemon of a FUSE mount, and returns a function that waits for the next one.
func killDaemon(ctx context.Context, mount *testcluster.Node) (wait func() error, err error) {
	old, err := mount.DaemonPID()
	if err != nil {
		return nil, err
	}

	wait = func() error {
		return Await(ctx, "its supervisor to start another daemon", func() bool {
			pid, err := mount.DaemonPID()
			return err == nil && pid != old
		})
	}
	return wait, syscall.Kill(old, syscall.SIGKILL)
}

// AwaitCaughtUp waits until the master n has applied the leader's journal.
func AwaitCaughtUp(ctx context.Context, c *testcluster.Cluster, n *testcluster.Node) error {
	return Await(ctx, n.Name+" to catch up", func() bool { return c.CaughtUp(ctx, n) })
}

// Await polls done until it returns true. If ctx ends first, the error names what.
func Await(ctx context.Context, what string, done func() bool) error {
	for !done() {
		if err := Sleep(ctx, pollInterval); err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
	}
	return nil
}

// Sleep waits for d, or until ctx ends. It returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}
