package testcluster

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// clockTick is the unit of CPU times in /proc (USER_HZ), which is the same on every Linux that Go
// supports.
const clockTick = 10 * time.Millisecond

// ProcessCPU returns a process's user and system time, or 0 if it does not exist. It prefers the
// process's CPU clock, which has nanosecond resolution, and falls back to /proc.
func ProcessCPU(pid int) time.Duration {
	const scheduled = 2    // CPUCLOCK_SCHED in the kernel's posix-timers.h
	const maxPID = 1 << 22 // the largest PID on 64-bit Linux; much larger values would overflow the clock ID
	var t unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|scheduled), &t); pid > 0 && pid <= maxPID && err == nil {
		return time.Duration(t.Nano())
	}

	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	return statCPU(string(b))
}

// statCPU returns utime plus stime (fields 14 and 15) from the content of /proc/PID/stat, or 0 if
// it is malformed. The command name may contain spaces and parentheses, so fields are counted from
// the last ')'.
func statCPU(text string) time.Duration {
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	if len(fields) < 13 {
		return 0
	}
	user, _ := strconv.ParseInt(fields[11], 10, 64)
	system, _ := strconv.ParseInt(fields[12], 10, 64)
	return time.Duration(user+system) * clockTick
}

// OwnCPU returns the user and system time of this process, excluding its children.
func OwnCPU() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// Memory returns the resident set size of the process in bytes, or 0 if it is not running.
func (n *Node) Memory() int64 {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	if err != nil {
		return 0
	}
	return statusBytes(string(b), "VmRSS:")
}

// statusBytes returns the named size from the content of /proc/PID/status, in bytes.
func statusBytes(text, name string) int64 {
	for line := range strings.SplitSeq(text, "\n") {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] == name {
			kib, _ := strconv.ParseInt(fields[1], 10, 64)
			return kib << 10
		}
	}
	return 0
}

// Descriptors returns the number of open file descriptors of the process, or 0 if it is not
// running.
func (n *Node) Descriptors() int {
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID()))
	if err != nil {
		return 0
	}
	return len(open)
}
