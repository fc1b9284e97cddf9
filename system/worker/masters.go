package worker

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// callTimeout bounds one call to one master.
const callTimeout = 5 * time.Second

// masters finds the leader among the masters, and remembers it.
// The report loop and the mounts' readers share it: what one finds out of the leader, the others use. Connections stay
// open in the pool, one for each master that was ever asked.
type masters struct {
	h        host.Host
	finder   *rpc.LeaderFinder
	pool     *rpc.Pool
	attempts int // per call
}

func newMasters(h host.Host, addresses []string, pin *rpc.ClusterPin) *masters {
	return &masters{
		h: h, finder: rpc.NewLeaderFinder(addresses), pool: rpc.NewPinnedPool(h, pin), attempts: 2*len(addresses) + 1,
	}
}

func (m *masters) close() { _ = m.pool.Close() } // nothing is in flight any more

// call asks the leader, trying each master once or twice until one answers as the leader.
// Errors that another master would not answer otherwise are returned at once; of the others the last one is.
// UnsupportedFeature counts among the latter, since during an upgrade another master may know the call. ctx bounds all tries together; a bound on each is for do to set.
func (m *masters) call(ctx context.Context, do func(ctx context.Context, stub proto.BlocksClient) error) error {
	var err error
	for range m.attempts {
		address := m.finder.Leader()
		if err = m.callOne(ctx, address, do); err == nil {
			return nil
		}
		switch dfs.KindOf(err) {
		case dfs.NotLeader, dfs.Unavailable, dfs.DeadlineExceeded, dfs.UnsupportedFeature:
		default:
			return err
		}
		if ctx.Err() != nil {
			return err
		}
		m.finder.Failed(address, rpc.LeaderHint(err))
	}
	return err
}

// callOne asks the master at address, whoever leads. Errors come as dfs.Errors.
func (m *masters) callOne(ctx context.Context, address string, do func(ctx context.Context, stub proto.BlocksClient) error) error {
	conn, err := m.pool.Get(address)
	if err != nil {
		return err
	}
	return rpc.FromStatus(do(ctx, proto.NewBlocksClient(conn)))
}

// mounts asks for the mount table, or for one mount of it.
func (m *masters) mounts(ctx context.Context, id dfs.MountID) (mounts []*proto.Mount, err error) {
	err = m.call(ctx, func(ctx context.Context, stub proto.BlocksClient) error {
		ctx, cancel := m.h.WithTimeout(ctx, callTimeout)
		defer cancel()
		response, err := stub.Mounts(ctx, &proto.MountsRequest{Id: uint64(id)})
		mounts = response.GetMounts()
		return err
	})
	return mounts, err
}
