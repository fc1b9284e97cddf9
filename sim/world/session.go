package world

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// session is an established connection between two processes. It ends when either one crashes, the
// keepalive times out, or the client closes it.
type session struct {
	client *Node
	server *server
	// incarnations holds the start counts of the client and server nodes at connection time, to
	// detect restarts.
	incarnations [2]int
	c2s, s2c     pipe
	calls        []*call // calls in progress, in start order
	ended        bool    // the client starts no more calls on it
	closed       bool    // closed at both ends
}

// connect creates a session. conn.connect has already waited for the handshake.
func (n *Net) connect(client *Node, s *server) *session {
	x := &session{client: client, server: s, incarnations: [2]int{client.incarnation, s.node.incarnation},
		c2s: pipe{net: n, from: client.nic, to: s.node.nic}, s2c: pipe{net: n, from: s.node.nic, to: client.nic}}
	n.sessions = append(n.sessions, x)
	if n.pairs != nil {
		n.pairs[x.pair()] = append(n.pairs[x.pair()], x)
	}
	return x
}

// between returns the open sessions between two nodes, oldest first.
func (n *Net) between(a, b string) []*session {
	if n.pairs == nil {
		n.pairs = map[[2]string][]*session{}
		for _, x := range n.sessions {
			n.pairs[x.pair()] = append(n.pairs[x.pair()], x)
		}
	}
	return slices.Clone(n.pairs[pairOf(a, b)])
}

// pair returns the session's key in Net.pairs.
func (x *session) pair() [2]string { return pairOf(x.client.name, x.server.node.name) }

// pairOf returns the key of two nodes in Net.pairs.
func pairOf(a, b string) [2]string { return [2]string{min(a, b), max(a, b)} }

// clientAlive and serverAlive report whether the process at each end is still the one that
// connected.

func (x *session) clientAlive() bool {
	return x.client.incarnation == x.incarnations[0] && x.client.Alive()
}
func (x *session) serverAlive() bool {
	return x.server.node.incarnation == x.incarnations[1] && x.server.node.Alive()
}

func (x *session) add(k *call) { x.calls = append(x.calls, k) }

// remove removes a call that has finished at the client. Its handler may still be running.
func (x *session) remove(k *call) { x.calls = without(x.calls, k) }

// without removes k from calls, preserving their order. It searches backward, because most calls
// are short-lived.
func without(calls []*call, k *call) []*call {
	for i, call := range slices.Backward(calls) {
		if call == k {
			return slices.Delete(calls, i, i+1)
		}
	}
	return calls
}

// close removes the session and drops its messages in flight. The caller must also end the
// session's calls, with x.fail on the client side and x.cancel on the server side.
func (x *session) close(n *Net) {
	x.ended, x.closed = true, true
	x.c2s.closed, x.s2c.closed = true, true

	if i := slices.Index(n.sessions, x); i >= 0 {
		n.sessions = slices.Delete(n.sessions, i, i+1)
		if left := slices.DeleteFunc(n.pairs[x.pair()], func(other *session) bool {
			return other == x
		}); len(left) > 0 {
			n.pairs[x.pair()] = left
		} else {
			delete(n.pairs, x.pair())
		}
	}
}

// abort closes the session and ends its calls at both ends immediately.
func (x *session) abort(why string) {
	if x.closed {
		return
	}
	x.close(x.client.w.Net)
	x.fail(why)
	x.cancel()
}

// fail ends all calls at the client with Unavailable. Their outcome at the server is unknown.
func (x *session) fail(why string) {
	if !x.clientAlive() {
		return
	}
	err := status.Error(codes.Unavailable, fmt.Sprintf("connection to %s: %s", x.server.addr, why))
	for _, k := range slices.Clone(x.calls) { // finish modifies x.calls
		k.finish(err, nil)
	}
}

// cancel cancels all of the session's handlers, including those whose cancellation message was lost
// with the connection.
func (x *session) cancel() {
	if !x.serverAlive() {
		return
	}
	for _, k := range slices.Clone(x.server.open) {
		if k.x == x {
			k.cancelServer()
		}
	}
}

// reset closes the sessions of a crashed node. Each peer receives a reset after one network
// latency, or notices after the keepalive timeout if the link is cut.
func (n *Net) reset(dead *Node) {
	for _, x := range slices.Clone(n.sessions) {
		isClient := x.client == dead
		if !isClient && x.server.node != dead {
			continue
		}

		from, to := x.c2s.from, x.c2s.to
		if !isClient {
			from, to = to, from
		}

		x.c2s.closed, x.s2c.closed = true, true
		notify := func() {
			if x.closed {
				return
			}
			x.close(n)
			if isClient {
				x.cancel()
			} else {
				x.fail("reset by peer")
			}
		}

		if n.isCut(from, to) {
			n.w.Sched.After(keepaliveTimeout, notify)
			continue
		}
		n.w.Sched.After(time.Duration(n.latency(from, to)), notify)
	}
}
