package host

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"strings"
	"testing"
	"unsafe"
)

// TestHugeHeap checks that later allocations are marked MADV_HUGEPAGE, and that an impossible size
// is harmless.
func TestHugeHeap(t *testing.T) {
	if _, err := os.Stat("/sys/kernel/mm/transparent_hugepage"); err != nil {
		t.Skip("this kernel has no transparent huge pages")
	}

	HugeHeap(math.MaxInt)
	HugeHeap(256 << 20)

	// One large slice might fit nowhere in the marked space, which other allocations can divide.
	later := make([][]byte, 128)
	for i := range later {
		later[i] = make([]byte, 1<<20)
	}
	defer runtime.KeepAlive(later)

	address := uintptr(unsafe.Pointer(&later[len(later)-1][0]))
	maps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}

	inside := false
	for line := range strings.Lines(string(maps)) {
		var from, to uintptr
		if n, _ := fmt.Sscanf(line, "%x-%x", &from, &to); n == 2 {
			inside = from <= address && address < to
		}
		if inside && strings.HasPrefix(line, "VmFlags:") && strings.Contains(line, " hg") {
			return
		}
	}
	t.Errorf("address %x is not marked for huge pages", address)
}
