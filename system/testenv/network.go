package testenv

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"
)

const (
	// Ports below firstPort are left to tests that name an address at which nothing listens.
	firstPort = 30_000
	lastPort  = 65_000
	// clientPort is the local port of all outgoing connections.
	clientPort = 65_535

	backlog     = 1024    // connections that are not yet accepted; further ones are refused
	bufferBytes = 1 << 20 // unread bytes in each direction of a connection; further writes wait
)

// loopback is the network of all tests in virtual time. They do not meet, because their ports
// differ.
var loopback = memoryStack{listeners: map[int]*listener{}, nextPort: firstPort}

// VirtualPorts returns the first of n adjacent ports of the in-memory network. They are not given
// out again until all other ports have been.
func VirtualPorts(n int) int {
	loopback.mu.Lock()
	defer loopback.mu.Unlock()

	if loopback.nextPort+n > lastPort {
		loopback.nextPort = firstPort
	}
	first := loopback.nextPort
	loopback.nextPort += n
	return first
}

// memoryStack implements sockets.Stack for a machine that has every address, so that only ports
// matter. It has no latency.
type memoryStack struct {
	mu        sync.Mutex
	listeners map[int]*listener // by port
	nextPort  int
}

// parseAddress takes a name other than localhost for an unknown one, without asking a name server.
func parseAddress(address string) (*net.TCPAddr, error) {
	name, portText, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return nil, &net.AddrError{Err: "invalid port", Addr: portText}
	}

	ip := net.ParseIP(name)
	switch {
	case name == "":
		ip = net.IPv6unspecified
	case name == "localhost":
		ip = net.IPv4(127, 0, 0, 1)
	case ip == nil:
		return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	return &net.TCPAddr{IP: ip, Port: int(port)}, nil
}

func (s *memoryStack) Listen(address string) (net.Listener, error) {
	local, err := parseAddress(address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	if local.Port == 0 {
		local.Port = VirtualPorts(1)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.listeners[local.Port] != nil {
		inUse := os.NewSyscallError("bind", syscall.EADDRINUSE)
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: local, Err: inUse}
	}
	l := &listener{stack: s, address: local, changed: sync.NewCond(&s.mu)}
	s.listeners[local.Port] = l
	return l, nil
}

func (s *memoryStack) Dial(ctx context.Context, address string) (net.Conn, error) {
	remote, err := parseAddress(address)
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	l := s.listeners[remote.Port]
	if l == nil || len(l.pending) == backlog {
		refused := os.NewSyscallError("connect", syscall.ECONNREFUSED)
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: remote, Err: refused}
	}

	local := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: clientPort}
	requests, responses := newPipe(), newPipe()
	l.pending = append(l.pending, &conn{in: requests, out: responses, local: remote, remote: local})
	l.changed.Broadcast()
	return &conn{in: responses, out: requests, local: local, remote: remote}, nil
}

func (*memoryStack) ListenUnix(*net.UnixAddr) (*net.UnixListener, error) {
	return nil, errors.New("there are no Unix sockets in virtual time")
}

func (*memoryStack) Owner(_, _ *net.TCPAddr) (int, error) { return os.Geteuid(), nil }

// listener implements net.Listener. The stack's mutex guards it.
type listener struct {
	stack   *memoryStack
	address *net.TCPAddr
	changed *sync.Cond
	pending []*conn
	closed  bool
}

func (l *listener) Addr() net.Addr { return l.address }

func (l *listener) Accept() (net.Conn, error) {
	l.stack.mu.Lock()
	defer l.stack.mu.Unlock()

	for len(l.pending) == 0 {
		if l.closed {
			return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.address, Err: net.ErrClosed}
		}
		l.changed.Wait()
	}

	c := l.pending[0]
	l.pending = l.pending[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.stack.mu.Lock()
	defer l.stack.mu.Unlock()

	if l.closed {
		return &net.OpError{Op: "close", Net: "tcp", Addr: l.address, Err: net.ErrClosed}
	}
	l.closed = true
	delete(l.stack.listeners, l.address.Port)

	for _, c := range l.pending {
		_ = c.Close()
	}
	l.pending = nil
	l.changed.Broadcast()
	return nil
}

// conn implements net.Conn. Unlike net.Pipe it has buffers, without which TLS and HTTP/2 deadlock.
type conn struct {
	in, out       *pipe
	local, remote *net.TCPAddr
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.in.read(p)
	return n, c.describe("read", err)
}

func (c *conn) Write(p []byte) (int, error) {
	n, err := c.out.write(p)
	return n, c.describe("write", err)
}

func (c *conn) describe(op string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

func (c *conn) Close() error {
	c.in.close(&c.in.reader)
	c.out.close(&c.out.writer)
	return nil
}

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(&c.in.reader, t)
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(&c.out.writer, t)
	return nil
}

// pipe is one direction of a connection.
type pipe struct {
	mu             sync.Mutex
	changed        *sync.Cond
	unread         bytes.Buffer
	reader, writer pipeEnd
}

type pipeEnd struct {
	closed   bool
	deadline time.Time   // zero for none
	timer    *time.Timer // wakes the waiters at the deadline
}

// err returns the reason why this end cannot be used, if any.
func (e *pipeEnd) err() error {
	switch {
	case e.closed:
		return net.ErrClosed
	case !e.deadline.IsZero() && !time.Now().Before(e.deadline):
		return os.ErrDeadlineExceeded
	}
	return nil
}

func newPipe() *pipe {
	p := &pipe{}
	p.changed = sync.NewCond(&p.mu)
	return p
}

func (p *pipe) read(into []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for {
		if err := p.reader.err(); err != nil {
			return 0, err
		}
		if p.unread.Len() > 0 || len(into) == 0 {
			p.changed.Broadcast()
			return p.unread.Read(into)
		}
		if p.writer.closed {
			return 0, io.EOF
		}
		p.changed.Wait()
	}
}

func (p *pipe) write(data []byte) (written int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for {
		if err := p.writer.err(); err != nil {
			return written, err
		}
		if p.reader.closed {
			return written, syscall.EPIPE
		}

		n := min(len(data)-written, bufferBytes-p.unread.Len())
		if n > 0 {
			p.unread.Write(data[written : written+n])
			written += n
			p.changed.Broadcast()
		}
		if written == len(data) {
			return written, nil
		}
		p.changed.Wait()
	}
}

func (p *pipe) close(e *pipeEnd) {
	p.setDeadline(e, time.Time{})

	p.mu.Lock()
	defer p.mu.Unlock()
	e.closed = true
	p.changed.Broadcast()
}

func (p *pipe) setDeadline(e *pipeEnd, t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if e.timer != nil {
		e.timer.Stop()
	}
	e.deadline = t
	if t.IsZero() {
		return
	}

	e.timer = time.AfterFunc(time.Until(t), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.changed.Broadcast()
	})
}
