package fuseclient

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// knownStatusTimeout is how long StatOrKnown waits for the masters. It outlasts a failover.
const knownStatusTimeout = 3 * time.Second

// SetHard sets whether the client's timeout is suspended while the masters are down or overloaded,
// or an under store is away, as on a hard NFS mount. It also affects the operations in progress,
// and all clients that were derived from the same one.
func (c *Client) SetHard(hard bool) { c.view.Conn.Hard.Store(hard) }

// StoreOutage returns why an operation has lately waited for an under store, or nil.
func (c *Client) StoreOutage() error { return c.view.Conn.StoreOutage() }

// Outage returns for how long no master has served the client, and the latest error. The error is
// nil if there is no outage.
func (c *Client) Outage() (time.Duration, error) { return c.view.Conn.Outage() }

// UpdateWorkers loads the worker list if the client has none, or knows that it has changed. A read
// would do that too, but could not during an outage.
func (c *Client) UpdateWorkers(ctx context.Context) error { return c.data.UpdateWorkers(ctx) }

// CheckMasters returns an error if no leader has responded when ctx ends.
func (c *Client) CheckMasters(ctx context.Context) error { return c.view.Conn.CheckMasters(ctx) }

// StatOrKnown is like Stat, but returns the result of lastKnown instead of waiting for more than a
// few seconds while no master serves the client. If lastKnown or its result is nil, it is the same
// as Stat.
func (c *Client) StatOrKnown(
	ctx context.Context, path dfs.Path, lastKnown func() *dfs.FileStatus,
) (*dfs.FileStatus, error) {
	if lastKnown == nil {
		return c.view.Stat(ctx, path, nil)
	}
	if s := c.view.CachedStatus(path); s != nil {
		return s, nil
	}

	known := lastKnown()
	if known == nil {
		return c.view.Stat(ctx, path, nil)
	}

	lasted, _ := c.Outage()
	if lasted >= knownStatusTimeout {
		return known, nil
	}

	conn := c.view.Conn
	first, cancel := conn.Host.WithTimeout(ctx, knownStatusTimeout-lasted)
	defer cancel()
	s, err := c.view.Stat(first, path, nil)
	if !dfs.IsKind(err, dfs.DeadlineExceeded) {
		return s, err
	}

	// Silence can also come from a slow under store, which is no reason to return an old status.
	second, cancel := conn.Host.WithTimeout(ctx, knownStatusTimeout)
	defer cancel()
	if _, err := c.Outage(); err != nil || conn.CheckMasters(second) != nil {
		return known, nil
	}
	return c.view.Stat(ctx, path, nil)
}
