package transport

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/host"
)

// version identifies the credentials that are in use.
type version struct {
	certs *certificates
	token string
}

func (t *Transport) version(reload bool) (v version) {
	maxAge := reloadInterval
	if reload {
		maxAge = 0
	}
	if t.certs != nil {
		v.certs = t.certs.get(maxAge)
	}
	if t.token != nil {
		v.token = t.token.get(maxAge)
	}
	return v
}

// redialingConn moves to a new connection when the process's credentials change, because a server
// identifies a connection by its handshake. Calls in progress finish on the old connection.
type redialingConn struct {
	t    *Transport
	dial func() (host.Conn, error)

	mu      sync.Mutex
	current *countedConn
	open    map[*countedConn]bool // nil after Close
}

type countedConn struct {
	host.Conn
	version version
	calls   int
}

func newRedialingConn(t *Transport, dial func() (host.Conn, error)) (host.Conn, error) {
	first, err := dial()
	if err != nil {
		return nil, err
	}
	conn := &countedConn{Conn: first, version: t.version(false)}
	return &redialingConn{t: t, dial: dial, current: conn, open: map[*countedConn]bool{conn: true}}, nil
}

// acquire returns the connection for a new call. The caller must release it.
func (r *redialingConn) acquire() *countedConn {
	r.mu.Lock()
	defer r.mu.Unlock()

	if old, v := r.current, r.t.version(false); v != old.version && r.open != nil {
		if conn, err := r.dial(); err == nil { // It fails only for a malformed address.
			r.current = &countedConn{Conn: conn, version: v}
			r.open[r.current] = true
			r.closeIfUnused(old)
		}
	}

	r.current.calls++
	return r.current
}

func (r *redialingConn) release(c *countedConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c.calls--
	r.closeIfUnused(c)
}

func (r *redialingConn) closeIfUnused(c *countedConn) {
	if c != r.current && c.calls == 0 && r.open[c] {
		delete(r.open, c)
		go c.Close() // gRPC may hold a lock of the connection while it reports the end of a call.
	}
}

// retryable converts a refusal of credentials that have since been replaced to Unavailable, so that
// the caller tries again with the new ones.
func (r *redialingConn) retryable(c *countedConn, err error) error {
	if err != nil && status.Code(err) == codes.Unauthenticated && r.t.version(true) != c.version {
		return status.Error(codes.Unavailable, "the connection's credentials have been replaced")
	}
	return err
}

// Invoke implements grpc.ClientConnInterface.
func (r *redialingConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	c := r.acquire()
	defer r.release(c)
	return r.retryable(c, c.Invoke(ctx, method, args, reply, opts...))
}

// NewStream implements grpc.ClientConnInterface.
func (r *redialingConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	c := r.acquire()
	release := sync.OnceFunc(func() { r.release(c) })
	stream, err := c.NewStream(ctx, desc, method, append(opts, grpc.OnFinish(func(error) { release() }))...)
	if err != nil {
		release()
		return nil, err
	}
	return redialingStream{stream, r, c}, nil
}

type redialingStream struct {
	grpc.ClientStream
	r *redialingConn
	c *countedConn
}

// RecvMsg implements grpc.ClientStream.
func (s redialingStream) RecvMsg(m any) error { return s.r.retryable(s.c, s.ClientStream.RecvMsg(m)) }

// Close implements host.Conn.
func (r *redialingConn) Close() (err error) {
	r.mu.Lock()
	open := r.open
	r.open = nil
	r.mu.Unlock()
	for c := range open {
		err = errors.Join(err, c.Close())
	}
	return err
}
