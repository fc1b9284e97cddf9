package raftjournal

import (
	"context"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/journal"
)

// Members implements journal.Journal. It returns the latest configuration in this member's log,
// committed or not, and never blocks.
func (j *Journal) Members(context.Context) ([]journal.Member, error) {
	f := j.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, j.raftError(err, "list members")
	}

	leader := j.Leader()
	var members []journal.Member
	for _, s := range f.Configuration().Servers {
		members = append(members, journal.Member{ID: string(s.ID), Address: string(s.Address),
			Voter: s.Suffrage == raft.Voter, Leader: string(s.ID) == leader})
	}
	return members, nil
}

// Add implements journal.Journal. A new member joins as a nonvoter and is promoted once it has
// caught up, so that commits never wait for it. If ctx ends first, it remains a nonvoter until Add
// is called again. For an existing voter, Add changes the address.
func (j *Journal) Add(ctx context.Context, m journal.Member) error {
	const op = "add member"
	if m.ID == "" || m.Address == "" {
		return dfs.Errorf(dfs.InvalidArgument, op, m.ID, "a member needs an ID and an address")
	}

	id := raft.ServerID(m.ID)
	address := raft.ServerAddress(m.Address)
	if err := j.checkAddress(ctx, m); err != nil {
		return err
	}

	if !j.isVoter(id) {
		if err := j.await(ctx, op, func() raft.Future { return j.raft.AddNonvoter(id, address, 0, 0) }); err != nil {
			return err
		}
		if err := j.waitCaughtUp(ctx, id, address); err != nil {
			return err
		}
	}

	if err := j.membershipMu.Lock(ctx); err != nil {
		return err
	}
	defer j.membershipMu.Unlock()
	return j.await(ctx, op, func() raft.Future { return j.raft.AddVoter(id, address, 0, 0) })
}

// isVoter reports whether id is a voter in the latest configuration.
func (j *Journal) isVoter(id raft.ServerID) bool {
	return slices.ContainsFunc(j.raft.GetConfiguration().Configuration().Servers, func(s raft.Server) bool {
		return s.ID == id && s.Suffrage == raft.Voter
	})
}

// catchUpPollInterval is how often waitCaughtUp polls a new member.
const catchUpPollInterval = 50 * time.Millisecond

// waitCaughtUp blocks until a member grants a pre-vote, which a learner does only after catching
// up. A pre-vote changes no state on the member.
func (j *Journal) waitCaughtUp(ctx context.Context, id raft.ServerID, address raft.ServerAddress) error {
	for {
		if j.raft.State() != raft.Leader {
			return j.raftError(raft.ErrNotLeader, "add member")
		}

		term := j.raft.CurrentTerm()
		request := raft.RequestPreVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(j.config.ID),
				Addr: j.transport.EncodePeer(raft.ServerID(j.config.ID), j.transport.LocalAddr())}, Term: term,
			LastLogIndex: math.MaxUint64, LastLogTerm: term,
		}

		var response raft.RequestPreVoteResponse
		if err := j.transport.RequestPreVote(id, address, &request, &response); err == nil && response.Granted {
			return nil
		} else if j.host.Sleep(ctx, catchUpPollInterval) != nil {
			why := "it is catching up"
			if err != nil {
				why = "it does not answer: " + err.Error()
			}
			return dfs.Errorf(dfs.Unavailable, "add member", string(id),
				"the member was added without a vote because %s; repeat the command later to promote it", why)
		}
	}
}

// Remove implements journal.Journal. A leader that removes itself steps down. A removed member
// keeps running until it is closed, but the others refuse it.
func (j *Journal) Remove(ctx context.Context, id string) error {
	const op = "remove member"
	if err := j.membershipMu.Lock(ctx); err != nil {
		return err
	}
	defer j.membershipMu.Unlock()

	if j.raft.State() != raft.Leader {
		return j.raftError(raft.ErrNotLeader, op)
	}

	members, err := j.Members(ctx)
	if err != nil {
		return err
	}

	named := func(m journal.Member) bool { return m.ID == id }
	if !slices.ContainsFunc(members, named) {
		return dfs.Errorf(dfs.InvalidArgument, op, id,
			"it is not a member: 'forebay admin journal quorum' lists the IDs")
	}

	if err := j.checkLiveMajority(ctx, op, id, slices.DeleteFunc(j.voters(), named)); err != nil {
		return err
	}
	return j.await(ctx, op, func() raft.Future { return j.raft.RemoveServer(raft.ServerID(id), 0, 0) })
}

// checkLiveMajority refuses a membership change after which no majority of the voters would be
// live. Raft uses a new membership as soon as its entry is appended. Without a live majority, the
// change could then be neither committed nor undone.
func (j *Journal) checkLiveMajority(ctx context.Context, op, id string, voters []journal.Member) error {
	if len(voters) == 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, id, "it is the only voter: add another master first")
	}

	var down []string
	for _, p := range j.probeAll(ctx, j.others(voters), probeTimeLimit) {
		if !j.isLive(p) {
			down = append(down, p.ID)
		}
	}

	if live := len(voters) - len(down); live <= len(voters)/2 {
		return dfs.Errorf(dfs.Conflict, op, id, "only %d of the %d voters would be live, which is no majority: first "+
			"start or remove %s", live, len(voters), strings.Join(down, ", "))
	}
	return nil
}

