package rpc

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// TestCallsFollowQueueDelay checks that a client sends one call at a time to a master that reports
// a long wait for admission, and many to one that is merely slow to answer.
func TestCallsFollowQueueDelay(t *testing.T) {
	for delay, allowed := range map[time.Duration][2]int{0: {initialWindow, 200}, time.Second: {1, 1}} {
		withCoalescer(t, &fakeMetadata{}, CoalescerConfig{}, func(h host.Host, c *Coalescer) {
			ctx := context.Background()
			p := c.pacer
			running := 0
			finished := 0
			most := 0
			calls := host.NewGroup(h, 0)
			for range 200 {
				_ = calls.Go(ctx, "call", func() error {
					slot, err := p.acquire(ctx)
					if err != nil {
						return err
					}
					defer p.release(slot)

					running++
					if finished >= 2*initialWindow {
						most = max(most, running)
					}
					_ = h.Sleep(ctx, time.Second/2)
					running--
					finished++
					p.observe(&pb.ResultBatch{QueueDelayNs: int64(delay)})
					return nil
				})
			}

			if err := calls.Wait(ctx); err != nil || most < allowed[0] || most > allowed[1] {
				t.Errorf("with a delay of %v, %d calls ran at once, want %v (%v)", delay, most, allowed, err)
			}
		})
	}
}
