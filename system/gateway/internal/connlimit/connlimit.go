// Package connlimit limits the connections of a listener in such a way that idle and
// unauthenticated callers cannot exclude others.
//
// A connection is busy from the admission of a request until its response has been sent, and idle
// at all other times. At the limit, a new connection replaces the one that has been idle longest.
package connlimit

import (
	"container/list"
	"context"
	"net"
	"sync"
	"time"
)

const (
	// minIdleTime is the time that a connection has for sending a request before it can be evicted.
	minIdleTime = time.Second
	// evictionInterval is how often a new connection tries an eviction while it has no slot.
	evictionInterval = 100 * time.Millisecond
)

type listener struct {
	net.Listener
	slots  chan struct{}
	ctx    context.Context // ends with Close
	cancel context.CancelFunc

	mu   sync.Mutex
	idle list.List // of *conn, the longest idle first
}

type conn struct {
	net.Conn
	l *listener

	// l.mu guards these fields.
	element   *list.Element // in l.idle, or nil
	idleSince time.Time
	closed    bool
}

// Wrap returns a listener that hands out at most limit connections of l at a time.
func Wrap(l net.Listener, limit int) net.Listener {
	ctx, cancel := context.WithCancel(context.Background())
	return &listener{Listener: l, slots: make(chan struct{}, limit), ctx: ctx, cancel: cancel}
}

// Accept implements net.Listener. It blocks while all connections are busy.
func (l *listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	for {
		if len(l.slots) == cap(l.slots) {
			l.evict()
		}

		select {
		case l.slots <- struct{}{}:
			c := &conn{Conn: accepted, l: l}
			MarkIdle(c)
			return c, nil
		case <-l.ctx.Done():
			_ = accepted.Close() // It was never used.
			return nil, net.ErrClosed
		case <-time.After(evictionInterval):
		}
	}
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

// evict closes the socket that has been idle longest, unless that was for less than minIdleTime.
// The server then closes its connection, which frees the slot.
func (l *listener) evict() {
	l.mu.Lock()
	first := l.idle.Front()
	if first == nil || time.Since(first.Value.(*conn).idleSince) < minIdleTime {
		l.mu.Unlock()
		return
	}

	c := first.Value.(*conn)
	c.unlistLocked()
	l.mu.Unlock()

	_ = unwrap(c.Conn).Close() // It may have been closed already.
}

// unwrap returns the connection beneath c if c has one, as a tls.Conn does, and otherwise c.
func unwrap(c net.Conn) net.Conn {
	if wrapper, ok := c.(interface{ NetConn() net.Conn }); ok {
		return wrapper.NetConn()
	}
	return c
}

func (c *conn) unlistLocked() {
	if c.element != nil {
		c.l.idle.Remove(c.element)
		c.element = nil
	}
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.l.mu.Lock()
	c.unlistLocked()
	if !c.closed {
		c.closed = true
		<-c.l.slots
	}
	c.l.mu.Unlock()

	return c.Conn.Close()
}

// MarkIdle records that a response has been sent on a connection. If the request was not admitted,
// the connection keeps its place in the order of eviction.
func MarkIdle(accepted net.Conn) {
	c, ok := unwrap(accepted).(*conn)
	if !ok {
		return
	}

	c.l.mu.Lock()
	defer c.l.mu.Unlock()

	if c.element == nil && !c.closed {
		c.element = c.l.idle.PushBack(c)
		c.idleSince = time.Now()
	}
}

type connKey struct{}

// WithConn returns a context for the requests of a connection.
func WithConn(ctx context.Context, accepted net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, unwrap(accepted))
}

// MarkBusy protects the connection in ctx, if there is one, from eviction until MarkIdle.
func MarkBusy(ctx context.Context) {
	if c, ok := ctx.Value(connKey{}).(*conn); ok {
		c.l.mu.Lock()
		defer c.l.mu.Unlock()
		c.unlistLocked()
	}
}
