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

// wipe kills a master, erases its data and restarts it. It waits for the master to catch up,
// because wiping a second one before then could lose acknowledged entries on a majority.
func (n *Nemesis) wipe(ctx context.Context, s Step, target *testcluster.Node) error {
	if err := eraseAndStart(ctx, s.Duration/4, target); err != nil {
		return err
	}
	return n.waitCaughtUp(target)
}

// waitCaughtUp waits until a master has applied the leader's current commit index.
func (n *Nemesis) waitCaughtUp(target *testcluster.Node) error {
	// Fetch the leader's commit index only once. Under load a follower always lags slightly, so it
	// might never reach an index that is fetched again for each attempt.
	var committed uint64
	return n.retry("bring "+target.Name+" up to date", func(ctx context.Context) error {
		if committed == 0 {
			committed = n.Cluster.CommitIndex(ctx)
		}
		if committed == 0 {
			return fmt.Errorf("no leader")
		}
		if applied := n.Cluster.Report(ctx, target).GetAppliedIndex(); applied < committed {
			return fmt.Errorf("applied index is %d, want %d", applied, committed)
		}
		return nil
	})
}

// replace removes a master, possibly the leader, from the Raft configuration, erases its data and
// adds it again. This is the documented procedure for a lost machine. wipe tests what happens if an
// operator skips the removal.
func (n *Nemesis) replace(ctx context.Context, s Step, target *testcluster.Node) error {
	err := n.retry("remove "+target.Name, func(ctx context.Context) error {
		err := n.changeMembership(ctx,
			&proto.ChangeMembershipRequest{Change: &proto.ChangeMembershipRequest_Remove{Remove: target.Name}})
		if dfs.IsKind(err, dfs.InvalidArgument) { // An earlier attempt already removed the member.
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}

	if err := eraseAndStart(ctx, s.Duration/4, target); err != nil {
		return err
	}

	return n.retry("add "+target.Name, func(ctx context.Context) error {
		return n.changeMembership(ctx, &proto.ChangeMembershipRequest{Change: &proto.ChangeMembershipRequest_Add{
			Add: &proto.Member{Id: target.Name, Address: target.Journal, Voter: true}}})
	})
}

// eraseAndStart kills a master, erases its data and restarts it after a delay.
func eraseAndStart(ctx context.Context, after time.Duration, target *testcluster.Node) error {
	target.Kill()
	if err := target.Erase(); err != nil {
		return err
	}
	return restart(ctx, after, target)
}

// changeMembership sends a membership change to the current leader.
func (n *Nemesis) changeMembership(ctx context.Context, change *proto.ChangeMembershipRequest) error {
	leader := n.Cluster.Leader(ctx)
	if leader == nil {
		return dfs.Errorf(dfs.Unavailable, "change membership", "", "no leader")
	}
	return n.admin(ctx, leader, func(ctx context.Context, to proto.AdminClient) error {
		_, err := to.ChangeMembership(ctx, change)
		return rpc.FromStatus(err)
	})
}

// retry calls attempt until it succeeds or readyTimeout expires. It ignores the end of the run, so
// that the cluster is not left short of a member.
func (n *Nemesis) retry(what string, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()

	for {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		if !sleep(ctx, 20*time.Millisecond) {
			return fmt.Errorf("%s within %v: %w", what, readyTimeout, err)
		}
	}
}
