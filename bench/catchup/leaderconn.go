package catchup

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// leaderConn sends batches to the current leader and follows leader changes, which can happen on a
// busy machine. Retries are safe because batches belong to sessions. It is safe for concurrent use.
type leaderConn struct {
	c *testcluster.Cluster

	mu   sync.Mutex
	conn host.Conn // nil if the leader is unknown
	old  []host.Conn
}

// leader returns a connection to the last known leader, finding one if necessary. It holds the lock
// while searching, so that concurrent callers share the search.
func (d *leaderConn) leader(ctx context.Context) (host.Conn, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := host.NewReal()
	for d.conn == nil {
		if n := d.c.Leader(ctx); n != nil {
			conn, err := h.Dial(n.Address)
			if err != nil {
				return nil, err
			}
			d.conn = conn
		} else if err := h.Sleep(ctx, 20*time.Millisecond); err != nil {
			return nil, err
		}
	}
	return d.conn, nil
}

// shouldRetry reports whether err is retryable. If so, it forgets the leader and pauses briefly.
// The old connection stays open until close, because other calls may still be using it.
func (d *leaderConn) shouldRetry(ctx context.Context, err error) bool {
	if !dfs.IsKind(err, dfs.NotLeader) && !dfs.IsKind(err, dfs.Unavailable) {
		return false
	}
	d.mu.Lock()
	if d.conn != nil {
		d.old, d.conn = append(d.old, d.conn), nil
	}
	d.mu.Unlock()
	return host.NewReal().Sleep(ctx, 20*time.Millisecond) == nil
}

// execute is a metadata.ExecuteFunc. It retries retryable errors until ctx is done. Other errors
// are returned either as the error or inside the result.
func (d *leaderConn) execute(ctx context.Context, b *proto.OperationBatch) (*proto.ResultBatch, error) {
	for {
		conn, err := d.leader(ctx)
		if err != nil {
			return nil, err
		}
		res, err := proto.NewMetadataClient(conn).Execute(ctx, b)
		failed := rpc.FromStatus(err)
		if err == nil && res.Error != nil {
			failed = rpc.ErrorFromProto(res.Error)
		}
		if failed == nil || !d.shouldRetry(ctx, failed) {
			return res, err
		}
	}
}

// close closes all connections, including those to earlier leaders.
func (d *leaderConn) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	var errs []error
	for _, conn := range append(d.old, d.conn) {
		if conn != nil {
			errs = append(errs, conn.Close())
		}
	}
	_ = errors.Join(errs...) // the run is over
}
