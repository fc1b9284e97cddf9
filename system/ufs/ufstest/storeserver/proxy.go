package storeserver

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Proxy forwards TCP connections, and delays or breaks them on demand. To the proxy, a reply is the
// first data that a server sends after it has received some.
type Proxy struct {
	countdown atomic.Int64 // of replies; the one that makes it 0 is lost
	latency   atomic.Int64

	mu        sync.Mutex
	down      bool
	open      map[net.Conn]bool
	listeners []net.Listener
}

// forward makes the connections to the address from lead to the address to.
func (p *Proxy) forward(from, to string) error {
	l, err := net.Listen("tcp", from)
	if err != nil {
		return err
	}

	p.listeners = append(p.listeners, l)
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go p.serve(client, to)
		}
	}()
	return nil
}

func (p *Proxy) close() {
	for _, l := range p.listeners {
		_ = l.Close()
	}
	p.SetDown(true)
}

func (p *Proxy) serve(client net.Conn, address string) {
	defer func() { _ = client.Close() }()
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer p.forget(server)

	if !p.admit(server) {
		return
	}

	var asked atomic.Bool
	go func() {
		_, _ = io.Copy(writerFunc(func(b []byte) (int, error) { asked.Store(true); return server.Write(b) }), client)
		_ = server.Close()
	}()

	_, _ = io.Copy(writerFunc(func(b []byte) (int, error) {
		if asked.Swap(false) {
			if p.countdown.Add(-1) == 0 {
				return 0, net.ErrClosed
			}
			time.Sleep(time.Duration(p.latency.Load()))
		}
		return client.Write(b)
	}), server)
}

// admit records a connection, unless the proxy is down.
func (p *Proxy) admit(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open == nil {
		p.open = map[net.Conn]bool{}
	}
	p.open[c] = true
	return !p.down
}

func (p *Proxy) forget(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, c)
	_ = c.Close()
}

// SetDown starts or ends an outage, which breaks all connections.
func (p *Proxy) SetDown(down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.down = down
	if down {
		for c := range p.open {
			_ = c.Close()
		}
	}
}

// SetLatency delays each reply by d.
func (p *Proxy) SetLatency(d time.Duration) { p.latency.Store(int64(d)) }

// LoseReply implements ufstest.Options.LoseReply.
func (p *Proxy) LoseReply(n int) func() bool {
	p.countdown.Store(int64(n))
	return func() bool { return p.countdown.Swap(0) <= 0 }
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }
