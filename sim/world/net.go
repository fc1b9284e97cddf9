package world

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// Topology holds the one-way latencies between nodes. Only NICs limit bandwidth; there is no
// congestion between racks.
type Topology struct {
	Rack, Zone, Far time.Duration // within a rack, within a zone, and between zones
	Jitter          float64       // mean exponential jitter, as a fraction of the latency
}

// DefaultTopology resembles a data center.
var DefaultTopology = Topology{
	Rack: 25 * time.Microsecond, Zone: 60 * time.Microsecond, Far: 400 * time.Microsecond, Jitter: 0.2,
}

// TCP retransmission delays and the gRPC keepalive timeout. They match host.Real, because
// production timeouts interact with them.
const (
	firstRetransmit  = 200 * time.Millisecond
	maxRetransmit    = 5 * time.Second
	keepaliveTimeout = 15 * time.Second
)

// nic is a node's network interface, with one queue in each direction. A crash does not clear the
// queues.
type nic struct {
	node, rack, zone string
	rate             float64 // bytes per second; unlimited if not positive
	sendFree         int64   // when the send queue becomes empty
	receiveFree      int64
	sentBytes        int64
}

// Net carries messages between nodes. Its faults may be changed at any time. It models whole
// messages, not packets. On a connection a lost message is retransmitted in order; a lost datagram
// is not.
type Net struct {
	w        *World
	rng      *rand.Rand
	lossRng  *rand.Rand
	Topology Topology
	// Loss is the fraction of messages that are lost. On a connection, a loss only adds a
	// retransmission delay.
	Loss float64
	// Slow, if not nil, returns a factor for the latency from one node to another.
	Slow func(from, to string) float64

	cut      map[[2]string]uint64 // ID of the active cut of each (from, to) link
	cuts     uint64
	sessions []*session // open connections, oldest first
	// pairs indexes sessions by the sorted names of their two nodes. It is built only when a cut
	// first lasts long enough to break connections, because a large cluster has millions of
	// sessions.
	pairs    map[[2]string][]*session
	Messages uint64
	Bytes    uint64
}

func newNet(w *World) *Net {
	return &Net{
		w: w, rng: w.stream("network"), lossRng: w.stream("lost messages"), Topology: DefaultTopology,
		cut: map[[2]string]uint64{},
	}
}

// Cut drops all traffic from one node to another, in that direction only. Connections between them
// break if the cut lasts for the keepalive timeout, even when they are idle. Cutting a link that is
// already cut has no effect.
func (n *Net) Cut(from, to string) {
	link := [2]string{from, to}
	if n.cut[link] != 0 {
		return
	}
	n.notePartition([]string{from}, []string{to}, "cannot send to")
	n.cutLink(link)
}

// cutLink cuts a link that is not yet cut. It sets a timer that breaks the link's connections if
// the cut lasts for the keepalive timeout.
func (n *Net) cutLink(link [2]string) {
	n.cuts++
	mark := n.cuts
	n.cut[link] = mark
	n.w.Sched.After(keepaliveTimeout, func() {
		if n.cut[link] != mark {
			return
		}
		for _, s := range n.between(link[0], link[1]) {
			s.abort("the peer was unreachable for 15 s")
		}
	})
}

// Heal undoes Cut. Queued messages arrive with their next retransmission, up to maxRetransmit
// later. A later cut restarts the keepalive timeout.
func (n *Net) Heal(from, to string) {
	if n.IsCut(from, to) {
		n.notePartition([]string{from}, []string{to}, "can send again to")
	}
	delete(n.cut, [2]string{from, to})
}

// HealAll undoes all cuts.
func (n *Net) HealAll() { clear(n.cut) }

// IsCut reports whether the link from one node to another is cut.
func (n *Net) IsCut(from, to string) bool { return n.cut[[2]string{from, to}] != 0 }

func (n *Net) isCut(from, to *nic) bool { return n.IsCut(from.node, to.node) }

