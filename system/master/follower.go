package master

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Follower serves GetStatus and ListStatus linearizably on a master that is not the leader
// (Ongaro's dissertation, section 6.4). Concurrent reads share one ReadIndex call.
//
// A read waits until the follower has applied an index that the leader returned after the read
// arrived. The reply also waits until the leader has returned an index at least as high as the
// state that the read saw. Otherwise the follower could reveal a change that a caching client has
// not yet invalidated, and a later read from that client's cache would go back in time.
type follower struct {
	reader
	rounds  rounds
	leaders *rpc.Pool
	// The leader's address as of the last batch; a round can outlive the inode store.
	leader   atomic.Pointer[string]
	answered atomic.Int64 // the number of reads served
}

// Execute runs a batch. Operations that need the leader fail with NotLeader. The whole batch fails
// with Unavailable if the leader cannot be reached, or if ctx ends before this master has caught
// up. Two reads of one batch may see different states.
func (f *follower) execute(ctx context.Context, req namespace.Request, ops []*proto.Operation) *proto.ResultBatch {
	leader := f.m.leaderAddress()
	f.leader.Store(&leader)
	index, err := f.rounds.join(ctx, f.m.h, f.askLeader)
	if err == nil {
		err = f.m.machine.WaitApplied(ctx, index)
	}
	if err != nil {
		return f.refuse(err)
	}
	results, seen := make([]*proto.Result, 0, len(ops)), index
	for some := range slices.Chunk(ops, readsInView) {
		err := f.m.machine.View(func(r inodestore.Reader) error {
			seen = f.m.machine.AppliedIndex()
			for _, op := range some {
				results = append(results, f.read(r, &req, op))
			}
			return namespace.CheckVersion(f.m.machine.Version()) // A snapshot may have a newer version.
		})
		if err != nil {
			return f.refuse(err)
		}
	}
	if seen > index { // Applied entries are committed, so the next index covers them.
		if _, err := f.rounds.join(ctx, f.m.h, f.askLeader); err != nil {
			return f.refuse(err)
		}
	}
	return &proto.ResultBatch{Results: results}
}

// unavailable rejects a batch with Unavailable, so that the client tries the leader.
func (f *follower) refuse(cause error) *proto.ResultBatch {
	return refuse(dfs.Errorf(dfs.Unavailable, "read at a follower", f.m.cfg.Address, "%v; send the request to the leader", cause))
}

// read is called inside View. Looking at under stores is the leader's work, since what is found there is logged.
func (f *follower) read(r inodestore.Reader, req *namespace.Request, op *proto.Operation) (res *proto.Result) {
	var err error
	leaders := true
	switch {
	case !rpc.ForAnyMaster(op):
	case op.GetGetStatus() != nil:
		res, leaders, err = f.status(r, req, op.GetGetStatus())
	default:
		res, leaders, err = f.list(r, req, op.GetListStatus())
	}
	if leaders {
		return errorResult(dfs.Errorf(dfs.NotLeader, "read at a follower", "", "only the leader can answer this: ask it"))
	}
	f.answered.Add(1)
	if err != nil {
		return errorResult(err)
	}
	return res
}

// fetchReadIndex calls ReadIndex on the leader.
func (f *follower) askLeader() (uint64, error) {
	address := *f.leader.Load()
	if address == "" {
		return 0, dfs.Errorf(dfs.Unavailable, "get the read index", "", "no leader is known")
	}
	conn, err := f.leaders.Get(address)
	if err != nil {
		return 0, err
	}
	ctx, cancel := f.m.h.WithTimeout(f.m.ctx, readProofTimeout)
	defer cancel()
	answer, err := proto.NewFollowersClient(conn).ReadIndex(ctx, &proto.ReadIndexRequest{})
	return answer.GetIndex(), dfs.Wrap(rpc.FromStatus(err), "get the read index", address)
}

// ReadIndex implements proto.FollowersServer. The leader does not know which paths the follower
// will read, so it waits for all pending invalidations. A caching client that dies can therefore
// delay follower reads by one lease; clients fall back to the leader sooner than that.
func (m *Master) ReadIndex(ctx context.Context, _ *proto.ReadIndexRequest) (*proto.ReadIndexResponse, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("get the read index"))
	}
	if err := l.reads.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	answer := &proto.ReadIndexResponse{}
	// The lock ensures that this index's invalidations have started.
	_ = m.machine.View(func(inodestore.Reader) error {
		answer.Index = m.machine.AppliedIndex()
		return nil
	})
	err := l.promises.All().Wait(ctx)
	if err == nil {
		err = l.former.over.Wait(ctx)
	}
	return answer, rpc.ToStatus(err)
}
