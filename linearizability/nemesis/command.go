package nemesis

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"github.com/forebay/forebay/linearizability/history"
)

const (
	commandInterval = time.Second      // the pause before each run of a Command
	commandTimeout  = 10 * time.Minute // the limit of one run
)

// Command injects the user's own faults.
type Command struct {
	// Script is a shell command that injects one fault, heals it and exits. The variable
	// FAULT_NUMBER counts its runs from 1. Its output goes to standard error.
	Script string
	Record *history.Writer
	Now    func() int64 // nanoseconds since the start of the run
}

// Run runs the script again and again until ctx is done, and records each run as a fault. It lets
// the last run finish, so that its fault is healed. It returns an error if the script fails.
func (c *Command) Run(ctx context.Context) error {
	for number := 1; sleep(ctx, commandInterval); number++ {
		f := &history.Fault{Fault: "command", Node: strconv.Itoa(number), Begin: c.Now()}
		err := c.runOnce(context.WithoutCancel(ctx), number)
		f.End = c.Now()
		if err != nil {
			f.Error = err.Error()
		}

		c.Record.Fault(f)
		if err != nil {
			return fmt.Errorf("run %d of the fault command %q: %w; its fault may not be healed", number, c.Script, err)
		}
	}
	return nil
}

func (c *Command) runOnce(ctx context.Context, number int) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", c.Script)
	cmd.Env = append(os.Environ(), "FAULT_NUMBER="+strconv.Itoa(number))
	cmd.Stdout = os.Stderr
	cmd.Stderr = os.Stderr
	// In its own process group, the script is not interrupted by Ctrl-C before it has healed.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd.Run()
}
