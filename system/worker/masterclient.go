package worker

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// callTimeout is the timeout of one RPC to one master.
const callTimeout = 5 * time.Second

// masterClient sends RPCs to the current leader, and keeps a connection open to every master that
// it has contacted. The report loop and the mount cache share the same masterClient.
type masterClient struct {
	h          host.Host
	configured []string
	finder     *rpc.LeaderFinder
	pool       *rpc.Pool
	learned    *host.Queue[struct{}] // signals that the finder has a new list of masters
}

func newMasterClient(h host.Host, addresses []string, pin *rpc.ClusterPin) *masterClient {
	return &masterClient{
		h: h, configured: addresses, finder: rpc.NewLeaderFinder(addresses), pool: rpc.NewPinnedPool(h, pin),
		learned: host.NewQueue[struct{}](h, 1),
	}
}

func (m *masterClient) close() { _ = m.pool.Close() } // no RPCs are in flight

// call is like callConn, for the Blocks service.
func (m *masterClient) call(ctx context.Context, do func(ctx context.Context, stub proto.BlocksClient) error) error {
	return m.callConn(ctx, func(ctx context.Context, conn host.Conn) error {
		return do(ctx, proto.NewBlocksClient(conn))
	})
}

// callConn runs do against the leader, trying each master up to about twice. It moves on to another
// master after NotLeader, Unavailable, DeadlineExceeded and UnsupportedFeature (during an upgrade
// another master may support the RPC), and returns any other error immediately. ctx bounds all
// attempts together; do must set its own timeout for each.
func (m *masterClient) callConn(ctx context.Context, do func(context.Context, host.Conn) error) error {
	return m.callLeader(ctx, func(ctx context.Context, _ string, conn host.Conn) error { return do(ctx, conn) })
}

// leaderCall is an RPC to the master at address.
type leaderCall func(ctx context.Context, address string, conn host.Conn) error

// callLeader is like callConn, but also tells do the master's address.
func (m *masterClient) callLeader(ctx context.Context, do leaderCall) error {
	var err error
	known, _ := m.finder.Masters()
	for range 2*len(known) + 1 {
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

// heartbeat sends a heartbeat to the leader, and learns the list of masters from the response.
func (m *masterClient) heartbeat(
	ctx context.Context, request *proto.HeartbeatRequest,
) (response *proto.HeartbeatResponse, err error) {
	request.MastersVersion = m.finder.Version()
	err = m.callLeader(ctx, func(ctx context.Context, address string, conn host.Conn) (err error) {
		ctx, cancel := m.h.WithTimeout(ctx, callTimeout)
		defer cancel()
		response, err = proto.NewBlocksClient(conn).Heartbeat(ctx, request)
		m.learn(address, response.GetMasters())
		return err
	})
	return response, err
}

// learn adopts the list of masters that the leader has sent, unless it is nil.
func (m *masterClient) learn(leader string, list *proto.MasterList) {
	if list != nil {
		m.finder.Learn(leader, list)
		m.learned.TrySend(struct{}{})
	}
}

// leaveLearned makes the next call go to another master, unless the presumed leader's address is
// configured. A learned address that refuses this worker may belong to another cluster by now.
func (m *masterClient) leaveLearned() {
	if address := m.finder.Leader(); !slices.Contains(m.configured, address) {
		m.finder.Failed(address, "")
	}
}

// callOne runs do against the master at address and converts the error to a dfs.Error.
func (m *masterClient) callOne(ctx context.Context, address string, do leaderCall) error {
	conn, err := m.pool.Get(address)
	if err != nil {
		return err
	}
	return rpc.FromStatus(do(ctx, address, conn))
}

// mounts returns the under-store mount with the given ID, or all mounts if id is 0.
func (m *masterClient) mounts(ctx context.Context, id dfs.MountID) (mounts []*proto.Mount, err error) {
	err = m.call(ctx, func(ctx context.Context, stub proto.BlocksClient) error {
		ctx, cancel := m.h.WithTimeout(ctx, callTimeout)
		defer cancel()
		response, err := stub.Mounts(ctx, &proto.MountsRequest{Id: uint64(id)})
		mounts = response.GetMounts()
		return err
	})
	return mounts, err
}

// members returns the leader's list of workers.
func (m *masterClient) members(ctx context.Context) (members *proto.Members, err error) {
	err = m.call(ctx, func(ctx context.Context, stub proto.BlocksClient) (err error) {
		ctx, cancel := m.h.WithTimeout(ctx, callTimeout)
		defer cancel()
		members, err = stub.GetMembers(ctx, &proto.GetMembersRequest{})
		return err
	})
	return members, err
}
