package powerloss

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// Faults holds the active disk and clock faults of a host. The zero value has none. The master and
// the nemesis share it through a memory-mapped file, so changes take effect immediately.
type Faults struct {
	SyncDelayNs atomic.Int64 // extra latency of each sync
	SkewNs      atomic.Int64 // clock offset
	Full        atomic.Bool  // all creates and writes fail, including overwrites, as on a copy-on-write file system
	Affected    atomic.Int64 // number of calls that a fault has affected
}

// OpenFaults maps the Faults of the host whose data directory is dir, creating the file if needed.
func OpenFaults(dir string) (*Faults, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}

	file, err := os.OpenFile(filepath.Join(dir, "faults"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	defer file.Close() // the mapping stays valid

	if err := file.Truncate(int64(faultsBytes)); err != nil {
		return nil, err
	}

	shared, err := syscall.Mmap(int(file.Fd()), 0, faultsBytes, syscall.PROT_READ|syscall.PROT_WRITE,
		syscall.MAP_SHARED)
	if err != nil {
		return nil, &os.PathError{Op: "map", Path: file.Name(), Err: err}
	}
	return (*Faults)(unsafe.Pointer(&shared[0])), nil
}

const faultsBytes = int(unsafe.Sizeof(Faults{}))

// Close unmaps f. It does not clear active faults.
func (f *Faults) Close() error {
	return syscall.Munmap(unsafe.Slice((*byte)(unsafe.Pointer(f)), faultsBytes))
}

// Heal clears all faults and returns the number of calls that they affected since the last Heal.
func (f *Faults) Heal() (affected int64) {
	f.SyncDelayNs.Store(0)
	f.SkewNs.Store(0)
	f.Full.Store(false)
	return f.Affected.Swap(0)
}

// checkSpace returns ENOSPC if the disk is full.
func (f *Faults) checkSpace() error {
	if !f.Full.Load() {
		return nil
	}
	f.Affected.Add(1)
	return syscall.ENOSPC
}

// loadDuration reads a delay or skew, and counts the call as affected if it is not zero.
func (f *Faults) loadDuration(ns *atomic.Int64) time.Duration {
	d := time.Duration(ns.Load())
	if d != 0 {
		f.Affected.Add(1)
	}
	return d
}

// delaySync sleeps before a sync, so that the written data stays volatile during the delay.
func (f *Faults) delaySync() { time.Sleep(f.loadDuration(&f.SyncDelayNs)) }

// Now implements host.Host, adding the injected clock skew. Sleeps and timeouts are not affected,
// but durations computed from two calls of Now are. That is harsher than changing the real system
// clock, because Go would compute such durations from the monotonic clock.
func (h Host) Now() time.Time {
	f := h.disk.faults
	return h.Host.Now().Add(f.loadDuration(&f.SkewNs))
}
