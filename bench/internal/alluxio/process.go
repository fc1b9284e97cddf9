package alluxio

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

// logTailBytes is how much of a log an error includes.
const logTailBytes = 4096

// process is a child process that dies with its parent.
type process struct {
	name, logPath string
	cmd           *exec.Cmd
	done          chan struct{} // closed when the process has exited
	err           error         // the result of Wait, valid after done is closed
}

// startProcess starts cmd. Its standard error goes to the file logPath, and so does its standard
// output unless cmd redirects it.
func startProcess(name string, cmd *exec.Cmd, logPath string) (*process, error) {
	log, err := os.Create(logPath)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }()

	cmd.Stderr = log
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}

	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p := &process{name: name, logPath: logPath, cmd: cmd, done: make(chan struct{})}
	started := make(chan error)
	go func() {
		// The kernel sends Pdeathsig when the forking thread exits, so reserve that thread.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			p.err = cmd.Wait()
			close(p.done)
		}
	}()

	if err := <-started; err != nil {
		return nil, fmt.Errorf("start the %s process: %w", name, err)
	}
	return p, nil
}

func (p *process) pid() int { return p.cmd.Process.Pid }

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// kill kills the process and waits for it.
func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	<-p.done
}

// exitError describes a process that has exited.
func (p *process) exitError() error {
	return fmt.Errorf("the %s process exited (%v); %w", p.name, p.cmd.ProcessState, p.logTail())
}

// logTail returns an error whose text is the end of the log.
func (p *process) logTail() error {
	log, err := os.Open(p.logPath)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()

	_, _ = log.Seek(-logTailBytes, io.SeekEnd) // If the log is shorter, the offset stays 0.
	tail, err := io.ReadAll(log)
	if err != nil {
		return err
	}
	return fmt.Errorf("%s ends with:\n%s", p.logPath, tail)
}
