package ufs

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// pace is a rate limiter that uses the generic cell rate algorithm (GCRA).
//
// After advance, next is at most burst behind the clock. It is at most maxWait plus one call's cost
// ahead of the clock, not counting what charge adds.
type pace struct {
	h       host.Host
	unit    float64 // seconds per unit; 0 means unlimited
	maxWait time.Duration

	mu      sync.Mutex
	next    time.Time // when all granted units will be paid for
	lastNow time.Time // the last clock reading
}

const burst = time.Second

// newPace returns a limiter with its full burst available. A rate of zero or less is unlimited.
func newPace(h host.Host, perSecond float64, maxWait time.Duration) *pace {
	p := &pace{h: h, maxWait: maxWait}
	if perSecond > 0 {
		p.unit = 1 / perSecond
	}
	return p
}

// take blocks until n units may be used. If the wait would exceed maxWait, it returns
// ResourceExhausted and reserves nothing. If ctx ends during the wait, the units are not refunded.
func (p *pace) take(ctx context.Context, op, path string, n float64) error {
	if n <= 0 {
		return nil
	}
	return p.wait(ctx, op, path, p.cost(n))
}

// waitForDebt blocks until all earlier units are paid for.
func (p *pace) waitForDebt(ctx context.Context, op, path string) error {
	return p.wait(ctx, op, path, 0)
}

// wait is like take, with the cost given as a duration.
func (p *pace) wait(ctx context.Context, op, path string, cost time.Duration) error {
	if p.unit == 0 {
		return nil
	}
	wait, ok := p.reserve(cost)
	if !ok {
		return dfs.Errorf(dfs.ResourceExhausted, op, path, "the under-store mount's rate limit would delay this "+
			"request by more than %v: raise the limit or reduce the load", p.maxWait)
	}
	if wait <= 0 {
		return nil
	}
	return dfs.Wrap(p.h.Sleep(ctx, wait), op, path)
}

// maxCost caps the cost of one call, so that it fits a Duration at very low rates.
const maxCost = 24 * time.Hour

// cost returns the time that n units take at the configured rate.
func (p *pace) cost(n float64) time.Duration {
	return time.Duration(min(n*p.unit, maxCost.Seconds()) * float64(time.Second))
}

// charge accounts for n units that were already used, without blocking. Later callers wait for
// them.
func (p *pace) charge(n float64) {
	if p.unit == 0 || n <= 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.advance()
	p.next = p.next.Add(p.cost(n))
}

// advance reads the clock and limits the accumulated credit to burst. p.mu must be held.
func (p *pace) advance() (now time.Time) {
	now = p.h.Now()
	if now.Before(p.lastNow) { // The clock went back, which must not increase the debt.
		p.next = p.next.Add(now.Sub(p.lastNow))
	}
	p.lastNow = now
	if earliest := now.Add(-burst); p.next.Before(earliest) {
		p.next = earliest
	}
	return now
}

// reserve reserves cost and returns how long the caller must wait. If that exceeds maxWait, it
// reserves nothing and returns false. cost delays only later callers, so a request of any size is
// admitted.
func (p *pace) reserve(cost time.Duration) (wait time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wait = p.next.Sub(p.advance())
	if wait > p.maxWait {
		return 0, false
	}
	p.next = p.next.Add(cost)
	return wait, true
}
