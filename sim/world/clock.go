package world

import (
	"fmt"
	"math"
	"time"
)

// clock is the deviation of a machine's clock from the world's time. Drift also affects sleeps and
// timeouts, as it does with a real monotonic clock.
type clock struct {
	// skew is the clock's offset from the world's time, as of the world time in the field since.
	skew  time.Duration
	since time.Duration // since is the world time at which skew was last set.
	rate  float64       // seconds gained per second
}

// span converts a duration on this clock to world time. It rounds up, because otherwise a loop that
// sleeps for the time remaining until a deadline might never reach the deadline.
func (c *clock) span(d time.Duration) time.Duration {
	if c.rate == 0 {
		return d
	}
	return time.Duration(math.Ceil(float64(d) / (1 + c.rate)))
}

// maxDrift is the largest rate that SetDrift accepts. It is far above realistic drift (1e-4), but
// small enough that the clock still moves forward.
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
