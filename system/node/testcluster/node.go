package testcluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Node is one member of the cluster, whose process may or may not be running.
type Node struct {
	Name    string
	Role    string // "master", "worker", "mount" or "gateway"
	Address string // RPC address
	Journal string // a master's journal address, as other masters dial it
	HTTP    string // address of the metrics of a master, worker or mount, if Config.Metrics is set
	config  string
	log     string
	cluster *Cluster
	args    []string // command line; if nil, derived from Role and config

	advertised string // the RPC address that other processes dial; see Config.RPCProxy
	daemon     int    // the PID of a mount's FUSE daemon, if the mount has a supervisor
	// processID is not guarded by mu, because a proxy needs it while the process starts or stops.
	processID atomic.Int64

	mu  sync.Mutex
	cmd *exec.Cmd // nil before Start and after Kill or Stop, but not after an unexpected exit
	// done is closed once the process has been reaped.
	done chan struct{}
}

// Start starts the node's process with its existing configuration and data, appending its output to
// the log. The node must not be running. A process that exits immediately is reported by Ready, not
// by Start.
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

	if n.Role == "master" {
		args = append(args, n.cluster.cfg.MasterArgs...)
	}

	cmd := exec.Command(binary, args...)
	cmd.Stdout, cmd.Stderr = log, log

	// The user's own settings, such as FOREBAY_MASTERS, would connect this process to a real
	// cluster.
	inherited := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "FOREBAY_") })
	secure, err := n.cluster.securityEnv(n)
	if err != nil {
		return err
	}

	// Temporary directories are private, and the secrets key must not end up in the user's home.
	temporary := []string{"FOREBAY_SECURITY_EXPORTED=/", "XDG_STATE_HOME=" + filepath.Join(n.cluster.cfg.Dir, "home")}
	cmd.Env = slices.Concat(inherited, temporary, secure, n.cluster.cfg.Env, n.cluster.cfg.NodeEnv[n.Name])
	// The child must not outlive this process.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if n.Role == "mount" { // Its daemon would outlive a supervisor that is killed.
		cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", n.Name, err)
	}

	n.processID.Store(int64(cmd.Process.Pid))
	n.cmd, n.done = cmd, make(chan struct{})
	go func(done chan struct{}) {
		_ = cmd.Wait() // The log has the reason.
		close(done)
	}(n.done)
	return nil
}

// Kill sends SIGKILL and waits for the process to exit. Unsynced writes survive, because they are
// in the kernel's page cache. It does nothing if the node is not running.
func (n *Node) Kill() { n.terminate(syscall.SIGKILL) }

// Stop sends SIGTERM and waits for the process to exit.
func (n *Node) Stop() { n.terminate(syscall.SIGTERM) }

// Erase deletes the node's data but not its configuration or log. The node must not be running.
func (n *Node) Erase() error { return os.RemoveAll(n.Dir()) }

// Dir returns the node's data directory.
func (n *Node) Dir() string { return filepath.Join(n.cluster.cfg.Dir, n.Name) }

// Pause sends SIGSTOP, so that the process keeps its connections but does not respond. It must be
// resumed before Stop.
func (n *Node) Pause() { n.signal(syscall.SIGSTOP) }

// Resume sends SIGCONT.
func (n *Node) Resume() { n.signal(syscall.SIGCONT) }

func (n *Node) signal(sig syscall.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd != nil {
		_ = n.cmd.Process.Signal(sig) // The process may have exited.
	}
}

// PID returns the process ID, or 0 if there is no process.
func (n *Node) PID() int { return int(n.processID.Load()) }

// terminate sends a signal and reaps the process. It kills a process that is still running after 20
// s, so that a hang at shutdown does not hang the test.
func (n *Node) terminate(sig syscall.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.cmd == nil {
		return
	}

	_ = n.cmd.Process.Signal(sig) // The process may have exited.
	select {
	case <-n.done:
	case <-time.After(20 * time.Second):
		_ = n.cmd.Process.Kill()
		<-n.done
	}
	n.cmd = nil
	n.processID.Store(0)
}

// Running reports whether the process is running.
func (n *Node) Running() bool {
	n.mu.Lock()
	started := n.cmd != nil
	n.mu.Unlock()
	return started && !n.exited()
}

// exited reports whether the process exited without Kill or Stop.
func (n *Node) exited() bool {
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

// CPU returns the user and system time of the current process, or 0 if there is none. It restarts
// from 0 when the node is restarted.
func (n *Node) CPU() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		return 0
	}
	return ProcessCPU(n.cmd.Process.Pid)
}

// Log returns the last lines of the node's log, across restarts, or the text of the error if it
// cannot be read.
func (n *Node) Log(lines int) string {
	b, err := os.ReadFile(n.log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
