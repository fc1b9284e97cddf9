//go:build !linux

package host

// HugeHeap does nothing on systems other than Linux.
func HugeHeap(int) {}
