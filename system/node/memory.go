package node

import (
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/forebay/forebay/system/config"
)

// A master's heap is its cache of inodes, what it knows of its clients, and little else. With Go's default, which collects each time the heap
// has doubled, a young master spends a tenth of its CPU on collections of a few megabytes. So there may be garbageBytes of garbage, whatever
// lives, and more only when over twice as much lives: then all but garbageBytes of that. Past twice its cache and a fixed rest Go collects as often as it must.
const (
	masterGCPercent  = 3000 // of a heap that is smaller still: what is allocated between two collections is found in time
	garbageBytes     = 128 << 20
	masterRestBytes  = 256 << 20
	defaultGCPercent = 100
	leastGCPercent   = 40
)

// tuneMemory sets how the process of one master collects garbage. GOGC and GOMEMLIMIT in the environment come first. It is
// for processes that are a master and nothing else: an embedded cluster, or a test, has other tenants on its heap. A limit
// is a mark for the collector, not a bound that kills: a master that needs more gets it, at the price of collections.
func tuneMemory(c *config.Master) {
	if before := debug.SetGCPercent(masterGCPercent); before != defaultGCPercent {
		debug.SetGCPercent(before)
	} else {
		afterCollection(&collected{percent: masterGCPercent})
	}
	if debug.SetMemoryLimit(-1) == math.MaxInt64 {
		debug.SetMemoryLimit(2*int64(c.Metadata.Cache.Size) + int64(c.Metadata.Cache.Blocks) + masterRestBytes)
	}
}

// gcPercent is how much garbage there may be for so much that lives. Go takes it of the stacks, too, which tens of thousands of calls make large.
func gcPercent(liveBytes, stackBytes uint64) int {
	scanned := max(liveBytes+stackBytes, 1)
	return int(min(max(((max(liveBytes, 2*garbageBytes)-garbageBytes)*100+scanned/2)/scanned, leastGCPercent), masterGCPercent))
}

// collected is garbage from the moment that it is made, so that each collection finds it, and has its finalizer set the pace of the next.
// The pointer, which is nil, gives it memory of its own: small things without pointers share theirs, and it would live as long as its neighbours.
type collected struct {
	percent int
	_       *byte
}

// afterCollection sets the pace of the collection after the next one. A change of less than a tenth is not worth stopping everything for.
func afterCollection(c *collected) {
	runtime.SetFinalizer(c, func(c *collected) {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}}
		metrics.Read(live)
		percent := c.percent
		if live[0].Value.Kind() == metrics.KindUint64 && live[1].Value.Kind() == metrics.KindUint64 {
			percent = gcPercent(live[0].Value.Uint64(), live[1].Value.Uint64())
		}
		if 10*max(percent-c.percent, c.percent-percent) > c.percent { // setting it stops the world for a moment
			debug.SetGCPercent(percent)
		} else {
			percent = c.percent
		}
		afterCollection(&collected{percent: percent})
	})
}
