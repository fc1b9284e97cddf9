// Package supervisor keeps a FUSE mount alive across crashes of its daemon.
//
// The supervisor is a small parent process. It holds the kernel connection, the shared memory with
// the recovery state, and the passthrough backing files, but never interprets them or handles a
// request. When the daemon dies, applications block until its replacement has resumed.
//
// The parent calls [Run]. The daemon calls [Inherit] and passes the result to fuse.Mount.
package supervisor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
)

// These constants define the protocol between supervisor and daemon. The daemon inherits
// descriptors starting at firstFD: a socket to the supervisor, the shared memory, and then the
// files that the supervisor keeps open for it. Each such file has an integer key, and the
// environment variable keysVariable lists the keys in order.
//
// Each message from the daemon is one key. If a descriptor is attached, the supervisor keeps it
// under that key. Otherwise the supervisor closes the key's file. Negative keys have no file.
const (
	keysVariable   = "_FOREBAY_SUPERVISOR_KEYS"
	firstFD        = 3
	deviceKey      = 0  // the key of /dev/fuse; all other keys are the IDs of passthrough backing files
	noRestartKey   = -1 // see Link.DisableRestart
	startFailedKey = -2 // see Link.ReportStartFailure
	keyBytes       = 4
	memoryBytes    = 1 << 30 // the size of the shared memory, whose pages are allocated only when used
)

// Supervisor holds the files that must outlive a daemon. The zero value is ready to use. It is not
// safe for concurrent use, and its process must not access the mount while no daemon is running.
type Supervisor struct {
	memory     *os.File
	held       map[int32]*os.File
	incomplete bool // a descriptor that the daemon sent was not received, so the mount cannot be resumed

	// These record that a daemon has sent their keys. Reset does not clear them.
	noRestart, startFailed bool

	masters *os.File // see mastersVariable; Reset keeps it
}

// CanResume reports whether the next daemon will resume an existing mount.
func (s *Supervisor) CanResume() bool { return s.held[deviceKey] != nil }

// Reset closes all files that the supervisor holds. If no daemon is running, this ends the kernel
// connection, so the mount becomes stale and blocked requests fail.
func (s *Supervisor) Reset() {
	for _, file := range s.held {
		_ = file.Close()
	}
	_ = s.memory.Close()
	*s = Supervisor{startFailed: s.startFailed, noRestart: s.noRestart, masters: s.masters}
}

// Start starts a daemon. The caller must call wait, which is like cmd.Wait but can also return
// ErrStuck before the process has exited. cmd.ProcessState must therefore not be used.
func (s *Supervisor) Start(cmd *exec.Cmd) (wait func() error, err error) {
	if !s.CanResume() {
		if err := s.createMemory(); err != nil {
			return nil, dfs.Errorf(dfs.Unavailable, "mount", "",
				"create shared memory for crash recovery: %v: use --restart=false to run without it", err)
		}
	}

	pair, err := socketPair()
	if err != nil {
		return nil, err
	}

	childSocket := os.NewFile(uintptr(pair[1]), "supervisor")
	defer childSocket.Close()

	cmd.ExtraFiles = []*os.File{childSocket, s.memory}
	var keys []string
	for key, file := range s.held {
		keys, cmd.ExtraFiles = append(keys, fmt.Sprint(key)), append(cmd.ExtraFiles, file)
	}

	cmd.Env = append(cmd.Environ(), keysVariable+"="+strings.Join(keys, " "))
	err = s.passMasters(cmd)
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(pair[0]))
	}

	drained := make(chan struct{})
	go func() {
		defer close(drained)
		s.receive(pair[0])
	}()

	return func() error {
		defer unix.Close(pair[0])
		err := waitForDeath(cmd)
		_ = unix.Shutdown(pair[0], unix.SHUT_RD) // queued messages are still delivered
		<-drained
		if s.incomplete || !s.CanResume() {
			s.Reset()
		}
		return err
	}, nil
}

// socketPair returns the two ends of a link. It is a stream, because with SOCK_SEQPACKET Linux can
// report the end of file ahead of a message that the daemon sent just before it exited. Every write
// and read is keyBytes long, so a descriptor stays with its key.
func socketPair() ([2]int, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	return pair, os.NewSyscallError("socketpair", err)
}

func (s *Supervisor) createMemory() error {
	s.Reset()
	fd, err := unix.MemfdCreate("forebay-recovery", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	s.memory = os.NewFile(uintptr(fd), "recovery")
	s.held = make(map[int32]*os.File)
	return s.memory.Truncate(memoryBytes)
}

// receive processes the daemon's messages until the socket is shut down.
func (s *Supervisor) receive(socket int) {
	message, control := make([]byte, keyBytes), make([]byte, unix.CmsgSpace(4))
	for {
		n, controlBytes, flags, _, err := unix.Recvmsg(socket, message, control, unix.MSG_CMSG_CLOEXEC)
		if errors.Is(err, unix.EINTR) {
			continue
		}

		s.incomplete = s.incomplete || err != nil || flags&unix.MSG_CTRUNC != 0
		if n != keyBytes {
			return
		}

		key := int32(binary.NativeEndian.Uint32(message))
		s.noRestart = s.noRestart || key == noRestartKey
		s.startFailed = s.startFailed || key == startFailedKey
		_ = s.held[key].Close()
		delete(s.held, key)

		if all, _ := unix.ParseSocketControlMessage(control[:controlBytes]); len(all) == 1 {
			if fds, _ := unix.ParseUnixRights(&all[0]); len(fds) == 1 {
				s.held[key] = os.NewFile(uintptr(fds[0]), "held")
			}
		}
	}
}

// ErrStuck means that the daemon was killed during a kernel invalidation, which waits for requests
// that the daemon will never answer. The process exits once a new daemon answers them or the
// connection is aborted.
var ErrStuck = errors.New("killed while blocked in the kernel")

const stuckCheckInterval = 500 * time.Millisecond

func waitForDeath(cmd *exec.Cmd) error {
	pid, exited := cmd.Process.Pid, make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	ticker := time.NewTicker(stuckCheckInterval)
	defer ticker.Stop()

	for wasStuck := false; ; {
		select {
		case err := <-exited:
			return err
		case <-ticker.C:
		}

		stuck := isStuck(pid)
		if stuck && wasStuck {
			// Require two checks in a row, because a single one could catch a process that is about
			// to exit.
			return ErrStuck
		}
		wasStuck = stuck
	}
}

// isStuck reports whether all remaining threads of a process have been killed and are blocked in
// writev(2), which the daemon uses only for /dev/fuse. A thread in any other system call may still
// be modifying a staging file, so the supervisor must wait for it.
func isStuck(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
	blocked := false
	for _, thread := range threads {
		status, err := os.ReadFile(thread + "/status")
		if err != nil || strings.Contains(string(status), "\nState:\tZ") {
			continue
		}

		var pending uint64
		_, line, _ := strings.Cut(string(status), "\nSigPnd:")
		if _, _ = fmt.Sscanf(line, "%x", &pending); pending&(1<<(unix.SIGKILL-1)) == 0 {
			return false
		}

		call, err := os.ReadFile(thread + "/syscall") // not available on every system
		if err == nil && !strings.HasPrefix(string(call), strconv.Itoa(unix.SYS_WRITEV)+" ") {
			return false
		}
		blocked = true
	}
	return blocked
}