// Partition cuts every node of a from every node of b, both ways.
func (n *Net) Partition(a, b []string) {
	n.notePartition(a, b, "is partitioned from")
	for _, x := range a {
		for _, y := range b {
			for _, link := range [][2]string{{x, y}, {y, x}} {
				if n.cut[link] == 0 {
					n.cutLink(link)
				}
			}
		}
	}
}

// Join undoes Partition, and leaves other cuts as they are.
func (n *Net) Join(a, b []string) {
	n.notePartition(a, b, "is reconnected to")
	for _, x := range a {
		for _, y := range b {
			delete(n.cut, [2]string{x, y})
			delete(n.cut, [2]string{y, x})
		}
	}
}

// latency returns a random one-way latency. It always draws exactly one random number, so that the
// topology does not affect later draws. Loopback takes a quarter of the rack latency.
func (n *Net) latency(from, to *nic) time.Duration {
	base := n.Topology.Far
	switch {
	case from == to:
		base = n.Topology.Rack / 4
	case from.rack == to.rack && from.zone == to.zone:
		base = n.Topology.Rack
	case from.zone == to.zone:
		base = n.Topology.Zone
	}

	d := float64(base) * (1 + n.Topology.Jitter*n.rng.ExpFloat64())
	if n.Slow != nil {
		d *= max(n.Slow(from.node, to.node), 0)
	}
	return time.Duration(d)
}

// pipe is one direction of a connection. It delivers messages in order, with head-of-line blocking
// as in TCP, and delivers nothing once closed.
//
// A pipe queues at most quantum bytes at the NICs at a time, so that connections share bandwidth
// equally. Only the oldest undelivered message has a delivery timer, which is set once all of its
// bytes have been queued.
type pipe struct {
	net         *Net
	from, to    *nic
	first, last *packet // queue of undelivered messages
	unsent      *packet // first message that the NICs have not fully accepted
	passed      int64   // passed is the time at which the NICs finish transmitting the bytes queued so far.
	credit      int32   // credit is how many more bytes the pipe may queue before other connections get a turn.
	retransmits int16   // retransmissions of the first message
	closed      bool    // messages in flight are dropped
}

// quantum is the number of bytes that a connection sends before yielding the NIC. It matches
// Linux's segmentation offload size.
const quantum = 64 << 10

type packet struct {
	left   int // bytes that the NICs have not accepted
	at     int64
	arrive func()
	next   *packet
}

// send transmits size bytes and then calls arrive from a timer callback, so arrive must not block.
// send never blocks or fails; session.fail reports broken connections.
func (p *pipe) send(size int, arrive func()) {
	p.net.count(size)
	sent := &packet{left: size, arrive: arrive}
	if p.first == nil {
		p.first = sent
	} else {
		p.last.next = sent
	}

	p.last = sent
	if p.unsent == nil {
		p.unsent = sent
		p.feed()
	}
}

// feed queues unsent bytes at the NICs, at most quantum bytes at a time, and sets a timer to
// continue if more remain. Most messages are smaller than that and need no such timer.
func (p *pipe) feed() {
	n := p.net
	now := int64(n.w.Sched.Elapsed())
	for p.unsent != nil && !p.closed {
		if now >= p.passed {
			p.credit = quantum
		}
		if p.credit == 0 {
			n.w.Sched.After(time.Duration(p.passed-now), p.feed)
			return
		}

		x := p.unsent
		size := min(x.left, int(p.credit))
		p.credit -= int32(size)
		p.passed = max(p.passed, n.carry(p.from, p.to, size))
		x.left -= size
		if x.left > 0 {
			continue
		}

		x.at = p.passed + int64(n.latency(p.from, p.to))
		p.unsent = x.next
		if n.Loss > 0 && n.lossRng.Float64() < n.Loss {
			x.at += int64(firstRetransmit)
		}
		if x == p.first {
			p.wait(x.at)
		}
	}
}

// wait sets the delivery timer of the first message.
func (p *pipe) wait(at int64) {
	s := p.net.w.Sched
	s.After(time.Duration(at)-s.Elapsed(), p.arrived)
}

