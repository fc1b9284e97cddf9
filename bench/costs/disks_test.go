//go:build e2e

package costs

import (
	"bytes"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/testenv"
)

// The system calls that a diskWatcher counts. The third argument of a write is its length.
var (
	syncCalls  = []uint32{unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_SYNCFS}
	writeCalls = []uint32{unix.SYS_WRITE, unix.SYS_PWRITE64}
)

// diskWatcher counts the syncs and writes of child processes to the files below one directory. It
// uses seccomp_unotify(2), because the kernel counts no syncs for a process, and the bytes in
// /proc/PID/io depend on the file system and on the timing of writeback.
type diskWatcher struct {
	prefix   []byte      // the directory, with a final slash
	starts   chan func() // run on the thread that has the filter
	listener int

	mu      sync.Mutex
	byPlace map[string]*diskUse
}

type diskUse struct{ syncs, bytes float64 }

// notification and response are the kernel's seccomp_notif and seccomp_notif_resp.
type (
	notification struct {
		id            uint64
		thread, flags uint32
		call, arch    uint32
		address       uint64
		args          [6]uint64
	}
	response struct {
		id, value    uint64
		errno, flags uint32
	}
)

// watchDisks returns a watcher that runs until the test ends.
func watchDisks(t *testing.T, dir string) *diskWatcher {
	w := &diskWatcher{prefix: []byte(dir + "/"), starts: make(chan func()), byPlace: map[string]*diskUse{}}
	t.Cleanup(func() { close(w.starts) })

	go func() {
		// Children inherit the filter from this thread, and are killed when it exits.
		runtime.LockOSThread()
		for start := range w.starts {
			start()
		}
	}()

	if err := w.watch(w.install); err != nil {
		testenv.Missing(t, "it needs seccomp notifications, as in Linux 5.19: %v", err)
	}

	go w.serve()
	return w
}

// watch calls start, and watches the processes that it starts.
func (w *diskWatcher) watch(start func() error) error {
	result := make(chan error)
	w.starts <- func() { result <- start() }
	return <-result
}

// install makes the counted system calls of this thread wait for serve.
func (w *diskWatcher) install() error {
	const (
		load         = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		skipIfEqual  = unix.BPF_JMP | unix.BPF_JEQ
		callOffset   = 0
		lengthOffset = 32
	)
	notify := unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF}
	allow := unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW}

	filter := []unix.SockFilter{{Code: load, K: callOffset}}
	for _, call := range syncCalls {
		filter = append(filter, unix.SockFilter{Code: skipIfEqual, K: call, Jf: 1}, notify)
	}

	// The Go scheduler wakes itself with writes of 8 bytes. If this thread waited in one of them, a
	// garbage collection would deadlock with serve.
	filter = append(filter,
		unix.SockFilter{Code: load, K: lengthOffset}, unix.SockFilter{Code: skipIfEqual, K: 8, Jf: 1}, allow,
		unix.SockFilter{Code: load, K: callOffset})
	for _, call := range writeCalls {
		filter = append(filter, unix.SockFilter{Code: skipIfEqual, K: call, Jf: 1}, notify)
	}
	filter = append(filter, allow)

	// Without WAIT_KILLABLE_RECV, a signal would restart a call that has already been counted.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(
		unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}

	w.listener = int(fd)
	return nil
}

// serve counts each call and lets it continue, until the last watched process has exited. It
// allocates only for a new place, because this process's allocations count as the Go client's.
func (w *diskWatcher) serve() {
	defer unix.Close(w.listener)

	var n notification
	var r response
	var link, path [unix.PathMax]byte
	polled := []unix.PollFd{{Fd: int32(w.listener), Events: unix.POLLIN}}
	for polled[0].Revents&unix.POLLHUP == 0 {
		if _, err := unix.Poll(polled, -1); err != nil || polled[0].Revents&unix.POLLIN == 0 {
			continue
		}

		n = notification{}
		if w.ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) != 0 {
			continue // A signal has interrupted the call, which will be repeated.
		}

		name := strconv.AppendUint(append(link[:0], "/proc/"...), uint64(n.thread), 10)
		name = strconv.AppendUint(append(name, "/fd/"...), n.args[0], 10)
		name = append(name, 0)
		length, _, errno := unix.Syscall6(unix.SYS_READLINKAT, 0,
			uintptr(unsafe.Pointer(&name[0])), uintptr(unsafe.Pointer(&path[0])), unix.PathMax, 0, 0)
		if errno == 0 {
			w.count(&n, path[:length])
		}

		r = response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		w.ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r)) // It fails if the caller was killed.
	}
}

func (w *diskWatcher) ioctl(request uintptr, argument unsafe.Pointer) unix.Errno {
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(w.listener), request, uintptr(argument))
	return errno
}

// count adds a call to its place. That is its path, which for a numbered file is cut after the
// second slash, as in "m1/journal/".
func (w *diskWatcher) count(n *notification, path []byte) {
	place, ok := bytes.CutPrefix(path, w.prefix)
	if !ok {
		return
	}

	_, below, _ := bytes.Cut(place, []byte("/"))
	_, below, _ = bytes.Cut(below, []byte("/"))
	if bytes.ContainsAny(below, "0123456789") {
		place = place[:len(place)-len(below)]
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	use := w.byPlace[string(place)]
	if use == nil {
		use = &diskUse{}
		w.byPlace[string(place)] = use
	}

	if slices.Contains(syncCalls, n.call) {
		use.syncs++
	} else {
		use.bytes += float64(n.args[2])
	}
}

// busy reports whether a call is waiting for serve.
func (w *diskWatcher) busy() bool {
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(w.listener), Events: unix.POLLIN | unix.POLLOUT}}, 0)
	return ready > 0 || err != nil
}

// addTo adds the totals so far to c.
func (w *diskWatcher) addTo(c counts) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for place, use := range w.byPlace {
		c[item{diskSyncs, place}] = use.syncs
		c[item{diskBytes, place}] = use.bytes
	}
}
