// Package transfer decides how many requests move data to and from an under store at a time.
//
// A store serves one request at some tens of megabytes a second, so a fast link needs hundreds at
// once, while on a slow link they would only delay each other. A worker therefore has one Scheduler
// for each store, which finds the number by measuring (width.go), apart for each direction.
//
// Whoever predicts reads only names ranges: readahead, directory prefetching, plans and loads. Those
// ranges and the parts of uploads wait in a Lane, where flows take turns. A miss that a reader is
// waiting for does not queue, and the others make room for it.
//
// All streams of a process together stay within its Budget of memory and descriptors.
package transfer

import (
	"sync/atomic"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
)

// Scheduler schedules the transfers of one under store. It is safe for concurrent use.
type Scheduler struct {
	Down, Up *Lane

	budget   *Budget
	releases atomic.Int64 // of reservations
	sending  atomic.Int64 // the reservations whose data is being sent, or waits for a stream
}

// The shares of the process's capacity that one store may use. All stores together get twice as
// much, so one that hangs does not stop the others.
const (
	queuedMemoryShare = 4
	urgentMemoryShare = 16
	bufferMemoryShare = 8
	descriptorShare   = 8 // for queued streams, and again for urgent ones
)

// connectionBytes is the memory of a connection: its buffers, those of TLS, and its goroutines.
const connectionBytes = 128 << 10

// Budget limits the streams of all stores of a process. It is safe for concurrent use.
type Budget struct {
	h              host.Host
	queued, urgent streamPool
	buffers        *overload.Bulkhead[*Scheduler]
}

// streamPool limits both the memory and the descriptors of streams.
type streamPool struct {
	*overload.Bulkhead[*Scheduler]
	minWeight int64 // is so high that the descriptors last as long as the memory
}

func newStreamPool(h host.Host, memoryShare int64) streamPool {
	bytes := host.MemoryBytes(h) / memoryShare
	descriptors := max(host.Descriptors(h)/descriptorShare, 1)
	return streamPool{overload.NewBulkhead[*Scheduler](h, bytes), bytes / descriptors}
}

// weight returns the weight of a stream that has a buffer of the given size.
func (p streamPool) weight(bufferBytes int64) int64 {
	return max(connectionBytes+bufferBytes, p.minWeight)
}

// NewBudget returns a budget for the capacity of h.
func NewBudget(h host.Host) *Budget {
	return &Budget{
		h: h, queued: newStreamPool(h, queuedMemoryShare), urgent: newStreamPool(h, urgentMemoryShare),
		buffers: overload.NewBulkhead[*Scheduler](h, host.MemoryBytes(h)/bufferMemoryShare),
	}
}

// NewScheduler returns the scheduler for another store. It holds nothing while it is idle.
func (b *Budget) NewScheduler() *Scheduler {
	s := &Scheduler{budget: b}
	s.Down = newLane(s)
	s.Up = newLane(s)
	s.Up.countsAtEnd = true
	return s
}
