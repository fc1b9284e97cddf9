package nemesis

import (
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// Network is proxies on loopback before the masters' journals, one for each, through which all that masters say to each other
// passes. A link, from one master to another, can be cut or slow, and all can lose what they carry.
//
// A cut link holds what it is given and passes it on when it is healed, as TCP does that sends again what was lost: a master hears
// then what was true long ago. Connections stay, and new ones are accepted, so that the two directions of one can differ.
type Network struct {
	// who tells which master a connection comes from.
	who func(from *net.TCPAddr) string

	mu    sync.Mutex
	links map[[2]string]*link
	open  map[io.Closer]bool // listeners and connections
	loss  loss
	done  bool
	tasks sync.WaitGroup
}

// link is one direction. healed is closed while nothing is in the way.
type link struct {
	healed chan struct{}
	cut    bool
	delay  time.Duration
}

// NewNetwork has no proxy yet. who names the master that a connection comes from, "" when it is none: it is closed then.
func NewNetwork(who func(from *net.TCPAddr) string) *Network {
	return &Network{who: who, links: map[[2]string]*link{}, open: map[io.Closer]bool{}}
}

// Front starts a proxy before a master's journal and gives its address.
func (n *Network) Front(master, journal string) (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	if !n.hold(l) {
		return "", net.ErrClosed
	}
	n.tasks.Go(func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			n.tasks.Go(func() { n.serve(from, master, journal) })
		}
	})
	return l.Addr().String(), nil
}

// serve carries one connection until either side closes it.
//
// Who the caller is follows from the port that it comes from: masters do not say their names before they are through,
// and one address serves all.
func (n *Network) serve(from net.Conn, master, journal string) {
	defer n.drop(from)
	caller := n.who(from.RemoteAddr().(*net.TCPAddr))
	if caller == "" || !n.hold(from) {
		return
	}
	to, err := net.DialTimeout("tcp", journal, time.Second)
	if err != nil {
		return // the master is down
	}
	defer n.drop(to)
	if !n.hold(to) {
		return
	}
	var both sync.WaitGroup
	for _, way := range []struct {
		from, to net.Conn
		link     [2]string
	}{{from, to, [2]string{caller, master}}, {to, from, [2]string{master, caller}}} {
		both.Go(func() {
			n.carry(way.from, way.to, way.link)
			_, _ = way.from.Close(), way.to.Close() // the other direction ends, too
		})
	}
	both.Wait()
}

// chunk is bytes on their way.
type chunk struct {
	data []byte
	at   time.Time
}

// inFlight bounds what a direction holds, as a TCP window does: the sender waits when it is full.
const inFlight = 64

// carry passes bytes on in order, each as late as its link is slow, and none while it is cut. Reading goes on meanwhile, so that a
// delay costs no throughput.
//
// Two tasks share the work of a direction. One reads, so that a sender does not see that its link is slow; the other
// waits and writes. Each chunk keeps the time at which it was sent, and a delay therefore moves all of them by the same:
// no chunk waits for the delay of the one before it.
func (n *Network) carry(from, to net.Conn, way [2]string) {
	sent := make(chan chunk, inFlight)
	n.tasks.Go(func() {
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
	for c := range sent {
		c, breaks := n.fate(c)
		if !n.pass(way, c.at) {
			break
		}
		if _, err := to.Write(c.data); err != nil || breaks {
			break
		}
	}
	_ = from.Close() // so that the reader ends
	for range sent { // what is left is lost
	}
}

// pass waits until the link lets through what was sent at some time; false when the network is closed.
//
// The link is looked at anew after each wait, since a heal gives it another latch, and the next cut may be there
// already.
func (n *Network) pass(way [2]string, sent time.Time) bool {
	for {
		n.mu.Lock()
		l := n.link(way)
		healed, cut, delay, done := l.healed, l.cut, l.delay, n.done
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

// link is made at need. n.mu is held.
func (n *Network) link(way [2]string) *link {
	if n.links[way] == nil {
		n.links[way] = &link{healed: make(chan struct{})}
	}
	return n.links[way]
}

// Cut holds everything that one master says to another, until Heal.
func (n *Network) Cut(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link([2]string{from, to}).cut = true
}

// Delay makes what one master says to another come later, until Heal.
func (n *Network) Delay(from, to string, by time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link([2]string{from, to}).delay = by
}

// Heal makes all links as they were.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.heal()
}

// heal wakes who waits at a cut link, by closing what they wait for, and gives each link a new latch for the next cut. n.mu is held.
func (n *Network) heal() {
	n.loss = loss{}
	for _, l := range n.links {
		close(l.healed)
		*l = link{healed: make(chan struct{})}
	}
}

// hold keeps something to be closed in the end; after the end it is closed at once.
//
// Close can come at any moment, also between an accept and the dial behind it. Whatever is opened is therefore held, or
// refused because the end has come; nothing is left that would keep a task of this network waiting.
func (n *Network) hold(c io.Closer) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.done {
		_ = c.Close()
		return false
	}
	n.open[c] = true
	return true
}

// drop is for a connection that has ended by itself, so that a long run does not keep all that it ever had.
func (n *Network) drop(c io.Closer) {
	n.mu.Lock()
	delete(n.open, c)
	n.mu.Unlock()
	_ = c.Close()
}

// Close ends all connections and waits for every task.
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
	n.tasks.Wait()
	return errors.Join(errs...)
}
