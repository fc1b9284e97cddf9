package fidelity

import (
	"os"
	"strconv"
	"strings"
	"time"
)

// machineCPU returns the CPU time used by all processes on this machine, or 0 if it is unavailable.
func machineCPU() time.Duration {
	b, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0
	}
	return statBusy(string(b))
}

// statBusy sums the user, nice, system, irq, softirq and steal times in the first line of
// /proc/stat (see proc(5)). The kernel counts in units of 10 ms, so over a run of 0.1 s the result
// is accurate only to a few percent of the machine.
func statBusy(text string) time.Duration {
	line, _, _ := strings.Cut(text, "\n")
	fields := strings.Fields(line)
	if len(fields) < 9 || fields[0] != "cpu" {
		return 0
	}

	total := int64(0)
	for _, i := range []int{1, 2, 3, 6, 7, 8} {
		n, _ := strconv.ParseInt(fields[i], 10, 64)
		total += n
	}
	return time.Duration(total) * 10 * time.Millisecond
}
