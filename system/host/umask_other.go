//go:build !linux

package host

import "syscall"

// startUmask is read before the program has goroutines, because umask(2) has to change it.
var startUmask = func() uint32 {
	mask := syscall.Umask(0o077)
	syscall.Umask(mask)
	return uint32(mask)
}()

// Umask returns the umask with which this process has started.
func Umask() uint32 { return startUmask }
