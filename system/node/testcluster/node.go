package testcluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Node is one process, or the place of one that was killed.
type Node struct {
	Name    string
	Role    string // "master", "worker" or "mount"
	Address string // for clients
	Journal string // where other masters find a master's journal
	config  string
	log     string
	cluster *Cluster
	args    []string // of its command; nil: its role and configuration

	mu  sync.Mutex
	cmd *exec.Cmd // nil before Start and after Kill and Stop; of a process that ended by itself it is still set
	// done is closed once the process has been reaped.
	done chan struct{}
}

// Start starts the node's process on the data that it left, with the configuration and the ports that it had. Its output is
// appended to the log of its earlier lives. One that runs must be stopped first. An error means that it could not be executed;
// one that ends at once is found by Ready.
func (n *Node) Start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	binary := n.cluster.cfg.Binary
	if n.Role == "master" && n.cluster.cfg.MasterBinary != "" {
		binary = n.cluster.cfg.MasterBinary
	}
	args := n.args
	if args == nil {
		args = []string{n.Role, "--config", n.config}
	}
	cmd := exec.Command(binary, args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = append(os.Environ(), n.cluster.cfg.Env...)
	// A process must not outlive this one, however it ends.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", n.Name, err)
	}
	n.cmd, n.done = cmd, make(chan struct{})
	go func(done chan struct{}) {
		_ = cmd.Wait() // its end is seen by done; why is in its log
		close(done)
	}(n.done)
	return nil
}

// Kill ends the process with SIGKILL and waits until it is gone: nothing of it is written or answered any more when Kill
// returns. What it had written without syncing is with the kernel, and stays; only a machine's crash would lose it. Without a
// process it does nothing.
func (n *Node) Kill() { n.end(syscall.SIGKILL) }

// Stop asks the process to end with SIGTERM, which it does cleanly, and waits.
func (n *Node) Stop() { n.end(syscall.SIGTERM) }

// Erase deletes what the node has on its disk, but for its configuration and its log. It must not run.
func (n *Node) Erase() error { return os.RemoveAll(n.Dir()) }

// Dir is where the node keeps its data.
func (n *Node) Dir() string { return filepath.Join(n.cluster.cfg.Dir, n.Name) }

// Pause stops the process where it is, with SIGSTOP: its connections stay, and nothing answers. It must be resumed before Stop,
// which it would not hear; Kill ends it all the same. Without a process it does nothing.
func (n *Node) Pause() { n.signal(syscall.SIGSTOP) }

// Resume lets a paused process go on. It does not know that time has passed until it looks at a clock.
func (n *Node) Resume() { n.signal(syscall.SIGCONT) }

func (n *Node) signal(sig syscall.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd != nil {
		_ = n.cmd.Process.Signal(sig) // it may have ended by itself
	}
}

// PID is the process's number; 0 without one.
func (n *Node) PID() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		return 0
	}
	return n.cmd.Process.Pid
}

// end sends a signal and reaps the process. One that ignores the signal for 20 s is killed: a hang at shutdown is reported
// by what its log lacks, and must not hang whoever tests it.
func (n *Node) end(sig syscall.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		return
	}
	_ = n.cmd.Process.Signal(sig) // it may have ended by itself
	select {
	case <-n.done:
	case <-time.After(20 * time.Second):
		_ = n.cmd.Process.Kill()
		<-n.done
	}
	n.cmd = nil
}

// Running tells whether the process lives. One that ended by itself does not, whether or not anybody has noticed.
func (n *Node) Running() bool {
	n.mu.Lock()
	started := n.cmd != nil
	n.mu.Unlock()
	return started && !n.ended()
}

// ended tells whether the process ended without having been told to.
func (n *Node) ended() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		return false
	}
	select {
	case <-n.done:
		return true
	default:
		return false
	}
}

// CPU is the processor time that the process has used so far, user and system; 0 without a process, so
// that a measurement over a restart comes out too small, and must not be made.
func (n *Node) CPU() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		return 0
	}
	return ProcessCPU(n.cmd.Process.Pid)
}

// Log is the last lines that the process wrote, in all its lives; an error's text when there is no log, since it is only for
// people.
func (n *Node) Log(lines int) string {
	b, err := os.ReadFile(n.log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
