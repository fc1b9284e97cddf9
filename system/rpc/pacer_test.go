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

// TestRefusalPausesAllCalls checks that a refusal holds back a client's other operations too.
func TestRefusalPausesAllCalls(t *testing.T) {
	const asked = 2 * time.Second
	withCoalescer(t, &fakeMetadata{answer: echo}, CoalescerConfig{}, func(h host.Host, c *Coalescer) {
		for way, call := range map[string]func(context.Context) error{
			"batch": func(ctx context.Context) error { _, err := c.Do(ctx, &Caller{}, stat("/a")); return err },
			"call":  func(ctx context.Context) error { _, err := c.pacer.acquire(ctx); return err },
		} {
			c.observe(&pb.ResultBatch{Error: &pb.Error{RetryAfterNs: int64(asked)}})
			began := h.Now()
			err := call(context.Background())
			if took := h.Now().Sub(began); err != nil || took < asked || took > 2*asked+pacerTick {
				t.Errorf("%s: got %v after %v, want success after %v to twice that", way, err, took, asked)
			}
		}
	})
}

// TestSilentMaster checks that calls without responses widen the window, unless a slow probe shows
// that the master is overloaded.
func TestSilentMaster(t *testing.T) {
	const calls = 200
	for name, test := range map[string]struct {
		probe    time.Duration
		replaced bool
		want     int
	}{
		"a hung store":         {probe: time.Millisecond, want: calls},
		"an overloaded master": {probe: 3 * time.Second, want: initialWindow},
		"a replaced master":    {probe: time.Hour, replaced: true, want: calls},
	} {
		m := &fakeMetadata{}
		m.execute = func(ctx context.Context) error { return m.h.Sleep(ctx, test.probe) }
		cfg := CoalescerConfig{Replaced: func(context.Context) bool { return test.replaced }}
		withCoalescer(t, m, cfg, func(h host.Host, c *Coalescer) {
			ctx, cancel := h.WithTimeout(context.Background(), 6*time.Second)
			defer cancel()

			started := 0
			group := host.NewGroup(h, 0)
			for range calls {
				_ = group.Go(ctx, "call", func() error {
					if _, err := c.pacer.acquire(ctx); err == nil {
						started++
					}
					return nil
				})
			}

			if err := group.Wait(context.Background()); err != nil || started != test.want {
				t.Errorf("%s: %d calls started, want %d (%v)", name, started, test.want, err)
			}
		})
	}
}
