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

// follower answers statuses and listings at a master that does not lead, as linearizably as the leader does (raft dissertation section
// 6.4). The leader's part is one call for all reads that wait here.
//
// INV-1: a read sees at least the index that the leader gave for a question asked after the read came.
// INV-2: a read is answered only when the leader has given an index at least as high as what it saw. Clients that keep statuses have heard
// of all changes up to such an index; of a later one they may not have, and would contradict the answer.
//
// Without INV-2 this could happen: the leader gives index 7; entry 8 changes a file, and the leader begins to tell a mount; this follower
// applies 8 and shows the change; a program that has seen it asks the mount, which has not heard yet, and gets the status before it.
type follower struct {
	reader
	rounds   rounds
	leaders  *rpc.Pool
	leader   atomic.Pointer[string] // its address, as the last batch found it: a round may outlive the store that has it
	answered atomic.Int64           // reads
}

// execute answers what it can of a batch. The other operations get NotLeader.
// The whole batch gets Unavailable when the leader cannot be asked, or ctx ends before this master has caught up. As at the leader, reads are
// taken in chunks so that Apply gets its turn, and two reads of one batch may see different states.
func (f *follower) execute(ctx context.Context, req namespace.Request, ops []*proto.Operation) *proto.ResultBatch {
	leader := f.m.leaderAddress()
	f.leader.Store(&leader)
	index, err := f.rounds.join(ctx, f.m.h, f.askLeader)
	if err == nil {
		err = f.m.machine.WaitApplied(ctx, index) // INV-1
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
			return namespace.CheckVersion(f.m.machine.Version()) // a snapshot may have brought any state
		})
		if err != nil {
			return f.refuse(err)
		}
	}
	if seen > index { // INV-2: what is applied here is committed, so the next index covers it
		if _, err := f.rounds.join(ctx, f.m.h, f.askLeader); err != nil {
			return f.refuse(err)
		}
	}
	return &proto.ResultBatch{Results: results}
}

// refuse is Unavailable whatever the cause, since the leader may do better.
func (f *follower) refuse(cause error) *proto.ResultBatch {
	return refuse(dfs.Errorf(dfs.Unavailable, "read at a follower", f.m.cfg.Address, "%v; ask the leader", cause))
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

// askLeader is one round.
func (f *follower) askLeader() (uint64, error) {
	address := *f.leader.Load()
	if address == "" {
		return 0, dfs.Errorf(dfs.Unavailable, "ask for the read index", "", "no leader is known")
	}
	conn, err := f.leaders.Get(address)
	if err != nil {
		return 0, err
	}
	ctx, cancel := f.m.h.WithTimeout(f.m.ctx, readProofTimeout)
	defer cancel()
	answer, err := proto.NewFollowersClient(conn).ReadIndex(ctx, &proto.ReadIndexRequest{})
	return answer.GetIndex(), dfs.Wrap(rpc.FromStatus(err), "ask for the read index", address)
}

// ReadIndex implements proto.FollowersServer.
// The leader does not know which paths the follower will read, so it waits for all recalls that are under way and not for those of some
// places. A mount that died while it was being told of a change thus holds up all reads at followers for up to promiseLease; clients go to the
// leader before that is over.
func (m *Master) ReadIndex(ctx context.Context, _ *proto.ReadIndexRequest) (*proto.ReadIndexResponse, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("give the read index"))
	}
	if err := l.reads.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	answer := &proto.ReadIndexResponse{}
	_ = m.machine.View(func(inodestore.Reader) error { // an Apply that has moved the index has begun its recalls by now
		answer.Index = m.machine.AppliedIndex()
		return nil
	})
	err := l.promises.All().Wait(ctx)
	if err == nil {
		err = l.former.over.Wait(ctx)
	}
	return answer, rpc.ToStatus(err)
}
