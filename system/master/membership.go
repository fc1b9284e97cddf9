package master

import (
	"context"
	"hash/fnv"
	"slices"
	"strings"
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
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("change the membership"))
	}
	if err := m.changeMembership(ctx, req); err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, "change the membership", ""))
	}
	m.listMasters(l)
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

		err := m.journal.Add(ctx, journal.Member{ID: change.Add.Id, Address: change.Add.Address, Voter: true})
		if err == nil {
			m.awaitAnnouncement(ctx, change.Add.Id)
		}
		return err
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

// Timing and limits of Announce.
const (
	announceInterval = 250 * time.Millisecond
	announcementWait = 4 * announceInterval
	announceTimeout  = 5 * time.Second
	maxAddressBytes  = 300 // a host name and a port
)

// announce tells the leader this master's client address, until the state has it. The journal knows
// only the addresses of its own transport.
func (m *Master) announce() {
	for m.h.Sleep(m.ctx, announceInterval) == nil && m.state.Address(m.cfg.ID) != m.cfg.Address {
		leader := m.leaderAddress()
		if leader == "" {
			continue
		}

		if err := m.announceTo(leader); err != nil {
			m.log.Debug("cannot announce this master's address; will retry", "leader", leader, "error", err)
		}
	}
}

// awaitAnnouncement waits briefly for the address of a new member, so that clients and workers can
// learn it before the administrator takes the next step.
func (m *Master) awaitAnnouncement(ctx context.Context, member string) {
	ctx, cancel := m.h.WithTimeout(ctx, announcementWait)
	defer cancel()
	for m.state.Address(member) == "" {
		if m.h.Sleep(ctx, transferPoll) != nil {
			return
		}
	}
}

func (m *Master) announceTo(leader string) error {
	conn, err := m.h.Dial(leader)
	if err != nil {
		return err
	}
	defer conn.Close()

	ctx, cancel := m.h.WithTimeout(m.ctx, announceTimeout)
	defer cancel()

	request := &proto.AnnounceRequest{Member: m.cfg.ID, Address: m.cfg.Address}
	_, err = proto.NewFollowersClient(conn).Announce(ctx, request)
	return rpc.FromStatus(err)
}

// Announce implements proto.FollowersServer.
func (m *Master) Announce(ctx context.Context, req *proto.AnnounceRequest) (*proto.AnnounceResponse, error) {
	const op = "announce a master"
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader(op))
	}

	members, err := m.journal.Members(ctx)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, ""))
	}

	isMember := slices.ContainsFunc(members, func(other journal.Member) bool { return other.ID == req.GetMember() })
	if !isMember || req.Member == m.cfg.ID || req.Address == "" || len(req.Address) > maxAddressBytes {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, op, "",
			"the request needs a follower's ID and address"))
	}

	if err := l.Evaluator.SetAddress(ctx, req.Member, req.Address); err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, req.Member))
	}
	m.listMasters(l)
	return &proto.AnnounceResponse{}, nil
}

// listMasters updates the list of masters that l sends to clients and workers. It omits the members
// that have not announced their addresses yet.
func (m *Master) listMasters(l *leader) {
	members, err := m.journal.Members(l.Ctx)
	if err != nil || m.cfg.Address == "" {
		return
	}

	addresses := []string{m.cfg.Address}
	for _, member := range members {
		address := m.state.Address(member.ID)
		if address != "" && !slices.Contains(addresses, address) && len(addresses) < rpc.MaxMasters {
			addresses = append(addresses, address)
		}
	}

	hash := fnv.New64a()
	hash.Write([]byte(strings.Join(addresses, ",")))
	l.masters.Store(&proto.MasterList{Version: hash.Sum64() | 1, Addresses: addresses})
}

// mastersUnless returns the list of masters, or nil if it has the version that the caller knows.
func (l *leader) mastersUnless(known uint64) *proto.MasterList {
	if list := l.masters.Load(); list.GetVersion() != known {
		return list
	}
	return nil
}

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
