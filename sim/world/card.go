package world

import (
	"fmt"
	"time"
)

// ReserveNIC queues size bytes on the node's NIC, outbound or inbound, and returns the time until
// they have passed. It is for traffic with something outside Net, such as the under store. It does
// not block or count a message.
func (n *Node) Card(size int, out bool) time.Duration {
	free := &n.nic.receiveFree
	if out {
		free = &n.nic.sendFree
	}
	now := int64(n.w.Sched.Elapsed())
	return time.Duration(occupy(free, now, size, n.nic.rate) - now)
}

// NICRate returns the NIC's bandwidth in bytes per second in each direction. A negative rate means
// unlimited.
func (n *Node) CardRate() float64 { return n.nic.rate }

// SetNICRate changes the NIC's bandwidth for data that is not yet queued. It panics on zero; use
// Net.Cut instead.
func (n *Node) SetCardRate(bytesPerSecond float64) {
	if bytesPerSecond == 0 {
		panic(fmt.Sprintf("world: node %q with a NIC rate of 0: cut the network instead", n.name))
	}
	n.nic.rate = bytesPerSecond
	n.w.Note(n.name, "nic", fmt.Sprintf("NIC rate is %.3g bytes per second", bytesPerSecond))
}
