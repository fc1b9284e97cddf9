package rpc

import (
	"context"
	"time"
)

// This file implements CoalescerConfig.Linger, a client-side group commit. A commit costs the
// masters about the same for one mutation as for sixteen, but threads that create or remove files
// in a loop stay out of step and would each get their own.
//
// Mutations are therefore held until as many are waiting as were recently in progress together, the
// target. The wait also ends after one round trip without any activity, and always after Linger. A
// single caller never waits.

const (
	// DefaultLinger is the time of a few commits.
	DefaultLinger = 3 * time.Millisecond

	maxLingerTarget = 16 // larger groups gain little and wait long

	// A wait that reaches its target earns one credit. While credit is negative nothing is held,
	// and each batch earns one.
	maxCredit   = 128
	missPenalty = 32 // the cost of a wait that misses its target
)

// lingerState is guarded by Coalescer.mu.
type lingerState struct {
	held    []*callBatch
	waiting int // mutations in held
	active  int // mutations that are held or in flight
	target  int
	credit  int

	roundTrip   time.Duration // smoothed round-trip time of a batch
	began, last time.Time     // start of the wait; last arrival or response
	end         context.CancelFunc
}

// lingers reports whether the caller's batches may be held.
func (c *Coalescer) lingers(caller *Caller) bool { return c.cfg.Linger > 0 && caller.Session != 0 }

// arrivedLocked records that a mutation has joined b, and releases the held batches if the target
// is reached.
func (c *Coalescer) arrivedLocked(b *callBatch) {
	g, now := &c.lingering, c.h.Now()
	late := g.waiting > 0 && c.remainingLocked(now) <= 0 // Timers can fire late in an idle process.
	g.active++
	g.target, g.last = min(max(g.target, g.active), maxLingerTarget), now
	if !b.held {
		return
	}
	switch g.waiting++; {
	case late:
		c.giveUpLocked()
	case g.waiting >= g.target || g.credit < 0:
		g.credit = min(g.credit+1, maxCredit)
		c.releaseLocked()
	case g.waiting == 1:
		ctx, end := c.h.WithCancel(context.Background())
		g.began, g.end = now, end
		rest := c.remainingLocked(now)
		c.h.Go("metadata-linger", func() { c.linger(ctx, rest) })
	}
}

// remainingLocked returns how long to wait before checking the held batches again. It returns zero
// or less if the wait is over or the clock was set back.
func (c *Coalescer) remainingLocked(now time.Time) time.Duration {
	g := &c.lingering
	if now.Before(g.last) || now.Before(g.began) {
		return 0
	}
	rest := c.cfg.Linger - now.Sub(g.began)
	if g.active > g.waiting {
		return min(rest, max(g.roundTrip, c.cfg.Linger/8)) // Others are still in flight.
	}
	return min(rest, g.roundTrip-now.Sub(g.last))
}

// linger ends a wait that does not reach its target.
func (c *Coalescer) linger(ctx context.Context, rest time.Duration) {
	for c.h.Sleep(ctx, rest) == nil {
		c.mu.Lock()
		if rest = c.remainingLocked(c.h.Now()); rest <= 0 && ctx.Err() == nil {
			c.giveUpLocked()
			c.startSenderLocked()
		}
		c.mu.Unlock()
	}
}

func (c *Coalescer) giveUpLocked() {
	g := &c.lingering
	g.target, g.credit = min(g.active, maxLingerTarget), g.credit-missPenalty
	c.releaseLocked()
}

// releaseLocked moves the held batches to the queue.
func (c *Coalescer) releaseLocked() {
	g := &c.lingering
	for _, b := range g.held {
		b.held = false
	}
	c.queue = append(c.queue, g.held...)
	clear(g.held)
	if g.held, g.waiting = g.held[:0], 0; g.end != nil {
		g.end()
		g.end = nil
	}
}

// respondedLocked updates the round-trip estimate when a batch of mutations finishes.
func (c *Coalescer) respondedLocked(b *callBatch) {
	g := &c.lingering
	if g.last = c.h.Now(); !b.sentAt.IsZero() {
		g.roundTrip += (min(max(g.last.Sub(b.sentAt), 0), c.cfg.Linger) - g.roundTrip) / 4
	}
}
