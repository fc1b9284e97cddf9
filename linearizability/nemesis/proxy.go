package nemesis

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host/sockets"
)

// Network runs loopback proxies in front of the ports of a cluster and of its under store. Each
// directed link between two nodes can be cut or delayed, and links can be made lossy.
//
// A cut link buffers its data and delivers it when healed, as TCP retransmission would, so a node
// can receive very old messages. Connections stay open and new ones are accepted, which allows
// one-way partitions.
type Network struct {
	// identify returns the name of the node that opened a connection.
	identify func(from net.Conn) string

	mu    sync.Mutex
	links map[[2]string]*link
	open  map[io.Closer]bool // listeners and connections
	loss  loss
	held  int64 // see Held
	done  bool
	wg    sync.WaitGroup
}

// link is the state of the traffic from one node to another. The channel healed is closed by the
// next call to Network.Heal.
type link struct {
	healed chan struct{}
	cut    bool
	delay  time.Duration
}

// NewNetwork returns a Network without proxies. identify returns the name of the node that opened
// a connection, or "" to reject the connection.
func NewNetwork(identify func(from net.Conn) string) *Network {
	return &Network{identify: identify, links: map[[2]string]*link{}, open: map[io.Closer]bool{}}
}

// Front starts a proxy for an address of the named server, and returns the proxy's address.
func (n *Network) Front(server, address string) (string, error) {
	l, err := sockets.Listen("127.0.0.1:0")
	if err != nil {
		return "", err
	}
	if !n.track(l) {
		return "", net.ErrClosed
	}

	n.wg.Go(func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			n.wg.Go(func() { n.serve(from, server, address) })
		}
	})
	return l.Addr().String(), nil
}

// serve proxies one connection until either side closes it. It identifies the caller by its source
// port, because all nodes share one IP address.
func (n *Network) serve(from net.Conn, server, address string) {
	defer n.untrack(from)
	caller := n.identify(from)
	if caller == "" || !n.track(from) {
		return
	}

	to, err := sockets.DialTimeout(context.Background(), address, time.Second)
	if err != nil {
		return // the server is down
	}
	defer n.untrack(to)

	if !n.track(to) {
		return
	}

	r := &route{caller: caller, server: server}
	var both sync.WaitGroup
	for _, direction := range []struct {
		from, to net.Conn
		link     func(data []byte) [2]string
	}{{from, to, r.request}, {to, from, r.reply}} {
		both.Go(func() {
			n.forward(direction.from, direction.to, direction.link)
			_, _ = direction.from.Close(), direction.to.Close() // also stops the other direction
		})
	}
	both.Wait()
}

// chunk is data in transit, with the time at which it was read.
type chunk struct {
	data []byte
	at   time.Time
}

// maxInFlightChunks limits the data buffered in one direction, like a TCP window.
const maxInFlightChunks = 64

// forward copies data in order, applying the link's delay and blocking while the link is cut. A
// separate goroutine keeps reading and timestamps each chunk, so delays do not accumulate or reduce
// throughput. linkOf returns the link over which a chunk travels.
func (n *Network) forward(from, to net.Conn, linkOf func(data []byte) [2]string) {
	sent := make(chan chunk, maxInFlightChunks)
	n.wg.Go(func() {
		defer close(sent)
		for {
			data := make([]byte, 32<<10)
			count, err := from.Read(data)
			if count > 0 {
				sent <- chunk{data[:count], time.Now()}
			}
			if err != nil {
				return
			}
		}
	})

	var linger time.Duration
	for c := range sent {
		direction := linkOf(c.data)
		c, breaks := n.applyLoss(direction, c)
		if !n.waitForLink(direction, c.at) {
			break
		}
		if _, err := to.Write(c.data); err != nil || breaks {
			break
		}

		linger = 0
		if direction[1] == storeWrites {
			linger = retransmitDelay
		}
	}

	// A server cancels a request if its connection closes. Let it first apply the write of a sender
	// that has died or given up, which is the worse case.
	time.Sleep(linger)

	_ = from.Close() // stops the reader
	for range sent { // discard the rest
	}
}

// waitForLink blocks until data sent at the given time may be delivered. It returns false if the
// network is closed. It rechecks the link after each heal, because the link may already have been
// cut again.
func (n *Network) waitForLink(direction [2]string, sent time.Time) bool {
	for {
		n.mu.Lock()
		l := n.link(direction)
		if l.cut {
			n.held++
		}
		healed := l.healed
		cut := l.cut
		delay := l.delay
		done := n.done
		n.mu.Unlock()

		switch {
		case done:
			return false
		case cut:
			<-healed
		default:
			time.Sleep(time.Until(sent.Add(delay)))
			return true
		}
	}
}

// link returns the state of a directed link, creating it if needed. n.mu must be held.
func (n *Network) link(direction [2]string) *link {
	if n.links[direction] == nil {
		n.links[direction] = &link{healed: make(chan struct{})}
	}
	return n.links[direction]
}

// Cut buffers all traffic from one node to another until Heal is called.
func (n *Network) Cut(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link([2]string{from, to}).cut = true
}

// Held returns how many directions of connections have data waiting at a cut link. Heal resets it.
func (n *Network) Held() int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.held
}

// Delay delays traffic from one node to another until Heal is called.
func (n *Network) Delay(from, to string, by time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link([2]string{from, to}).delay = by
}

// Heal removes all cuts, delays and loss.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.heal()
}

// heal wakes the goroutines that are blocked on cut links and resets every link. n.mu must be held.
func (n *Network) heal() {
	n.loss = loss{}
	n.held = 0
	for _, l := range n.links {
		close(l.healed)
		*l = link{healed: make(chan struct{})}
	}
}

// track registers c to be closed by Close. If the network is already closed, it closes c and
// returns false. Every listener and connection must be tracked, or Close could wait forever for its
// goroutine.
func (n *Network) track(c io.Closer) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.done {
		_ = c.Close()
		return false
	}
	n.open[c] = true
	return true
}

// untrack closes c and unregisters it, so that long runs do not accumulate connections.
func (n *Network) untrack(c io.Closer) {
	n.mu.Lock()
	delete(n.open, c)
	n.mu.Unlock()
	_ = c.Close()
}

// Close closes all listeners and connections and waits for their goroutines.
func (n *Network) Close() error {
	n.mu.Lock()
	n.done = true
	n.heal()

	var errs []error
	for c := range n.open {
		if err := c.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	n.mu.Unlock()

	n.wg.Wait()
	return errors.Join(errs...)
}
