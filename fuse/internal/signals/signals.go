// Package signals finds out why the kernel has interrupted a request. Most signals are no reason to
// fail a system call, and an INTERRUPT request does not name its signal. Threads outside the
// daemon's PID namespace cannot be examined, and seem to have no signals.
package signals

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// Terminating reports whether SIGINT, SIGTERM or SIGKILL is pending for a thread.
func Terminating(thread uint32) bool {
	return pending(thread)&(bit(syscall.SIGINT)|bit(syscall.SIGTERM)|bit(syscall.SIGKILL)) != 0
}

// Dying reports whether a thread will exit as soon as its system call returns. The kernel turns
// every fatal signal into SIGKILL.
func Dying(thread uint32) bool { return pending(thread)&bit(syscall.SIGKILL) != 0 }

func bit(s syscall.Signal) uint64 { return 1 << (s - 1) }

// pending returns the set of signals that are pending for a thread or its process.
func pending(thread uint32) (set uint64) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", thread)) // It fails outside the PID namespace.
	for line := range strings.Lines(string(status)) {
		if name, value, _ := strings.Cut(line, ":"); name == "SigPnd" || name == "ShdPnd" {
			bits, _ := strconv.ParseUint(strings.TrimSpace(value), 16, 64)
			set |= bits
		}
	}
	return set
}
