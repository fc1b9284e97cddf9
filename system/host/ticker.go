package host

import (
	"context"
	"time"
)

// Ticker runs a loop at a fixed rate without drift. A late tick shortens the next wait, and missed
// ticks are dropped. It is not safe for concurrent use.
type Ticker struct {
	h        Host
	interval time.Duration
	next     time.Time
}

// NewTicker returns a ticker whose first tick is one interval from now. interval must be positive.
// The ticker does not need to be stopped.
func NewTicker(h Host, interval time.Duration) *Ticker {
	return &Ticker{h: h, interval: interval, next: h.Now().Add(interval)}
}

// Wait blocks until the next tick, or returns ctx.Err(). If the next tick is more than one interval
// in the past or in the future, Wait restarts the schedule from the current time.
func (t *Ticker) Wait(ctx context.Context) error {
	now := t.h.Now()
	wait := t.next.Sub(now)
	if wait > t.interval || wait < -t.interval { // The clock jumped, or ticks were missed.
		wait = t.interval
		t.next = now.Add(wait)
	}

	if err := t.h.Sleep(ctx, max(wait, 0)); err != nil {
		return err
	}

	t.next = t.next.Add(t.interval)
	return nil
}
