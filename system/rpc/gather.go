package rpc

import (
	"context"
	"time"
)

// This file has mutations wait for each other (CoalescerConfig.Linger), as the journals of local file systems have their writers do. A commit costs the masters
// the same for one mutation as for sixteen. The threads of a program that makes or removes many files come back within a moment of their answers, and
// each would take a commit of its own, and keep out of step with the others for ever.
//
// So mutations are held until as many wait as were under way together before: the crowd. That ends as well when nobody has come, and nobody was answered, for as
// long as an answer takes; the crowd is then those who are there. Who is alone never waits.
//
// INV-5: no mutation is held for longer than Linger.

const (
	// DefaultLinger is a few commits.
	DefaultLinger = 3 * time.Millisecond

	maxCrowd = 16 // beyond it there is little to share, and much to wait for

	// A wait that all came to earns one credit. Without credit nobody is held, and each batch earns one.
	maxCredit = 128
	inVain    = 32 // what a wait costs that they did not come to
)

// gathering is the state of that. Coalescer.mu guards it.
type gathering struct {
	held    []*callBatch
	waiting int // mutations in held
	present int // callers of mutations, held or under way
	crowd   int
	credit  int

	trip        time.Duration // from a batch's leaving to its answer, smoothed
	began, last time.Time     // of the wait; and when somebody came or was answered
	end         context.CancelFunc
}

// gathers tells whether a caller's batches are held.
func (c *Coalescer) gathers(caller *Caller) bool { return c.cfg.Linger > 0 && caller.Session != 0 }

// cameLocked notes that a mutation has joined b, and lets all go if it was the last one that they waited for.
func (c *Coalescer) cameLocked(b *callBatch) {
	g, now := &c.gathering, c.h.Now()
	late := g.waiting > 0 && c.restLocked(now) <= 0 // timers of idle processes are
	g.present++
	g.crowd, g.last = min(max(g.crowd, g.present), maxCrowd), now
	if !b.held {
		return
	}
	switch g.waiting++; {
	case late:
		c.giveUpLocked()
	case g.waiting >= g.crowd || g.credit < 0:
		g.credit = min(g.credit+1, maxCredit)
		c.releaseLocked()
	case g.waiting == 1:
		ctx, end := c.h.WithCancel(context.Background())
		g.began, g.end = now, end
		rest := c.restLocked(now)
		c.h.Go("metadata-linger", func() { c.linger(ctx, rest) })
	}
}

// restLocked is for how long those that are held wait at least. While others are under way they wait for them. A clock that was set ends it.
func (c *Coalescer) restLocked(now time.Time) time.Duration {
	g := &c.gathering
	if now.Before(g.last) || now.Before(g.began) {
		return 0
	}
	rest := c.cfg.Linger - now.Sub(g.began)
	if g.present > g.waiting {
		return min(rest, max(g.trip, c.cfg.Linger/8)) // then it is looked again
	}
	return min(rest, g.trip-now.Sub(g.last))
}

// linger ends a wait that not all come to.
func (c *Coalescer) linger(ctx context.Context, rest time.Duration) {
	for c.h.Sleep(ctx, rest) == nil {
		c.mu.Lock()
		if rest = c.restLocked(c.h.Now()); rest <= 0 && ctx.Err() == nil {
			c.giveUpLocked()
			c.startSenderLocked()
		}
		c.mu.Unlock()
	}
}

func (c *Coalescer) giveUpLocked() {
	g := &c.gathering
	g.crowd, g.credit = min(g.present, maxCrowd), g.credit-inVain
	c.releaseLocked()
}

// releaseLocked queues what is held.
func (c *Coalescer) releaseLocked() {
	g := &c.gathering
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

// answeredLocked notes the end of a batch of mutations.
func (c *Coalescer) answeredLocked(b *callBatch) {
	g := &c.gathering
	if g.last = c.h.Now(); !b.left.IsZero() {
		g.trip += (min(max(g.last.Sub(b.left), 0), c.cfg.Linger) - g.trip) / 4
	}
}
