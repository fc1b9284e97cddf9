package raftjournal

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// learner is a transport wrapper that keeps a member out of elections until it has caught up. It is
// used when the log began in an empty directory. Such a member may have lost its disk along with
// entries that it acknowledged, so its vote could elect a leader that also lacks them.
//
// A learner neither grants nor requests votes for a candidate whose log extends past the index in
// the field begin. In a new cluster no log does, so the first leader is elected normally. In an
// existing cluster, elections proceed as if the learner were down.
//
// The learner has caught up when its log matches a leader's up to the leader's commit index and
// includes an entry of the leader's term. Entries committed in earlier terms precede that entry,
// and those committed in this term are at or below the commit index. By then the leader has also
// read any acknowledgements from before the disk was lost, since they arrived on older connections.
//
// The learner state is stored with the term and vote, and survives restarts.
type learner struct {
	memberTransport
	journal  *Journal
	stable   *stableStore
	begin    uint64 // the index of the initial configuration entry, or of the restored backup
	promoted atomic.Bool
	warnOnce sync.Once // logs learnerRefusalMessage once
	rpcs     chan raft.RPC
}

// learnerKey is a key in the stable store. Its value is learner.begin + 1 while the member is a
// learner, and 0 once the member has caught up.
var learnerKey = []byte("learner")

// errLearner fails a learner's outgoing vote requests.
var errLearner = errors.New("this member started with an empty log and cannot lead until it has caught up")

// markLearner marks the member as a learner if its log is new and it is not the only initial
// member.
func (s *logStore) markLearner(initialMembers int, begin uint64) error {
	if initialMembers == 1 || s.last > 0 || !s.meta.blank() {
		return nil
	}
	return diskError(s.meta.SetStable(learnerKey, binary.BigEndian.AppendUint64(nil, begin+1)), "open log", s.dir)
}

// transportFor returns the transport for Raft, wrapped in a learner if necessary, and the channel
// of incoming RPCs that the failure detector must forward to Raft.
func (j *Journal) transportFor(stable *stableStore) (t raft.Transport, received <-chan raft.RPC, err error) {
	transport := memberTransport{
		resumingTransport{j.transport, j.fs, new(sync.Map)}, j.checks, j.detector,
		&catchUpLimiter{host: j.host, ctx: j.ctx, appended: &j.log.appended},
	}
	mark, err := stable.GetUint64(learnerKey)
	if err != nil || mark == 0 {
		return transport, j.transport.Consumer(), err
	}

	n := &learner{memberTransport: transport, journal: j, stable: stable, begin: mark - 1, rpcs: make(chan raft.RPC)}
	j.host.Go("journal learner", n.listen)
	return n, n.rpcs, nil
}

// listen handles incoming RPCs until the journal stops.
func (n *learner) listen() {
	done := n.journal.ctx.Done()
	for {
		select {
		case rpc := <-n.NetworkTransport.Consumer():
			if !n.handle(rpc, done) {
				return
			}
		case <-done:
			return
		}
	}
}

// handle rejects vote requests that a learner must not grant, and forwards all other RPCs to Raft
// unchanged, watching AppendEntries to detect when the member has caught up. It returns false if
// the journal has stopped.
func (n *learner) handle(rpc raft.RPC, done <-chan struct{}) bool {
	if n.promoted.Load() {
		return n.pass(rpc, done)
	}

	switch request := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		if request.LastLogIndex > n.begin {
			n.refuse(rpc, &raft.RequestVoteResponse{RPCHeader: request.RPCHeader, Term: request.Term})
			return true
		}
	case *raft.RequestPreVoteRequest:
		if request.LastLogIndex > n.begin {
			n.refuse(rpc, &raft.RequestPreVoteResponse{RPCHeader: request.RPCHeader, Term: request.Term})
			return true
		}
	case *raft.AppendEntriesRequest:
		if n.isFromFirstLeader(request) {
			n.promote()
			return n.pass(rpc, done)
		}
		return n.follow(rpc, request, done)
	}
	return n.pass(rpc, done)
}

