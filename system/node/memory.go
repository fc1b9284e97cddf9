package node

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/forebay/forebay/system/config"
)

// These constants tune a master's garbage collector. With the default GOGC, a master with a small
// heap spends a tenth of its CPU on collections. So GOGC is adjusted to let garbageBytes of garbage
// accumulate between collections. More may accumulate once the live heap exceeds twice
// garbageBytes. The soft memory limit is twice the sizes of the inode cache and the block cache,
// plus masterRestBytes. Without cgo, Pebble's block cache and memtables are on the Go heap too.
const (
	masterGCPercent  = 3000 // the maximum GOGC, used for tiny heaps
	garbageBytes     = 128 << 20
	masterRestBytes  = 384 << 20 // includes two memtables
	defaultGCPercent = 100
	minGCPercent     = 40
)

// tuneMemory configures the garbage collector for a process that runs only a master. GOGC and
// GOMEMLIMIT in the environment take precedence.
func tuneMemory(c *config.Master) {
	if before := debug.SetGCPercent(masterGCPercent); before != defaultGCPercent || os.Getenv("GOGC") != "" {
		debug.SetGCPercent(before)
	} else {
		afterCollection(&gcSentinel{percent: masterGCPercent})
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		wanted := 2*int64(c.Metadata.Cache.Size+c.Metadata.Cache.Blocks) + masterRestBytes
		debug.SetMemoryLimit(min(wanted, debug.SetMemoryLimit(-1)))
	}
}

// gcPercent returns the GOGC value for the given live heap. It takes goroutine stacks into account,
// because the runtime includes them in the size that GOGC multiplies, and they are large when there
// are many concurrent RPCs.
func gcPercent(liveBytes, stackBytes uint64) int {
	scanned := max(liveBytes+stackBytes, 1)
	return int(
		min(max(((max(liveBytes, 2*garbageBytes)-garbageBytes)*100+scanned/2)/scanned, minGCPercent), masterGCPercent))
}

// gcSentinel is an unreachable object whose finalizer runs after each collection. The pointer field
// keeps the object out of the runtime's tiny allocator, where it could share memory with live
// objects and never be finalized.
type gcSentinel struct {
	percent int
	_       *byte
}

// afterCollection adjusts GOGC after the next collection, and then re-arms itself.
func afterCollection(c *gcSentinel) {
	runtime.SetFinalizer(c, func(c *gcSentinel) {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}}
		metrics.Read(live)
		percent := c.percent
		if live[0].Value.Kind() == metrics.KindUint64 && live[1].Value.Kind() == metrics.KindUint64 {
			percent = gcPercent(live[0].Value.Uint64(), live[1].Value.Uint64())
		}

		if 10*max(percent-c.percent, c.percent-percent) > c.percent {
			// Skip changes below 10%, because SetGCPercent stops the world.
			debug.SetGCPercent(percent)
		} else {
			percent = c.percent
		}
		afterCollection(&gcSentinel{percent: percent})
	})
}
