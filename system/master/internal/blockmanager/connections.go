package blockmanager

import (
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/rpc"
)

// connections holds the leader's connections to workers.
type connections struct {
	// Lookups have their own connections. They also go to workers that are down, and a connection
	// that waits to reconnect would fail the commits of such a worker just after its restart.
	commits, lookups *rpc.Pool

	mu        sync.Mutex
	addresses []string // those in either pool, sorted
	pruned    uint64   // the version of the placement with which addresses was last compared
	// timedOutAt has, by address, when a worker's last FindBlocks or FreeFiles call timed out.
	timedOutAt map[string]time.Time
}

// Connect returns the connection for commits on a worker, which the caller must not close.
func (m *Manager) Connect(address string) (host.Conn, error) {
	return m.connect(m.conns.commits, address)
}

// connect returns a connection from pool. For a new address, it first closes the connections to
// addresses that have left the placement.
func (m *Manager) connect(pool *rpc.Pool, address string) (host.Conn, error) {
	c := &m.conns
	c.mu.Lock()
	defer c.mu.Unlock()

	if _, known := slices.BinarySearch(c.addresses, address); !known {
		if err := c.prune(m.Workers.Placement()); err != nil {
			return nil, err
		}
		i, _ := slices.BinarySearch(c.addresses, address)
		c.addresses = slices.Insert(c.addresses, i, address)
	}
	return pool.Get(address)
}

// prune closes the connections to workers that are not in a placement. The caller holds c.mu.
func (c *connections) prune(version uint64, encoded []byte) error {
	if version == c.pruned {
		return nil
	}
	ring, err := placement.Decode(version, encoded)
	if err != nil {
		return err
	}

	placed := map[string]bool{}
	for _, w := range ring.Workers() {
		placed[w.Address] = true
	}

	c.pruned = version
	c.addresses = slices.DeleteFunc(c.addresses, func(old string) bool {
		if !placed[old] {
			c.commits.Drop(old)
			c.lookups.Drop(old)
			delete(c.timedOutAt, old)
		}
		return !placed[old]
	})
	return nil
}

// Close closes the connections to workers.
func (m *Manager) Close() {
	_ = m.conns.commits.Close()
	_ = m.conns.lookups.Close()
}
