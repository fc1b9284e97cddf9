package nemesis

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// wipe kills a master, deletes what it has, and starts it as it is configured. It returns when the master has everything again: were a
// second one wiped before, a majority would have lost what it acknowledged, which no quorum survives.
func (n *Nemesis) wipe(ctx context.Context, s Step, target *testcluster.Node) error {
	if err := eraseAndStart(ctx, s.For/4, target); err != nil {
		return err
	}
	return n.caughtUp(target)
}

// caughtUp waits until a master has applied what the leader has committed by now.
func (n *Nemesis) caughtUp(target *testcluster.Node) error {
	var committed uint64 // asked for once: under load a follower is always a little behind
	return n.insist("bring "+target.Name+" up to date", func(ctx context.Context) error {
		if committed == 0 {
			committed = n.Cluster.CommitIndex(ctx)
		}
		if committed == 0 {
			return fmt.Errorf("no master leads")
		}
		if applied := n.Cluster.Report(ctx, target).GetAppliedIndex(); applied < committed {
			return fmt.Errorf("it has entry %d of %d", applied, committed)
		}
		return nil
	})
}

// replace takes a master out of the quorum, also when it leads, and adds it again with nothing on its disk.
//
// It is what an operator does whose machine is lost, in the order of the manual. Wipe leaves out the first step, and a
// quorum must survive that as well.
func (n *Nemesis) replace(ctx context.Context, s Step, target *testcluster.Node) error {
	err := n.insist("remove "+target.Name, func(ctx context.Context) error {
		err := n.change(ctx, &proto.ChangeQuorumRequest{Change: &proto.ChangeQuorumRequest_Remove{Remove: target.Name}})
		if dfs.IsKind(err, dfs.InvalidArgument) { // It is not a member: an earlier attempt has removed it.
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := eraseAndStart(ctx, s.For/4, target); err != nil {
		return err
	}
	return n.insist("add "+target.Name, func(ctx context.Context) error {
		return n.change(ctx, &proto.ChangeQuorumRequest{Change: &proto.ChangeQuorumRequest_Add{
			Add: &proto.QuorumMember{Id: target.Name, Address: target.Journal, Voter: true}}})
	})
}

// eraseAndStart has a member lose its disk: it comes back after a while with empty folders, and is to get everything from the others.
func eraseAndStart(ctx context.Context, after time.Duration, target *testcluster.Node) error {
	target.Kill()
	if err := target.Erase(); err != nil {
		return err
	}
	return restart(ctx, after, target)
}

// change sends a membership change to the current leader.
func (n *Nemesis) change(ctx context.Context, change *proto.ChangeQuorumRequest) error {
	leader := n.Cluster.Leader(ctx)
	if leader == nil {
		return dfs.Errorf(dfs.Unavailable, "change the quorum", "", "no master leads")
	}
	return n.admin(ctx, leader, func(ctx context.Context, to proto.AdminClient) error {
		_, err := to.ChangeQuorum(ctx, change)
		return rpc.FromStatus(err)
	})
}

// insist tries until it succeeds, whether or not the run ends meanwhile: a quorum that lacks a member would be another experiment.
func (n *Nemesis) insist(what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if !sleep(ctx, 20*time.Millisecond) {
			return fmt.Errorf("%s within %v: %w", what, readyWithin, err)
		}
	}
}
