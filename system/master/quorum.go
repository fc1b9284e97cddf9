package master

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Quorum implements proto.AdminServer.
// Any member answers, from the membership that its own journal has applied; the leader named may be former by a
// moment.
func (m *Master) Membership(ctx context.Context, _ *proto.MembershipRequest) (*proto.MembershipResponse, error) {
	return m.quorum(ctx)
}

// quorum lists the members as the journal has them at this moment. Only the leader knows who has been added a moment ago; others may tell an older list.
func (m *Master) quorum(ctx context.Context) (*proto.MembershipResponse, error) {
	members, err := m.journal.Members(ctx)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, "list the quorum", ""))
	}
	out := &proto.MembershipResponse{Term: m.journal.Status().Term, Leader: m.leaderAddress()}
	for _, member := range members {
		out.Members = append(out.Members, &proto.Member{Id: member.ID, Address: member.Address, Voter: member.Voter, Leader: member.Leader})
	}
	return out, nil
}

// ChangeQuorum implements proto.AdminServer.
// It returns once the change is committed, with the membership after it. The error's kind says what to do:
// InvalidArgument to ask otherwise, Unavailable to look at the members and ask again, which does no harm. A master
// that is added must be running: it counts for the majority once it has caught up.
func (m *Master) ChangeMembership(ctx context.Context, req *proto.ChangeMembershipRequest) (*proto.MembershipResponse, error) {
	if m.leader.Load() == nil {
		return nil, rpc.ToStatus(m.notLeader("change the quorum"))
	}
	if err := m.changeQuorum(ctx, req); err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, "change the quorum", ""))
	}
	return m.quorum(ctx)
}

// changeQuorum does one change. The journal's own errors say what it refuses, such as removing a member that is not
// there.
// One member at a time is what the journal changes safely; replacing a master is an add and then a remove.
func (m *Master) changeQuorum(ctx context.Context, req *proto.ChangeMembershipRequest) error {
	switch change := req.Change.(type) {
	case *proto.ChangeMembershipRequest_Add:
		if change.Add.GetId() == "" || change.Add.GetAddress() == "" {
			return dfs.Errorf(dfs.InvalidArgument, "add a master", "", "give its id and its journal address")
		}
		ctx, cancel := m.h.WithTimeout(ctx, catchUpWithin)
		defer cancel()
		return m.journal.Add(ctx, journal.Member{ID: change.Add.Id, Address: change.Add.Address, Voter: true})
	case *proto.ChangeMembershipRequest_Remove:
		return m.journal.Remove(ctx, change.Remove)
	case *proto.ChangeMembershipRequest_Transfer:
		return m.transfer(ctx, change.Transfer)
	}
	return dfs.Errorf(dfs.InvalidArgument, "change the quorum", "", "say what to add, remove or transfer")
}

// catchUpWithin is how long a caller waits for a new master to catch up, before it is told to ask again: less than a client's default
// patience, which would end without a reason.
const catchUpWithin = 20 * time.Second

// resignTimeout bounds how long a master that stops waits for another to take over.
const resignTimeout = time.Second

// Resign hands leadership over, if this master leads and there is anybody to take it, and returns when another leads. It is for a
// master that is about to stop: clients that ask it until then are told where to go. A failure costs them an election.
func (m *Master) Resign(ctx context.Context) {
	if l := m.leader.Load(); l != nil {
		l.jobs.close() // the server would wait for executors that wait
	}
	members, err := m.journal.Members(ctx)
	if err != nil || len(members) < 2 || m.leader.Load() == nil {
		return
	}
	ctx, cancel := m.h.WithTimeout(ctx, resignTimeout)
	defer cancel()
	if err := m.transfer(ctx, ""); err != nil {
		m.log.Warn("leadership was not handed over", "error", err)
	}
}

// Pace of a transfer: a member that was just added is not up to date yet, loses its election, and is asked again.
const (
	transferSettle = time.Second
	transferPoll   = 20 * time.Millisecond
)

// transfer hands leadership over and makes sure that it went there.
// It asks again for as long as ctx lasts and this master leads, since the journal refuses with Unavailable while the
// target lags. "any", or no name, leaves the choice to the journal. Other refusals, such as a target that is no
// member, are told at once.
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
			return dfs.Errorf(dfs.Unavailable, "transfer leadership", id, "it did not take over in time: see whether it is up and has caught up ('forebay admin report')")
		}
	}
}

// transferred waits for a moment until another member leads: target, or any.
// It polls, since the journal tells only its own member of changes.
func (m *Master) transferred(ctx context.Context, target string) bool {
	ctx, cancel := m.h.WithTimeout(ctx, transferSettle)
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
