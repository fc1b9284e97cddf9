package host

import (
	"runtime"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// HugeHeap asks the kernel to back the given number of bytes of future Go heap with transparent
// huge pages, which many distributions provide only after madvise. Huge pages speed up random
// access to a large heap, especially in a virtual machine.
//
// Call it once at startup. It reserves address space but almost no memory, and does nothing if the
// kernel refuses. The process then grows in steps of 2 MiB. Masters do not call it, because it did
// not make file creation faster.
func HugeHeap(bytes int) {
	// A failed allocation is fatal in Go, so check first that the kernel grants this much.
	probe, err := unix.Mmap(-1, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return
	}

	_ = unix.Munmap(probe)
	// Allocate slices, mark their address ranges with madvise, and free them. The marking stays,
	// and Go reuses these addresses first. Use many slices, because Go might zero a single large
	// one, which would make it resident.
	const pieceBytes = 64 << 20
	room := make([][]byte, bytes/pieceBytes)
	for i := range room {
		room[i] = make([]byte, pieceBytes)
		_ = unix.Madvise(room[i], unix.MADV_HUGEPAGE)
	}

	runtime.KeepAlive(room)
	debug.FreeOSMemory() // Otherwise the untouched slices count against the memory limit.
}
