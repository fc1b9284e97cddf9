package world

import "time"

// SendDatagram sends a connectionless message of size bytes, and runs arrive in a new goroutine on
// the receiver. Datagrams may be reordered but are never duplicated.
//
// A datagram is dropped if the sender has already crashed, with probability Loss, if the link is
// cut when it arrives, or if the receiver has crashed since it was sent.
func (n *Net) Post(from, to *Node, name string, size int, arrive func()) {
	if !from.Alive() {
		return
	}
	start := int64(n.w.Sched.Elapsed())
	n.count(size)
	at := n.carry(from.nic, to.nic, size) + int64(n.latency(from.nic, to.nic))
	// There is no retransmission, so that the journal's own retries are exercised.
	if n.Loss > 0 && n.rng.Float64() < n.Loss {
		return
	}
	life := to.life
	n.w.Sched.After(time.Duration(at-start), func() {
		if to.life == life && to.Alive() && !n.isCut(from.nic, to.nic) {
			to.Go(name, arrive)
		}
	})
}
