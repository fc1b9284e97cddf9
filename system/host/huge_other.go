//go:build !linux

package host

// HugeHeap does nothing: transparent huge pages are Linux's.
func HugeHeap(int) {}
