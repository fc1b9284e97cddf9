package world

import (
	"fmt"
	"math"
	"time"
)

// clock is the deviation of a machine's clock from the world's time. Drift also affects sleeps and
// timeouts, as it does with a real monotonic clock.
type clock struct {
	skew  time.Duration // offset at the time since
	since time.Duration // in world time
	rate  float64       // seconds gained per second
}

// span converts a duration on this clock to world time. It rounds up, so that repeatedly sleeping
// for the remaining time terminates.
func (c *clock) span(d time.Duration) time.Duration {
	if c.rate == 0 {
		return d
	}
	return time.Duration(math.Ceil(float64(d) / (1 + c.rate)))
}

// maxDrift is far above realistic drift (1e-4), but keeps the clock moving forward.
const maxDrift = 0.5

// Skew returns how far the node's clock is ahead of the world's.
func (n *Node) Skew() time.Duration {
	return n.clock.skew + time.Duration(n.clock.rate*float64(n.w.Sched.Elapsed()-n.clock.since))
}

// SetSkew makes the node's clock jump to an offset of d from the world's. It affects Now, but not
// the duration of sleeps and timeouts.
func (n *Node) SetSkew(d time.Duration) { n.clock.skew, n.clock.since = d, n.w.Sched.Elapsed() }

// SetDrift makes the node's clock gain rate seconds per second, or lose them if rate is negative.
// The accumulated skew and sleeps in progress are unchanged.
func (n *Node) SetDrift(rate float64) error {
	if !(math.Abs(rate) <= maxDrift) {
		return fmt.Errorf("drift of node %s: %v seconds a second, want -%v to %v", n.name, rate, maxDrift, maxDrift)
	}
	n.SetSkew(n.Skew())
	n.clock.rate = rate
	return nil
}
