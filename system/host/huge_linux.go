package host

import (
	"runtime"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// HugeHeap asks the kernel to back the next bytes of this process's heap with transparent huge pages. Many distributions give them
// only to those who ask, and Go does not. They pay where a large heap is read at random, and most in a virtual machine, where each
// miss of the TLB walks two page tables.
//
// It takes addresses and next to no memory. Call it once, when the process starts. It does nothing where the kernel has no huge pages or
// refuses that many addresses.
//
// Memory is then taken from the kernel in steps of 2 MiB, so a small process grows. Masters do not call it: their creates were no faster with it.
func HugeHeap(bytes int) {
	// Go ends the process when it is refused memory, so the kernel is asked first.
	probe, err := unix.Mmap(-1, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return
	}
	_ = unix.Munmap(probe)
	// The advice stays with the addresses when the pieces are collected, and Go uses its lowest free addresses first. One large slice
	// would be zeroed as a whole, and so take memory, if its first page had been used before.
	const pieceBytes = 64 << 20
	room := make([][]byte, bytes/pieceBytes)
	for i := range room {
		room[i] = make([]byte, pieceBytes)
		_ = unix.Madvise(room[i], unix.MADV_HUGEPAGE)
	}
	runtime.KeepAlive(room)
	debug.FreeOSMemory() // else the untouched pieces would count against a memory limit
}
