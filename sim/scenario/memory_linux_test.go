package scenario

import (
	"syscall"
	"testing"
)

// TestPeakMemoryIsResident: the report has the kernel's figure in bytes, without addresses that were never touched.
func TestPeakMemoryIsResident(t *testing.T) {
	got := peakMemory()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	// Only a bound: this one may be of the process that started the test.
	if most := 2 * uint64(usage.Maxrss) << 10; got < 1<<20 || got > most {
		t.Errorf("%d bytes, want 1 MiB to %d", got, most)
	}
}
