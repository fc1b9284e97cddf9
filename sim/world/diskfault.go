package world

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"

	"github.com/forebay/forebay/sim/sched"
)

// DiskFaults is the set of faults injected into a disk. The zero value means none. Faults persist
// across crashes and use their own random source. Directory operations, such as rename and remove,
// never fail.
type DiskFaults struct {
	Full        bool    // every write, even an overwrite, fails with ENOSPC
	ReadErrors  float64 // fraction of reads that fail with EIO
	WriteErrors float64 // fraction of writes that fail with EIO and write nothing
	SyncErrors  float64 // fraction of syncs that fail with EIO and sync nothing
	SyncDrops   bool    // a failed sync discards the file's unsynced writes, as Linux may; the next sync succeeds
	Slow        float64 // factor on operation times; 0 means 1
	Stalled     bool    // reads, writes and syncs block until the fault ends
	// RotReads is the number of bits flipped per MiB read. It does not change the stored data.
	RotReads  float64
	RotWrites float64 // bits flipped per MiB written
	// A read or write shorter than RotMinBytes gets as many flips, on average, as one of that size.
	// Otherwise a rate that leaves some large pages intact would almost never hit a small file.
	RotMinBytes int
}

// Check validates the faults and reports all errors at once.
func (f DiskFaults) Check() error {
	var err error
	share := func(name string, value, limit float64) {
		if !(value >= 0 && value <= limit) {
			err = errors.Join(err, fmt.Errorf("%s: %v, want 0 to %v", name, value, limit))
		}
	}

	share("read errors", f.ReadErrors, 1)
	share("write errors", f.WriteErrors, 1)
	share("sync errors", f.SyncErrors, 1)
	share("bits read wrong, a MiB", f.RotReads, 1<<20)
	share("bits stored wrong, a MiB", f.RotWrites, 1<<20)
	if !(f.Slow == 0 || (f.Slow >= 1 && f.Slow <= 1e6)) {
		err = errors.Join(err, fmt.Errorf("slow by %v: want 1 to 1e6", f.Slow))
	}
	return err
}

// SetDiskFaults replaces the faults of the node's disk.
func (n *Node) SetDiskFaults(f DiskFaults) error {
	if err := f.Check(); err != nil {
		return fmt.Errorf("disk faults of node %s: %w", n.name, err)
	}

	x := &n.disk.faults
	if x.rng == nil {
		x.rng = n.w.stream("faults of the disk of " + n.name)
	}

	x.DiskFaults = f
	if x.resumed != nil && !f.Stalled {
		x.resumed.Set()
		x.resumed = nil
	} else if x.resumed == nil && f.Stalled {
		x.resumed = n.w.Sched.NewEvent()
	}

	n.w.Note(n.name, "disk", "disk "+f.text())
	return nil
}

// AwaitDisk blocks while the node's disk is stalled. Outside a goroutine, as in a check that runs
// between events, it returns at once.
func (n *Node) AwaitDisk() {
	for x := &n.disk.faults; x.Stalled && n.w.Sched.InTask(); {
		_ = x.resumed.Wait(context.Background()) // A system call cannot be canceled either.
	}
}

// DiskFaults returns the current faults of the node's disk.
func (n *Node) DiskFaults() DiskFaults { return n.disk.faults.DiskFaults }

// FlippedBits returns the number of bits that faults have flipped in reads and writes.
func (n *Node) FlippedBits() uint64 { return n.disk.faults.flippedBits }

// Corrupt flips a bit in the first occurrence of pattern on the node's disk, and reports whether
// there was one.
func (n *Node) Corrupt(pattern []byte) bool {
	path, offset, found := n.disk.mem.FlipBit(pattern)
	if found {
		n.disk.faults.flippedBits++
		n.disk.faults.hit(DiskHit{Path: path, Offset: offset})
		n.w.Note(n.name, "disk", "a bit is flipped in "+path)
	}
	return found
}

// DiskHit describes one disk operation that a fault affected.
type DiskHit struct {
	Path   string // the path under which the file was opened
	Offset int64  // offset of a flipped bit; -1 for sequential I/O and for errors
	Error  bool   // the operation returned EIO; otherwise a bit was flipped
}

// OnDiskHit registers f to be called for every flipped bit and every EIO of the node's disk.
func (n *Node) OnDiskHit(f func(DiskHit)) { n.disk.faults.onHit = f }

// diskFaults is the fault state of one disk.
type diskFaults struct {
	DiskFaults
	rng         *rand.Rand // nil until a fault is set
	flippedBits uint64
	onHit       func(DiskHit) // may be nil
	resumed     *sched.Event  // set when a stall ends; nil without a stall
}

// sequential is the sentinel offset for Read and Write, which have no offset argument.
const sequential = -1

func (x *diskFaults) hit(h DiskHit) {
	if x.onHit != nil {
		x.onHit(h)
	}
}

func (x *diskFaults) reading(path string) error { return x.fail("read", path, x.ReadErrors) }

func (x *diskFaults) syncing(path string) error { return x.fail("sync", path, x.SyncErrors) }

// fail returns EIO with probability share.
func (x *diskFaults) fail(op, path string, share float64) error {
	if share > 0 && x.rng.Float64() < share {
		x.hit(DiskHit{Path: path, Offset: -1, Error: true})
		return &os.PathError{Op: op, Path: "simulated disk", Err: syscall.EIO}
	}
	return nil
}

// writing returns the bytes to write instead of p, or an injected error. It does not modify p.
func (x *diskFaults) writing(p []byte, path string, offset int64) ([]byte, error) {
	if x.Full {
		return nil, &os.PathError{Op: "write", Path: "simulated disk", Err: syscall.ENOSPC}
	}
	if err := x.fail("write", path, x.WriteErrors); err != nil {
		return nil, err
	}
	if x.RotWrites > 0 {
		p = slices.Clone(p)
		x.flipBits(p, path, offset, x.RotWrites)
	}
	return p, nil
}

// read flips bits in data that was just read.
func (x *diskFaults) read(p []byte, path string, offset int64) {
	x.flipBits(p, path, offset, x.RotReads)
}

// flipBits flips on average perMiB bits per MiB of p, at exponentially distributed intervals.
func (x *diskFaults) flipBits(p []byte, path string, offset int64, perMiB float64) {
	if perMiB <= 0 {
		return
	}

	gap := float64(8<<20) / perMiB
	if len(p) < x.RotMinBytes {
		gap *= float64(len(p)) / float64(x.RotMinBytes)
	}

	for bit := x.rng.ExpFloat64() * gap; bit < float64(len(p)*8); bit += 1 + x.rng.ExpFloat64()*gap {
		p[int(bit)/8] ^= 1 << (int(bit) % 8)
		x.flippedBits++
		h := DiskHit{Path: path, Offset: offset}
		if offset != sequential {
			h.Offset += int64(bit) / 8
		}
		x.hit(h)
	}
}

// slowed applies the Slow factor to a duration in nanoseconds.
func (x *diskFaults) slowed(d float64) int64 { return int64(d * max(x.Slow, 1)) }
