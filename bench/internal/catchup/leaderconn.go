package catchup

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// leaderConn sends batches of metadata operations to the current leader and follows leader changes,
// which can happen on a busy machine. Retries are safe, because the master deduplicates the
// operations of a client session. A leaderConn is safe for concurrent use.
type leaderConn struct {
	h      host.Host
	finder *rpc.LeaderFinder
	pool   *rpc.Pool
}

func newLeaderConn(masters []string) *leaderConn {
	h := host.NewReal()
	return &leaderConn{h, rpc.NewLeaderFinder(masters), rpc.NewPool(h, 0)}
}

// call calls send with a connection to the leader. It retries NotLeader and Unavailable until ctx
// is done.
func (d *leaderConn) call(ctx context.Context, send func(host.Conn) error) error {
	for {
		address := d.finder.Leader()
		conn, err := d.pool.Get(address)
		if err != nil {
			return err
		}

		if err = rpc.FromStatus(send(conn)); !dfs.IsKind(err, dfs.NotLeader) && !dfs.IsKind(err, dfs.Unavailable) {
			return err
		}

		d.finder.Failed(address, rpc.LeaderHint(err))
		if d.h.Sleep(ctx, 20*time.Millisecond) != nil {
			return err
		}
	}
}

// execute sends a batch to the leader, and retries NotLeader and Unavailable until ctx is done. If
// the leader replied, any error is in the result's Error field. Otherwise execute returns the
// error.
func (d *leaderConn) execute(ctx context.Context, b *proto.OperationBatch) (res *proto.ResultBatch, err error) {
	failed := d.call(ctx, func(conn host.Conn) error {
		res, err = proto.NewMetadataClient(conn).Execute(ctx, b)
		if err != nil {
			return err
		}
		return rpc.ErrorFromProto(res.Error)
	})

	if res == nil {
		return nil, failed
	}
	return res, nil
}

func (d *leaderConn) close() { _ = d.pool.Close() }
