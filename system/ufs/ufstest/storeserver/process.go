package storeserver

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// startTimeout limits each wait for a process.
const startTimeout = 3 * time.Minute

// Process is a program that listens on a TCP port.
type Process struct {
	Args    []string
	Env     []string // added to the environment
	Address string
	Log     string // the file to which its output is appended

	cmd    *exec.Cmd
	stdin  io.Writer
	exited chan struct{}
}

// Start starts the process, and waits until it listens. The caller must call Kill, even after an
// error.
func (p *Process) Start(ctx context.Context) error {
	log, err := os.OpenFile(p.Log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()

	cmd := exec.Command(p.Args[0], p.Args[1:]...)
	exited := make(chan struct{})
	cmd.Env = append(os.Environ(), p.Env...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p.stdin, err = cmd.StdinPipe()
	if err != nil {
		return err
	} else if err := cmd.Start(); err != nil {
		return err
	}

	p.cmd, p.exited = cmd, exited
	go func() { _ = cmd.Wait(); close(exited) }()
	return p.waitUntil(ctx, "it listens", func() bool {
		conn, err := net.Dial("tcp", p.Address)
		return err == nil && conn.Close() == nil
	})
}

// waitUntil polls done until it returns true. It fails at once if the process exits.
func (p *Process) waitUntil(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	for !done() {
		var why any
		select {
		case <-time.After(20 * time.Millisecond):
			continue
		case <-p.exited:
			why = p.cmd.ProcessState
		case <-ctx.Done():
			why = ctx.Err()
		}

		text := p.output()
		return fmt.Errorf("%s: wait until %s: %v; its log:\n%s", p.Args[0], what, why, text[max(0, len(text)-4000):])
	}
	return nil
}

func (p *Process) output() string {
	text, _ := os.ReadFile(p.Log) // Start has created it.
	return string(text)
}

// Kill kills the process if it is running, and waits for its end.
func (p *Process) Kill() {
	if p.cmd != nil {
		_ = p.cmd.Process.Kill()
		<-p.exited
	}
}
