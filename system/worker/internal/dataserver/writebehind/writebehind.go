// Package writebehind writes large ranges of files to disk and drops them from the kernel's page
// cache, in the background. Data that nobody is about to read then displaces none that is in use,
// and the kernel reuses its pages, which is several times as fast as finding fresh ones in a virtual
// machine.
package writebehind

import (
	"context"

	"github.com/forebay/forebay/system/host"
)

// maxQueuedBytes absorbs variations in the speeds of the network and the disk.
const maxQueuedBytes = 1 << 30

// Queue writes back one range at a time, which is faster than interleaving them. It is safe for
// concurrent use.
type Queue struct {
	ctx     context.Context
	group   *host.Group
	bytes   *host.Semaphore
	writing *host.Mutex
}

// New returns a queue whose goroutines belong to group, which must have no limit. Once ctx has ended,
// the rest is left to the kernel.
func New(ctx context.Context, h host.Host, group *host.Group) *Queue {
	return &Queue{ctx: ctx, group: group, bytes: host.NewSemaphore(h, maxQueuedBytes), writing: host.NewMutex(h)}
}

// Add queues a call of writeBack for so many bytes. It waits while the disk is behind.
func (q *Queue) Add(ctx context.Context, bytes int64, writeBack func(context.Context)) error {
	if err := q.bytes.Acquire(ctx, bytes); err != nil {
		return err
	}

	q.start(bytes, writeBack)
	return nil
}

// Offer is like Add, but does nothing while the disk is behind.
func (q *Queue) Offer(bytes int64, writeBack func(context.Context)) {
	if q.bytes.TryAcquire(bytes) {
		q.start(bytes, writeBack)
	}
}

func (q *Queue) start(bytes int64, writeBack func(context.Context)) {
	_ = q.group.Go(q.ctx, "write-back", func() error { // A group without a limit never refuses.
		defer q.bytes.Release(bytes)
		if q.writing.Lock(q.ctx) != nil {
			return nil
		}
		defer q.writing.Unlock()

		if q.ctx.Err() == nil {
			writeBack(q.ctx)
		}
		return nil
	})
}
