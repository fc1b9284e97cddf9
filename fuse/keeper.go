package fuse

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

// Keeper holds what a mount needs to outlive the process that serves it: the kernel's connection, the ledger, and the files that are lent to the
// kernel (maxLoans, and small ones that programs have open to write). It looks into none of them, and no request passes through it. Its zero value holds nothing; it is for one goroutine.
//
// While it holds a mount that nobody serves, whoever touches that waits. So would its own process.
type Keeper struct {
	ledger *os.File
	held   map[int32]*os.File
	missed bool // a descriptor has not arrived
}

// A process gets a socket to its keeper, the ledger, and what is held, as descriptors from firstKept on. keptVariable has the keys of the latter.
// A message on the socket is a key, with the descriptor to hold or without one.
const (
	keptVariable = "_FOREBAY_KEPT"
	firstKept    = 3
	deviceKey    = 0 // all others are the kernel's names of lent files
	keyBytes     = 4
)

// Holds tells whether the next process will go on with a mount.
func (k *Keeper) Holds() bool { return k.held[deviceKey] != nil }

// Drop lets go of everything. A mount that nobody serves is Dead then, and who waited for it gets an error.
func (k *Keeper) Drop() {
	for _, file := range k.held {
		_ = file.Close()
	}
	_ = k.ledger.Close()
	*k = Keeper{}
}

// Start starts a process that gives Inherit's result to Mount. wait must be called; it is cmd.Wait, but also returns for a process that is dead and cannot
// end before its successor serves. So cmd.ProcessState is not to be read.
func (k *Keeper) Start(cmd *exec.Cmd) (wait func() error, err error) {
	if !k.Holds() {
		if err := k.begin(); err != nil {
			return nil, dfs.Errorf(dfs.Unavailable, "mount", "", "make memory that outlives the mount's process: %v: --restart=false needs none", err)
		}
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	theirs := os.NewFile(uintptr(pair[1]), "keeper")
	defer theirs.Close()
	k.bequeath(cmd, theirs)
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, unix.Close(pair[0]))
	}
	heard := make(chan struct{})
	go func() {
		defer close(heard)
		k.listen(pair[0])
	}()
	return func() error {
		defer unix.Close(pair[0])
		err := awaitDeath(cmd)
		_ = unix.Shutdown(pair[0], unix.SHUT_RD) // what was sent is still read
		if <-heard; k.missed || !k.Holds() {
			k.Drop()
		}
		return err
	}, nil
}

// begin makes an empty ledger.
func (k *Keeper) begin() error {
	k.Drop()
	fd, err := unix.MemfdCreate("forebay-ledger", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	k.ledger, k.held = os.NewFile(uintptr(fd), "ledger"), make(map[int32]*os.File)
	return k.ledger.Truncate(maxLedgerBytes)
}

func (k *Keeper) bequeath(cmd *exec.Cmd, socket *os.File) {
	cmd.ExtraFiles = []*os.File{socket, k.ledger}
	var keys []string
	for key, file := range k.held {
		keys, cmd.ExtraFiles = append(keys, fmt.Sprint(key)), append(cmd.ExtraFiles, file)
	}
	cmd.Env = append(cmd.Environ(), keptVariable+"="+strings.Join(keys, " "))
}

// listen holds and drops what it is told to, until the socket ends.
func (k *Keeper) listen(socket int) {
	message, rights := make([]byte, keyBytes), make([]byte, unix.CmsgSpace(4))
	for {
		n, m, flags, _, err := unix.Recvmsg(socket, message, rights, unix.MSG_CMSG_CLOEXEC)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if k.missed = k.missed || err != nil || flags&unix.MSG_CTRUNC != 0; n != keyBytes {
			return
		}
		key := int32(binary.NativeEndian.Uint32(message))
		_ = k.held[key].Close()
		delete(k.held, key)
		if all, _ := unix.ParseSocketControlMessage(rights[:m]); len(all) == 1 {
			if fds, _ := unix.ParseUnixRights(&all[0]); len(fds) == 1 {
				k.held[key] = os.NewFile(uintptr(fds[0]), "kept")
			}
		}
	}
}

// stuckInterval is how often it is looked whether a process is stuck.
const stuckInterval = 500 * time.Millisecond

// ErrStuck is the end of a process that was killed while it told the kernel to forget something. The kernel has that wait for requests which the process
// will never answer: it is gone when a successor has, or when the connection is aborted.
var ErrStuck = errors.New("killed while it waited for the kernel")

func awaitDeath(cmd *exec.Cmd) error {
	pid, ended := cmd.Process.Pid, make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	ticker := time.NewTicker(stuckInterval)
	defer ticker.Stop()
	for before := false; ; {
		select {
		case err := <-ended:
			return err
		case <-ticker.C:
		}
		now := stuck(pid)
		if now && before { // twice, since one that is just ending has its own story to tell
			return ErrStuck
		}
		before = now
	}
}

// stuck tells whether all that is left of a process are killed threads in writev(2). One that still writes to a copy, which is another call, is waited for.
func stuck(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
	waiting := false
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
		call, err := os.ReadFile(thread + "/syscall") // not every machine tells
		if err == nil && !strings.HasPrefix(string(call), strconv.Itoa(unix.SYS_WRITEV)+" ") {
			return false
		}
		waiting = true
	}
	return waiting
}

// Kept is what a process has from the Keeper that started it. A nil one is of a process without a keeper.
type Kept struct {
	socket *os.File
	ledger *ledger
	device *os.File // nil: there is no mount yet
	lent   map[int32]*os.File
}

// Inherit takes what a Keeper has given to the process with this environment. It is called once.
func Inherit(environ []string) (*Kept, error) {
	for _, entry := range environ {
		if keys, ok := strings.CutPrefix(entry, keptVariable+"="); ok {
			k, err := inherit(strings.Fields(keys))
			if err != nil {
				return nil, dfs.Errorf(dfs.Unavailable, "mount", "", "take what the mount's keeper holds: %v: --restart=false does without one", err)
			}
			return k, nil
		}
	}
	return nil, nil
}

func inherit(keys []string) (k *Kept, err error) {
	fd := firstKept - 1
	next := func() *os.File {
		fd++
		unix.CloseOnExec(fd)
		return os.NewFile(uintptr(fd), "kept")
	}
	k = &Kept{socket: next(), lent: make(map[int32]*os.File)}
	memory := next()
	defer memory.Close()
	for _, word := range keys {
		key, err := strconv.ParseInt(word, 10, 32)
		if err != nil {
			return nil, err
		}
		k.lent[int32(key)] = next()
	}
	k.device = k.lent[deviceKey]
	delete(k.lent, deviceKey)
	k.ledger, err = openLedger(memory)
	return k, err
}

// Resumes tells whether there is a mount to go on with. Programs are waiting for it then.
func (k *Kept) Resumes() bool { return k != nil && k.device != nil }

// hold has the keeper hold a file. It is safe once it is in the socket.
func (k *Kept) hold(key int32, file *os.File) error {
	return k.send(key, unix.UnixRights(int(file.Fd())))
}

func (k *Kept) drop(key int32) { _ = k.send(key, nil) }

// send voids the ledger when it fails: that would tell of other files than the keeper has.
func (k *Kept) send(key int32, rights []byte) error {
	if k == nil {
		return nil
	}
	err := error(unix.EINTR)
	for errors.Is(err, unix.EINTR) {
		err = unix.Sendmsg(int(k.socket.Fd()), binary.NativeEndian.AppendUint32(nil, uint32(key)), rights, nil, unix.MSG_NOSIGNAL)
	}
	if err != nil {
		k.ledger.void()
	}
	return err
}
