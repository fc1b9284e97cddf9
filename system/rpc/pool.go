package rpc

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// DefaultPoolConnections is enough for a cluster of 3,000 workers and its masters.
const DefaultPoolConnections = 4096

// Pool keeps one connection per server address, up to a limit. It is safe for concurrent use.
type Pool struct {
	h     host.Host
	limit int
	pin   *ClusterPin // nil if requests do not name a cluster

	mu     sync.Mutex
	conns  map[string]host.Conn
	closed bool
}

// NewPool returns a pool of at most limit connections. Zero means DefaultPoolConnections.
func NewPool(h host.Host, limit int) *Pool {
	if limit <= 0 {
		limit = DefaultPoolConnections
	}
	return &Pool{h: h, limit: limit, conns: make(map[string]host.Conn)}
}

// Get returns the connection to address, creating it on first use without waiting for the server.
// The caller must not close it. Get returns ResourceExhausted if the pool is full.
func (p *Pool) Get(address string) (host.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if conn, ok := p.conns[address]; ok {
		return conn, nil
	}
	if p.closed {
		return nil, dfs.Errorf(dfs.Canceled, "connect", address, "the connection pool is closed")
	}
	if len(p.conns) >= p.limit {
		return nil, dfs.Errorf(dfs.ResourceExhausted, "connect", address,
			"%d connections are open, the limit; drop those of servers that are gone", p.limit)
	}

	conn, err := p.h.Dial(address) // Dial does not block, so mu can stay held.
	if err != nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "connect", address, "%v; give the address as host:port", err)
	}

	if p.pin != nil {
		conn = pinnedConn{conn, p.pin}
	}

	p.conns[address] = conn
	return conn, nil
}

// Drop closes the connection to address, which fails its calls. A later Get creates a new one.
func (p *Pool) Drop(address string) {
	p.mu.Lock()
	conn, ok := p.conns[address]
	delete(p.conns, address)
	p.mu.Unlock()
	if ok {
		_ = conn.Close()
	}
}

// Close closes all connections and makes Get fail. It may be called more than once.
func (p *Pool) Close() error {
	p.mu.Lock()
	p.closed = true
	conns := p.conns
	p.conns = make(map[string]host.Conn)
	p.mu.Unlock()
	var failures []error
	for _, address := range slices.Sorted(maps.Keys(conns)) {
		failures = append(failures, conns[address].Close())
	}
	return errors.Join(failures...)
}
