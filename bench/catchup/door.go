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

// door leads to whoever leads: on a busy machine leaderships end. Batches that it takes are done once, however often they are sent, since
// they belong to sessions. It is safe for concurrent use.
//
// Connections that were given up grow in number by one each time that a leader is looked for anew, which is seldom.
type door struct {
	c *testcluster.Cluster

	mu   sync.Mutex
	conn host.Conn // nil: the leader is not known
	old  []host.Conn
}

// leader is a connection to the one that led last.
// The lock is held while a leader is looked for, so that all who wait ask once.
func (d *door) leader(ctx context.Context) (host.Conn, error) {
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

// again tells whether it is worth to ask once more, after a moment and perhaps another master.
// Connections that were given up are kept open until the end: a call of another caller may be on them, and would fail
// for no reason of its own.
func (d *door) again(ctx context.Context, err error) bool {
	if !dfs.IsKind(err, dfs.NotLeader) && !dfs.IsKind(err, dfs.Unavailable) {
		return false
	}
	d.mu.Lock()
	if d.conn != nil { // calls of others may be on it
		d.old, d.conn = append(d.old, d.conn), nil
	}
	d.mu.Unlock()
	return host.NewReal().Sleep(ctx, 20*time.Millisecond) == nil
}

// execute is a metadata.Door.
//
// An error that is worth another try never leaves it while ctx lives. Others do, in one of two ways: as an error of the
// call, or within the result.
func (d *door) execute(ctx context.Context, b *proto.OperationBatch) (*proto.ResultBatch, error) {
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
		if failed == nil || !d.again(ctx, failed) {
			return res, err
		}
	}
}

// close ends all connections, those that an earlier leader left behind as well.
func (d *door) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	var errs []error
	for _, conn := range append(d.old, d.conn) {
		if conn != nil {
			errs = append(errs, conn.Close())
		}
	}
	_ = errors.Join(errs...) // nobody waits for them any more
}
