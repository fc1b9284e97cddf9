package master

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Membership implements proto.AdminServer. Any master can serve it, but a follower's list may be
// out of date.
func (m *Master) Membership(ctx context.Context, _ *proto.MembershipRequest) (*proto.MembershipResponse, error) {
	return m.membership(ctx)
}

func (m *Master) membership(ctx context.Context) (*proto.MembershipResponse, error) {
	members, err := m.journal.Members(ctx)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, "list the masters", ""))
	}
	out := &proto.MembershipResponse{Term: m.journal.Status().Term, Leader: m.leaderAddress()}
	for _, member := range members {
		out.Members = append(out.Members,
			&proto.Member{Id: member.ID, Address: member.Address, Voter: member.Voter, Leader: member.Leader})
	}
	return out, nil
}

// ChangeMembership implements proto.AdminServer. It returns the new membership once the change is
// committed. After Unavailable it is safe to repeat the request. A master must be running before it
// is added, and votes once it has caught up.
func (m *Master) ChangeMembership(
	ctx context.Context, req *proto.ChangeMembershipRequest,
) (*proto.MembershipResponse, error) {
	if m.leader.Load() == nil {
		return nil, rpc.ToStatus(m.notLeader("change the membership"))
	}
	if err := m.changeMembership(ctx, req); err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, "change the membership", ""))
	}
	return m.membership(ctx)
}

// changeMembership applies one change. To replace a master, add the new one and then remove the old
// one.
func (m *Master) changeMembership(ctx context.Context, req *proto.ChangeMembershipRequest) error {
	switch change := req.Change.(type) {
	case *proto.ChangeMembershipRequest_Add:
		if change.Add.GetId() == "" || change.Add.GetAddress() == "" {
			return dfs.Errorf(dfs.InvalidArgument, "add a master", "", "the ID and the journal address are required")
		}
		ctx, cancel := m.h.WithTimeout(ctx, catchUpTimeout)
		defer cancel()
		return m.journal.Add(ctx, journal.Member{ID: change.Add.Id, Address: change.Add.Address, Voter: true})
	case *proto.ChangeMembershipRequest_Remove:
		return m.journal.Remove(ctx, change.Remove)
	case *proto.ChangeMembershipRequest_Transfer:
		return m.transfer(ctx, change.Transfer)
	}
	return dfs.Errorf(dfs.InvalidArgument, "change the membership", "", "the request specifies no change")
}

// catchUpTimeout is how long a request waits for a new master to catch up. It is shorter than a
// client's default timeout, so that the client receives a meaningful error.
const catchUpTimeout = 20 * time.Second

// resignTimeout limits how long Resign waits for another master to take over.
const resignTimeout = time.Second

// Resign transfers leadership to another master, if this one is the leader. Calling it before Stop
// spares clients an election timeout.
func (m *Master) Resign(ctx context.Context) {
	if l := m.leader.Load(); l != nil {
		l.jobs.Close() // Release waiting executors, which would delay the server's shutdown.
	}

	members, err := m.journal.Members(ctx)
	if err != nil || len(members) < 2 || m.leader.Load() == nil {
		return
	}

	ctx, cancel := m.h.WithTimeout(ctx, resignTimeout)
	defer cancel()

	if err := m.transfer(ctx, ""); err != nil {
		m.log.Warn("cannot transfer leadership", "error", err)
	}
}

// Timing of a leadership transfer.
const (
	transferWait = time.Second
	transferPoll = 20 * time.Millisecond
)

// transfer makes id the leader, or any other master if id is "any" or empty. It retries until ctx
// ends while the target is still catching up.
func (m *Master) transfer(ctx context.Context, id string) error {
	if id == m.cfg.ID {
		return m.journal.VerifyLeader(ctx)
	}

	target := id
	if id == "any" {
		target = ""
	}

	for {
		err := m.journal.Transfer(ctx, target)
		if err != nil && !dfs.IsKind(err, dfs.Unavailable) {
			return err
		}

		if m.transferred(ctx, target) {
			return nil
		}
		if ctx.Err() != nil || m.journal.Leader() != m.cfg.ID {
			return dfs.Errorf(dfs.Unavailable, "transfer leadership", id,
				"it did not take over in time: check with 'forebay admin report' that it is running and has caught up")
		}
	}
}

// transferred polls for up to transferWait, and reports whether target became the leader. An empty
// target matches any other master.
func (m *Master) transferred(ctx context.Context, target string) bool {
	ctx, cancel := m.h.WithTimeout(ctx, transferWait)
	defer cancel()
	for {
		if l := m.journal.Leader(); l != "" && l != m.cfg.ID && (target == "" || l == target) {
			return true
		}
		if m.h.Sleep(ctx, transferPoll) != nil {
			return false
		}
	}
}
