package gateway

import (
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

// A client that stalls is disconnected, so that it releases its memory and the file that it is
// writing. A slow one can take as long as it needs.

// stallListener accepts connections on which a write fails if it blocks for timeout. So does a
// read, if reads is set. That must not be set for net/http, which reads in the background while a
// handler runs, and would cancel the request; see limitBodyStalls.
type stallListener struct {
	net.Listener
	timeout time.Duration
	reads   bool
}

// Accept implements net.Listener.
func (l stallListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &stallConn{Conn: c, timeout: l.timeout, reads: l.reads}, nil
}

type stallConn struct {
	net.Conn
	timeout time.Duration
	reads   bool
	// hasDeadline is set while the server has set a deadline for reads, which replaces the timeout.
	hasDeadline atomic.Bool
}

// SetReadDeadline implements net.Conn. versitygw calls it when it discards a refused body.
func (c *stallConn) SetReadDeadline(t time.Time) error {
	c.hasDeadline.Store(!t.IsZero())
	return c.Conn.SetReadDeadline(t)
}

// NetConn returns the socket, whose Close does not linger.
func (c *stallConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *stallConn) Read(p []byte) (int, error) {
	if c.reads && !c.hasDeadline.Load() {
		_ = c.Conn.SetReadDeadline(time.Now().Add(c.timeout)) // The read reports a closed connection.
	}
	return c.Conn.Read(p)
}

// Write implements net.Conn.
func (c *stallConn) Write(p []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(c.timeout)) // The write reports a closed connection.
	return c.Conn.Write(p)
}

// lingerTimeout limits how long a closed connection still accepts data.
const lingerTimeout = 2 * time.Second

// lingering limits the number of such connections.
var lingering = semaphore.NewWeighted(1024)

// Close implements net.Conn. It discards what the client is still sending, in the background.
// Otherwise the kernel would reset the connection, and the client of a refused upload could miss
// the response.
func (c *stallConn) Close() error {
	tcp, ok := c.Conn.(*net.TCPConn)
	if !ok || !c.reads || tcp.CloseWrite() != nil || !lingering.TryAcquire(1) {
		return c.Conn.Close()
	}

	timer := time.AfterFunc(lingerTimeout, func() { _ = tcp.Close() })
	go func() {
		defer lingering.Release(1)
		_, _ = io.Copy(io.Discard, tcp)
		timer.Reset(0)
	}()
	return nil
}

// limitBodyStalls returns r with a body whose reads fail if they block for timeout.
func limitBodyStalls(w http.ResponseWriter, r *http.Request, timeout time.Duration) *http.Request {
	if r.ContentLength == 0 {
		return r
	}
	body := &stallBody{r.Body, http.NewResponseController(w), timeout}
	body.extend() // for net/http's own reads of a body that the handler ignores
	r = r.WithContext(r.Context())
	r.Body = body
	return r
}

type stallBody struct {
	io.ReadCloser
	connection *http.ResponseController
	timeout    time.Duration
}

func (b *stallBody) extend() {
	_ = b.connection.SetReadDeadline(time.Now().Add(b.timeout)) // The read reports a closed connection.
}

// Read implements io.Reader.
func (b *stallBody) Read(p []byte) (int, error) {
	b.extend()
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		_ = b.connection.SetReadDeadline(time.Time{}) // net/http now reads in the background.
	}
	return n, err
}
