package rpc

import (
	"context"
	"time"
)

// This file implements CoalescerConfig.Linger, a client-side group commit. A journal commit costs
// the masters about the same for one mutation as for sixteen. But threads that create or remove
// files in a loop rarely send at the same moment, so each mutation would get its own commit.
//
// Mutations are therefore held back until their number reaches a target, which is how many were
// recently in progress at the same time. The wait also ends after one round-trip time without any
// activity, and always after Linger. A single caller never waits.

const (
	// DefaultLinger is about as long as a few journal commits take.
	DefaultLinger = 3 * time.Millisecond

	maxLingerTarget = 16 // the most mutations to wait for; more would save little and add latency

	// A credit score stops mutations from being held back while doing so does not help. Each wait
	// that collects the target number of mutations earns one credit, up to maxCredit, and each wait
	// that does not costs missPenalty. While the score is negative, nothing is held back, and each
	// batch earns one credit.
	maxCredit   = 128
	missPenalty = 32 // the credit lost by a wait that ends with too few mutations
)

// lingerState tracks the mutations that are held back to share a batch. Coalescer.mu guards it.
type lingerState struct {
	held    []*callBatch
	waiting int // mutations in held
	active  int // mutations that are held or in flight
	target  int
	credit  int

	roundTrip time.Duration // smoothed round-trip time of a batch
	// The field began is when the current wait started. The field last is when a mutation or a
	// response last arrived.
	began, last time.Time
	end         context.CancelFunc
}

// lingers reports whether the batches of caller may be held back to collect more mutations.
func (c *Coalescer) lingers(caller *Caller) bool { return c.cfg.Linger > 0 && caller.Session != 0 }

// arrivedLocked records that a mutation has joined b. It releases the held batches for sending once
// enough mutations are waiting.
func (c *Coalescer) arrivedLocked(b *callBatch) {
	g, now := &c.lingering, c.h.Now()
	// The wait may be over although its timer has not fired yet.
	late := g.waiting > 0 && c.remainingLocked(now) <= 0
	g.active++
	g.target, g.last = min(max(g.target, g.active), maxLingerTarget), now
	if !b.held {
		return
	}

	g.waiting++
	switch {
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
		// Other mutations are in flight, and their callers may soon send more.
		return min(rest, max(g.roundTrip, c.cfg.Linger/8))
	}
	return min(rest, g.roundTrip-now.Sub(g.last))
}

// linger releases the held batches when the wait times out before enough mutations have arrived.
func (c *Coalescer) linger(ctx context.Context, rest time.Duration) {
	for c.h.Sleep(ctx, rest) == nil {
		c.mu.Lock()
		rest = c.remainingLocked(c.h.Now())
		if rest <= 0 && ctx.Err() == nil {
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
	g.held, g.waiting = g.held[:0], 0
	if g.end != nil {
		g.end()
		g.end = nil
	}
}

// respondedLocked updates the round-trip estimate when a batch of mutations finishes.
func (c *Coalescer) respondedLocked(b *callBatch) {
	g := &c.lingering
	g.last = c.h.Now()
	if !b.sentAt.IsZero() {
		g.roundTrip += (min(max(g.last.Sub(b.sentAt), 0), c.cfg.Linger) - g.roundTrip) / 4
	}
}