// arrived delivers the first message, or schedules a retransmission if the link is cut. It sets the
// next timer before delivering, because the callback may send on or close the pipe.
func (p *pipe) arrived() {
	if p.closed {
		p.first = nil
		p.last = nil
		p.unsent = nil
		return
	}

	now := int64(p.net.w.Sched.Elapsed())
	if p.net.isCut(p.from, p.to) {
		p.retransmits = min(p.retransmits+1, 10)
		p.wait(now + int64(min(firstRetransmit<<p.retransmits, maxRetransmit)))
		return
	}

	p.retransmits = 0
	first := p.first
	p.first = first.next
	if p.first == nil {
		p.last = nil
	} else if p.first != p.unsent {
		p.wait(max(now, p.first.at))
	}
	first.arrive()
}

// count adds a sent message to the counters, whether or not it arrives.
func (n *Net) count(size int) {
	n.Messages++
	n.Bytes += uint64(size)
}

// carry queues size bytes on both NICs and returns when the slower one is done. The two queues are
// independent, so that a slow sender does not block the receiver's other traffic.
func (n *Net) carry(from, to *nic, size int) int64 {
	now := int64(n.w.Sched.Elapsed())
	if from == to { // loopback bypasses the NIC
		return now
	}

	from.sentBytes += int64(size)
	return max(occupy(&from.sendFree, now, size, from.rate), occupy(&to.receiveFree, now, size, to.rate))
}

// occupy queues size bytes at time at on a NIC queue that is busy until *free. It advances *free
// and returns the time at which the bytes have been transmitted.
func occupy(free *int64, at int64, size int, rate float64) int64 {
	if rate <= 0 {
		return at
	}
	*free = max(*free, at) + int64(float64(size)/rate*1e9)
	return *free
}

// SendDatagram sends a connectionless message of size bytes, and runs arrive in a new goroutine on
// the receiver. Datagrams may be reordered but are never duplicated.
//
// A datagram is dropped if the sender has already crashed, with probability Loss, if the link is
// cut when it arrives, or if the receiver has crashed since it was sent.
func (n *Net) SendDatagram(from, to *Node, name string, size int, arrive func()) {
	if !from.Alive() {
		return
	}

	start := int64(n.w.Sched.Elapsed())
	n.count(size)
	at := n.carry(from.nic, to.nic, size) + int64(n.latency(from.nic, to.nic))

	// There is no retransmission, so that the journal's own retries are exercised.
	if n.Loss > 0 && n.lossRng.Float64() < n.Loss {
		return
	}

	incarnation := to.incarnation
	n.w.Sched.After(time.Duration(at-start), func() {
		if to.incarnation == incarnation && to.Alive() && !n.isCut(from.nic, to.nic) {
			to.Go(name, arrive)
		}
	})
}

// ReserveNIC queues size bytes on the node's NIC, outbound or inbound, and returns the time until
// they have passed. It is for traffic with something outside Net, such as the under store. It does
// not block or count a message.
func (n *Node) ReserveNIC(size int, out bool) time.Duration {
	free := &n.nic.receiveFree
	if out {
		free = &n.nic.sendFree
	}
	now := int64(n.w.Sched.Elapsed())
	return time.Duration(occupy(free, now, size, n.nic.rate) - now)
}

// SentBytes returns the bytes that the node has sent to other nodes.
func (n *Node) SentBytes() int64 { return n.nic.sentBytes }

// NICRate returns the NIC's bandwidth in bytes per second in each direction. A negative rate means
// unlimited.
func (n *Node) NICRate() float64 { return n.nic.rate }

// SetNICRate changes the NIC's bandwidth for data that is not yet queued. It panics on zero; use
// Net.Cut instead.
func (n *Node) SetNICRate(bytesPerSecond float64) {
	if bytesPerSecond == 0 {
		panic(fmt.Sprintf("world: node %q with a NIC rate of 0: cut the network instead", n.name))
	}
	n.nic.rate = bytesPerSecond
	n.w.Note(n.name, "nic", fmt.Sprintf("NIC rate is %.3g bytes per second", bytesPerSecond))
}
