package world

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"github.com/forebay/forebay/sim/sched"
)

// Costs is a calibrated CPU cost model (see package model) that replaces CPUModel. With it,
// goroutines also queue for a core when they start and wake, so CPU load affects batching as on a
// real machine. Implementations must be deterministic.
type Costs interface {
	// Message returns the CPU time that one endpoint spends on a message.
	Message(m Message) time.Duration
	// Wakeup returns the CPU time to wake a goroutine that waited for an event.
	Wakeup() time.Duration
	// Start returns the delay before a new goroutine runs, given the current wait for a core. It
	// uses no CPU.
	Start(queue time.Duration) time.Duration
	// Idle returns the extra CPU time to receive a message after being idle for the given time.
	Idle(idle time.Duration) time.Duration
	// Spread returns the standard deviation of the logarithm of message costs. It does not change
	// their mean.
	Spread() float64
	// Spin returns the fraction of a message's cost that threads spend spinning for more work. It
	// adds no latency, and is not charged on a busy machine.
	Spin() float64
}

// Message describes a message at one endpoint. A nil Body denotes the opening of a stream.
type Message struct {
	Method string
	Server bool // the endpoint is the server
	Sends  bool
	Bytes  int // encoded size, including framing
	Body   any // must not be retained
}

// end returns the server's or the client's node.
func (k *call) end(server bool) *Node {
	if server {
		return k.x.server.node
	}
	return k.x.client
}

// charge blocks one endpoint for the CPU cost of sending or receiving a message. It cannot be
// canceled.
func (k *call) charge(server, sends bool, body any, size int) {
	n := k.end(server)
	if server && !sends && body != nil {
		n.requests++
	}

	costs := n.w.Costs
	if costs == nil {
		return
	}

	d := costs.Message(Message{Method: k.method, Server: server, Sends: sends, Bytes: size, Body: body})
	d = n.w.vary(d, costs.Spread())
	if idle := n.w.Sched.Elapsed() - n.busyUntil; !sends && idle >= 0 {
		// Waking the receiver has just used a core, so the variable idle may be almost zero even
		// though the node was idle until this message arrived. n.idle holds that earlier idle time.
		d += costs.Idle(max(idle, n.idle))
		n.idle = 0
	}

	spin := time.Duration(costs.Spin() * float64(d))
	n.spend(d - spin)
	if n.Queue() == 0 {
		n.used += n.scaled(spin)
	}
}

// vary returns a lognormal random duration with mean d.
func (w *World) vary(d time.Duration, spread float64) time.Duration {
	if spread <= 0 {
		return d
	}
	return time.Duration(float64(LogNormal(w.costsRand(), d, spread)) * math.Exp(-spread*spread/2))
}

// costsRand returns the random source for cost variation.
func (w *World) costsRand() *rand.Rand {
	if w.costsRng == nil {
		w.costsRng = w.stream("costs")
	}
	return w.costsRng
}

// spend is like Compute, but cannot be canceled.
func (n *Node) spend(d time.Duration) {
	n.catchUp()                            // Compute skips this if d is 0.
	_ = n.Compute(context.Background(), d) // never canceled
}

// catchUp sleeps until the simulation's clock reaches the goroutine's local clock, which runs ahead
// after sched.Spend. Call it before reserving a core: a reservation that starts in the future makes
// the core unavailable to other goroutines in the meantime.
func (n *Node) catchUp() {
	if n.w.Sched.Elapsed() > n.w.Sched.EventTime() {
		_ = n.Sleep(context.Background(), 0) // never canceled
	}
}

// delayed wraps task so that it starts after the modeled start delay.
func (n *Node) delayed(task func()) func() {
	costs := n.w.Costs
	if costs == nil {
		return task
	}
	return func() {
		_ = n.Sleep(context.Background(), costs.Start(n.Queue())) // never canceled
		task()
	}
}

// queuedEvent is an event whose waiters also queue for a core when they wake.
type queuedEvent struct {
	*sched.Event
	n *Node
}

// Wait implements host.Event.
func (e *queuedEvent) Wait(ctx context.Context) error {
	if e.IsSet() {
		return nil
	}
	err := e.Event.Wait(ctx)
	e.n.spend(e.n.w.Costs.Wakeup())
	return err
}
