package clients

import (
	"sync"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/host"
)

// connPool holds the connections that clients share. A client cannot close a pooled connection,
// because other clients still use it. connPool.close closes them all at the end.
type connPool struct {
	real  host.Host
	count int // connections per server; 0 disables sharing

	mu   sync.Mutex
	open map[connKey]host.Conn
}

// connKey identifies a pooled connection by the server's address and an index below connPool.count.
// A client uses the same index for all servers.
type connKey struct {
	target string
	number int
}

func newConnPool(h host.Host, count int) *connPool {
	return &connPool{real: h, count: count, open: map[connKey]host.Conn{}}
}

// host returns the host.Host through which one client dials. The result does not implement
// host.SharedDisk, so the client must read over the network and cannot open the worker's files
// directly.
func (l *connPool) host(client int) host.Host {
	return struct{ host.Host }{&pooledHost{l.real, l, client}}
}

// pooledHost is a Host that takes its connections from a connPool.
type pooledHost struct {
	host.Host
	pool   *connPool
	number int
}

// Dial implements host.Host. It can hold the lock because dialing does not block.
func (c *pooledHost) Dial(target string, _ ...grpc.DialOption) (host.Conn, error) {
	if c.pool.count == 0 {
		return c.Host.Dial(target)
	}

	l := c.pool
	l.mu.Lock()
	defer l.mu.Unlock()

	key := connKey{target, c.number % l.count}
	conn := l.open[key]
	if conn == nil {
		var err error
		conn, err = l.real.Dial(target)
		if err != nil {
			return nil, err
		}
		l.open[key] = conn
	}
	return sharedConn{conn}, nil
}

// sharedConn is a connection whose Close does nothing.
type sharedConn struct{ host.Conn }

// Close implements host.Conn.
func (sharedConn) Close() error { return nil }

// close closes all connections. The clients must be closed first.
func (l *connPool) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conn := range l.open {
		_ = conn.Close()
	}
	clear(l.open)
}
