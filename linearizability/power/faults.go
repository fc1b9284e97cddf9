package power

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// Faults is what is wrong with a machine while its process runs; the zero value is nothing. The process and the nemesis have the same
// one, in a file that both have mapped: a fault begins and ends at the moment that the history says, and nobody polls.
type Faults struct {
	SyncDelayNs atomic.Int64 // what each sync of a file takes more
	SkewNs      atomic.Int64 // how far the clock is ahead
	Full        atomic.Bool  // no file is made or written, not even in place, as on a file system that copies on write
	Met         atomic.Int64 // counts the calls that a fault has changed: one that met none has shown nothing
}

// OpenFaults gives the faults of the machine whose data are in dir. Either side may come first.
func OpenFaults(dir string) (*Faults, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(filepath.Join(dir, "faults"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	defer file.Close() // the mapping outlives it
	if err := file.Truncate(int64(faultsBytes)); err != nil {
		return nil, err
	}
	shared, err := syscall.Mmap(int(file.Fd()), 0, faultsBytes, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		return nil, &os.PathError{Op: "map", Path: file.Name(), Err: err}
	}
	return (*Faults)(unsafe.Pointer(&shared[0])), nil
}

const faultsBytes = int(unsafe.Sizeof(Faults{}))

// Close ends this side's use of what OpenFaults gave. It heals nothing.
func (f *Faults) Close() error {
	return syscall.Munmap(unsafe.Slice((*byte)(unsafe.Pointer(f)), faultsBytes))
}

// Heal ends all faults, and tells how many calls they have met since the last Heal. The clock jumps back.
func (f *Faults) Heal() (met int64) {
	f.SyncDelayNs.Store(0)
	f.SkewNs.Store(0)
	f.Full.Store(false)
	return f.Met.Swap(0)
}

// room is the error of a full disk, or nil.
func (f *Faults) room() error {
	if !f.Full.Load() {
		return nil
	}
	f.Met.Add(1)
	return syscall.ENOSPC
}

// meet reads a fault that is a time, and counts the call when there is one.
func (f *Faults) meet(ns *atomic.Int64) time.Duration {
	d := time.Duration(ns.Load())
	if d != 0 {
		f.Met.Add(1)
	}
	return d
}

// delay comes before a sync, so that what was written is unsafe for all that time.
func (f *Faults) delay() { time.Sleep(f.meet(&f.SyncDelayNs)) }

// Now implements host.Host. Sleeps and timeouts do not jump. The difference of two readings does, which is harsher than setting a
// machine's clock, where Go would take it from the monotonic one.
func (h Host) Now() time.Time {
	f := h.disk.faults
	return h.Host.Now().Add(f.meet(&f.SkewNs))
}