// checkAddress refuses to add m if a different member, or a member of another cluster, responds at
// its address. A voter's address may be changed only to one at which it responds.
func (j *Journal) checkAddress(ctx context.Context, m journal.Member) error {
	const op = "add member"
	if j.raft.State() != raft.Leader {
		return j.raftError(raft.ErrNotLeader, op)
	}

	if host, _, err := net.SplitHostPort(m.Address); err != nil || host == "" || net.ParseIP(host).IsUnspecified() {
		return dfs.Errorf(dfs.InvalidArgument, op, m.ID, "%q is not a host:port that other masters can dial", m.Address)
	}

	p := j.probeAll(ctx, []journal.Member{m}, probeTimeLimit)[0]
	ours := j.admission.identity().Cluster
	voters := j.voters()
	at := slices.IndexFunc(voters, func(v journal.Member) bool { return v.ID == m.ID })
	switch {
	case p.err == nil && p.Member != m.ID:
		return dfs.Errorf(dfs.Conflict, op, m.ID, "master %s answers at %s: correct the ID or the address",
			p.Member, m.Address)
	case p.err == nil && p.History && p.Cluster != ours:
		return dfs.Errorf(dfs.Conflict, op, m.ID, "%s; a new master needs master.join=true",
			mismatch(m.ID, p.Cluster, j.config.ID, ours))
	case at < 0 || voters[at].Address == m.Address:
		return nil
	case p.err != nil:
		return dfs.Errorf(dfs.Conflict, op, m.ID,
			"it is a member at %s, and does not answer at %s: start it there first (%v)",
			voters[at].Address, m.Address, p.err)
	}

	voters[at].Address = m.Address
	return j.checkLiveMajority(ctx, op, m.ID, voters)
}

// transferPoll is how often a transfer checks its progress.
const transferPoll = 2 * time.Millisecond

// Transfer implements journal.Journal. It blocks proposals during the transfer.
//
// It does not use Raft's LeadershipTransfer, whose goroutine can block forever when the target
// lags. The member then rejects all proposals whenever it leads
// (https://github.com/hashicorp/raft/issues/696).
func (j *Journal) Transfer(ctx context.Context, id string) error {
	const op = "transfer leadership"
	term := j.raft.CurrentTerm()
	leading := func() bool { return j.raft.State() == raft.Leader && j.raft.CurrentTerm() == term }
	if !leading() {
		return j.raftError(raft.ErrNotLeader, op)
	}

	targets := slices.DeleteFunc(j.others(j.voters()), func(m journal.Member) bool { return id != "" && m.ID != id })
	if len(targets) == 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, id, "there is no such voter besides the leader")
	}

	if err := j.slots.Acquire(ctx, MaxInFlight); err != nil {
		return err
	}
	defer j.slots.Release(MaxInFlight)

	target, ok := j.firstUpToDate(ctx, targets)
	if !ok {
		return dfs.Errorf(dfs.Unavailable, op, id,
			"no target is live, healthy and up to date: see 'forebay admin doctor'")
	}

	if !leading() {
		return j.raftError(raft.ErrNotLeader, op)
	}

	j.host.Go("journal transfer", func() {
		request := &raft.TimeoutNowRequest{RPCHeader: j.detector.header()}
		// A failure shows as a timeout below.
		_ = j.transport.TimeoutNow(raft.ServerID(target.ID), raft.ServerAddress(target.Address), request,
			new(raft.TimeoutNowResponse))
	})

	ctx, cancel := j.host.WithTimeout(ctx, 2*j.config.Timing.Election)
	defer cancel()

	for leading() {
		if j.host.Sleep(ctx, transferPoll) != nil {
			return dfs.Errorf(dfs.Unavailable, op, target.ID, "it did not start an election in time: try again")
		}
	}
	return nil
}

// firstUpToDate waits, for at most an election timeout, until one of targets can lead and has this
// member's last entry.
func (j *Journal) firstUpToDate(ctx context.Context, targets []journal.Member) (journal.Member, bool) {
	ctx, cancel := j.host.WithTimeout(ctx, j.config.Timing.Election)
	defer cancel()

	ready := make(chan journal.Member, len(targets))
	for _, m := range targets {
		j.host.Go("journal transfer probe", func() {
			for attempt := 1; ; attempt++ {
				p := j.probeAll(ctx, []journal.Member{m}, probeTimeLimit)[0]
				if index, term, ok := j.detector.lastEntry(); ok && j.canLead(p) && p.LastIndex == index &&
					p.LastTerm == term {
					ready <- m
					return
				}
				if (flow.Backoff{Base: transferPoll}).Wait(ctx, j.host, attempt) != nil {
					return
				}
			}
		})
	}

	select {
	case m := <-ready:
		return m, true
	case <-ctx.Done():
		return journal.Member{}, false
	}
}
