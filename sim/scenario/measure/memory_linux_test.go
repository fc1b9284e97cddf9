package measure

import (
	"syscall"
	"testing"
)

// TestPeakMemoryIsResident checks that peakMemory returns the resident size in bytes, excluding
// untouched pages.
func TestPeakMemoryIsResident(t *testing.T) {
	got := peakMemory()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	// Maxrss is only an upper bound, because it may be inherited from the parent process.
	if most := 2 * uint64(usage.Maxrss) << 10; got < 1<<20 || got > most {
		t.Errorf("%d bytes, want 1 MiB to %d", got, most)
	}
}
