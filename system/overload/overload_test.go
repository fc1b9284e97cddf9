package overload

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
)

var background = context.Background()

// oneCore is a host whose goroutines queue for a single core whenever they are woken.
type oneCore struct {
	host.Host
	freeAt   time.Time
	maxQueue time.Duration
}

// compute uses the core for d.
func (c *oneCore) compute(d time.Duration) {
	queue := max(c.freeAt.Sub(c.Now()), 0)
	c.maxQueue = max(c.maxQueue, queue)
	c.freeAt = c.Now().Add(queue + d)
	_ = c.Sleep(background, queue+d)
}

func (c *oneCore) NewEvent() host.Event { return queuedEvent{c.Host.NewEvent(), c} }

type queuedEvent struct {
	host.Event
	core *oneCore
}

func (e queuedEvent) Wait(ctx context.Context) error {
	defer e.core.compute(0)
	return e.Event.Wait(ctx)
}

func inVirtualTime(t *testing.T, body func(h *oneCore)) {
	t.Helper()
	v := hosttest.NewVirtual(1)
	if err := v.Run(func() { body(&oneCore{Host: v}) }); err != nil {
		t.Fatal(err)
	}
}

// TestGateSharesTheCore checks that under overload the core stays busy, its queue stays short, and
// users get equal shares of it however many requests they send and whatever those cost.
func TestGateSharesTheCore(t *testing.T) {
	const unit = 100 * time.Microsecond
	used := map[string]time.Duration{}
	var core *oneCore
	var lightDelay time.Duration
	inVirtualTime(t, func(h *oneCore) {
		core = h
		g := NewGate(h)
		end := h.Now().Add(10 * time.Second)
		loop := func(r Request, pause time.Duration) {
			for h.Now().Before(end) {
				slot, err := g.Enter(background, r)
				if err != nil {
					t.Error(err)
					return
				}

				h.compute(time.Duration(r.Cost) * unit)
				slot.Release()
				if r.User == "light" {
					lightDelay = max(lightDelay, slot.Delay)
				} else if h.Now().Before(end) {
					used[r.User] += time.Duration(r.Cost) * unit
				}
				_ = h.Sleep(background, pause)
			}
		}

		for r, callers := range map[Request]int{
			{User: "many", Cost: 1}: 5000, {User: "large", Cost: 10}: 200,
			{User: "job", Background: true, Cost: 1}: 500,
		} {
			for range callers {
				h.Go("caller", func() { loop(r, 0) })
			}
		}
		loop(Request{User: "light", Cost: 1}, 100*time.Millisecond)
	})

	for user, want := range map[string]float64{"many": 4.44, "large": 4.44, "job": 1.11} {
		if got := used[user].Seconds(); got < 0.9*want || got > 1.1*want {
			t.Errorf("%s used the core for %.2f s, want %.2f", user, got, want)
		}
	}
	if core.maxQueue > 10*targetDelay || lightDelay > 10*targetDelay {
		t.Errorf("the longest wait for the core was %v, and that of the light user %v", core.maxQueue, lightDelay)
	}
}

// TestGatePassesHungRequests checks that requests that never release their slots do not close the
// gate.
func TestGatePassesHungRequests(t *testing.T) {
	inVirtualTime(t, func(h *oneCore) {
		g := NewGate(h)
		for range 5000 {
			h.Go("hung", func() { _, _ = g.Enter(background, Request{}) })
		}

		_ = h.Sleep(background, time.Millisecond)
		if slot, err := g.Enter(background, Request{}); err != nil || slot.Delay > time.Second {
			t.Errorf("admitted after %v: %v", slot.Delay, err)
		}
	})
}

// TestGateRefusesOnlyTheHeavyUser checks the bound of the queue, and that abandoned requests leave
// it.
func TestGateRefusesOnlyTheHeavyUser(t *testing.T) {
	inVirtualTime(t, func(h *oneCore) {
		g := NewGate(h)
		ctx, cancel := h.WithCancel(background)
		for range minLimit + 2 {
			h.Go("heavy", func() { _, _ = g.Enter(ctx, Request{User: "heavy", Cost: maxQueuedCost / 2}) })
		}

		_ = h.Sleep(background, time.Millisecond)
		_, err := g.Enter(ctx, Request{User: "heavy"})
		if !dfs.IsKind(err, dfs.ResourceExhausted) || dfs.RetryAfter(err) == 0 {
			t.Errorf("the heavy user got %v, want a refusal with a delay", err)
		}

		h.Go("light", func() {
			if _, err := g.Enter(background, Request{User: "light"}); err != nil {
				t.Errorf("the light user got %v", err)
			}
		})

		_ = h.Sleep(background, time.Millisecond)
		cancel()
		_ = h.Sleep(background, time.Millisecond)
		if s := g.Stats(); s.Waiting != 1 || s.Refused != 1 {
			t.Errorf("Stats() = %+v, want one waiting and one refused", s)
		}
	})
}

// TestBulkhead checks that keys that hang leave slots to others, and that waiters get released
// slots.
func TestBulkhead(t *testing.T) {
	inVirtualTime(t, func(h *oneCore) {
		b := NewBulkhead[string](h, 8)
		fill := func(key string) (n int) {
			for b.TryAcquire(key, 1) {
				n++
			}
			return n
		}
		if first, second, third := fill("a"), fill("b"), fill("c"); first != 8 || second != 4 || third != 2 {
			t.Errorf("three keys got %d, %d and %d slots, want 8, 4 and 2", first, second, third)
		}

		short, cancel := h.WithTimeout(background, time.Second)
		defer cancel()
		if b.Acquire(short, "a", 1) == nil {
			t.Error("a key exceeded its share")
		}

		h.Go("release", func() {
			for key, n := range map[string]int{"a": 8, "b": 4, "c": 2} {
				for range n {
					b.Release(key, 1)
				}
			}
		})
		if err := b.Acquire(background, "c", 100); err != nil || b.Held() != 8 || len(b.shares) != 1 {
			t.Errorf("Acquire: %v, with %d slots held by %d keys", err, b.Held(), len(b.shares))
		}
	})
}
