package host

import "sync/atomic"

// Buffers, caches and open files get fixed shares of what the process may use, so one limit sizes
// them all. docs/reference/limits.md lists the shares.

// The capacity of a simulated process, and of a real one that has not called SetCapacity.
var (
	defaultMemoryMiB   = NewLimit("host.defaultMemoryMiB", 4096, 32)
	defaultDescriptors = NewLimit("host.defaultDescriptors", 1<<16, 16)
)

var memoryBytes, descriptors atomic.Int64

// SetCapacity sets the memory and the number of descriptors that this process may use. It affects
// only what is created afterwards.
func SetCapacity(memory, openFiles int64) {
	memoryBytes.Store(memory)
	descriptors.Store(openFiles)
}

// MemoryBytes returns the memory that the process of h may use. h may be nil.
func MemoryBytes(h Host) int64 { return capacity(h, &memoryBytes, int64(defaultMemoryMiB.On(h))<<20) }

// Descriptors returns the number of files and sockets that the process of h may have open.
func Descriptors(h Host) int64 { return capacity(h, &descriptors, int64(defaultDescriptors.On(h))) }

func capacity(h Host, actual *atomic.Int64, assumed int64) int64 {
	if _, simulated := h.(limited); simulated || actual.Load() == 0 {
		return assumed
	}
	return actual.Load()
}