// refuse responds to a vote request with a denial.
func (n *learner) refuse(rpc raft.RPC, response any) {
	n.warnOnce.Do(func() { n.journal.logger.Warn(learnerRefusalMessage) })
	rpc.Respond(response, nil)
}

// learnerRefusalMessage explains to the operator why no leader is elected although a majority is
// running.
const learnerRefusalMessage = "refusing to vote: this member started with an empty log and has not caught up " +
	"with a leader"

// pass forwards an RPC to Raft. It returns false if the journal has stopped.
func (n *learner) pass(rpc raft.RPC, done <-chan struct{}) bool {
	select {
	case n.rpcs <- rpc:
		return true
	case <-done:
		return false
	}
}

// follow forwards an AppendEntries request to Raft, and promotes the learner if the request
// succeeds and catches it up.
func (n *learner) follow(rpc raft.RPC, request *raft.AppendEntriesRequest, done <-chan struct{}) bool {
	to, responseCh := rpc.RespChan, make(chan raft.RPCResponse, 1)
	rpc.RespChan = responseCh
	if !n.pass(rpc, done) {
		return false
	}

	select {
	case response := <-responseCh:
		if resp, ok := response.Response.(*raft.AppendEntriesResponse); ok && response.Error == nil && resp.Success &&
			catchesUp(request) {
			n.promote()
		}
		to <- response // never blocks: the channel is buffered
		return true
	case <-done:
		return false
	}
}

// isFromFirstLeader reports whether request comes from the cluster's first leader before that
// leader has committed anything. In that case this member cannot have lost entries, and the caller
// promotes it before appending the request's entries. If all members appended first and crashed
// before their promotion, none of them could ever vote.
func (n *learner) isFromFirstLeader(request *raft.AppendEntriesRequest) bool {
	return request.PrevLogEntry <= n.begin && request.LeaderCommitIndex <= n.begin && len(request.Entries) > 0 &&
		request.Entries[len(request.Entries)-1].Index > n.begin && n.allInTerm(request.Term, request.Entries)
}

// allInTerm reports whether all entries after begin have the given term.
func (n *learner) allInTerm(term uint64, entries []*raft.Log) bool {
	return !slices.ContainsFunc(entries, func(l *raft.Log) bool { return l.Index > n.begin && l.Term != term })
}

// catchesUp reports whether a follower that accepts request has every committed entry.
func catchesUp(request *raft.AppendEntriesRequest) bool {
	index, term := request.PrevLogEntry, request.PrevLogTerm
	if len(request.Entries) > 0 {
		last := request.Entries[len(request.Entries)-1]
		index, term = last.Index, last.Term
	}
	return term == request.Term && index >= request.LeaderCommitIndex
}

// promote permanently turns the learner into a voter.
func (n *learner) promote() {
	_ = n.stable.SetUint64(learnerKey, 0) // blocks until the write succeeds
	n.promoted.Store(true)
	n.journal.logger.Info("this member has caught up and now votes")
}

// AppendEntries implements raft.Transport. It promotes the learner. Raft calls it only on a leader,
// and a learner can become the leader only in a new cluster, where it cannot have lost entries.
func (n *learner) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if !n.promoted.Load() {
		n.promote()
	}
	return n.memberTransport.AppendEntries(id, target, args, resp)
}

// RequestVote implements raft.Transport.
func (n *learner) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if !n.promoted.Load() && args.LastLogIndex > n.begin {
		return errLearner
	}
	return n.memberTransport.RequestVote(id, target, args, resp)
}

// RequestPreVote implements raft.WithPreVote.
func (n *learner) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if !n.promoted.Load() && args.LastLogIndex > n.begin {
		return errLearner
	}
	return n.memberTransport.RequestPreVote(id, target, args, resp)
}
