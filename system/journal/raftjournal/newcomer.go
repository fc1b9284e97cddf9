package raftjournal

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// newcomer keeps a member whose log began in an empty folder out of elections until it has what the quorum has. Such a member may be
// new, or it may have lost its disk: it cannot tell. If it has lost it, it acknowledged entries that it no longer has, and its vote
// could make one the leader who does not have them either.
//
// INV-N: until it has caught up, a member votes for nobody, and is voted for by nobody, whose log goes beyond what all members of a new
// quorum begin with. So a new quorum elects its first leader as ever, and an old one counts this member as away.
//
// It has caught up when its log agrees with a leader's as far as that leader had committed, and has an entry of its term: what was committed in earlier
// terms lies before that entry, what was committed in this one was below the commit index. The acknowledgements of its earlier
// life have been read by then, since they came on the same leader's older connections.
//
// That it is a newcomer lies beside its term and vote, and so survives restarts.
type newcomer struct {
	provingTransport
	journal *Journal
	stable  *stableStore
	begin   uint64 // the last entry that all members of the new quorum begin with
	settled atomic.Bool
	told    sync.Once // why it gives no vote
	rpcs    chan raft.RPC
}

// newcomerKey holds begin + 1 beside Raft's term and vote; 0: this member has caught up once.
var newcomerKey = []byte("newcomer")

// errNewcomer is what Raft's own candidate is told.
var errNewcomer = errors.New("this member has not caught up since its log began, and cannot lead yet")

// firstOpen marks a log that is being opened for the first time: what lies beyond begin this member may have had and lost.
func (s *logStore) firstOpen(founders int, begin uint64) error {
	if founders == 1 || s.last > 0 || !s.meta.blank() {
		return nil // alone there is nobody to learn from
	}
	return diskError(s.meta.SetStable(newcomerKey, binary.BigEndian.AppendUint64(nil, begin+1)), "open log", s.dir)
}

// transportFor is what Raft talks through: a newcomer's messages are looked at on their way. received is what others ask of this member,
// which the vigil passes on to Raft.
func (j *Journal) transportFor(stable *stableStore) (t raft.Transport, received <-chan raft.RPC, err error) {
	proving := provingTransport{resumingTransport{j.transport, j.fs, new(sync.Map)}, j.proofs, j.vigil, &pacer{host: j.host, ctx: j.ctx, appended: &j.log.appended}}
	mark, err := stable.GetUint64(newcomerKey)
	if err != nil || mark == 0 {
		return proving, j.transport.Consumer(), err
	}
	n := &newcomer{provingTransport: proving, journal: j, stable: stable, begin: mark - 1, rpcs: make(chan raft.RPC)}
	j.host.Go("journal newcomer", n.listen)
	return n, n.rpcs, nil
}

// listen passes on what others ask, until the journal ends.
func (n *newcomer) listen() {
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

// handle answers a request for a vote that must not be given, watches what a leader sends, and leaves the rest to Raft. It is false
// when the journal ends.
//
// What a leader sends goes to Raft unchanged. Keeping entries from a member that may have lost some would keep it behind
// for ever; only its voice is taken away, until it has what it once may have acknowledged.
func (n *newcomer) handle(rpc raft.RPC, done <-chan struct{}) bool {
	if n.settled.Load() {
		return n.pass(rpc, done)
	}
	switch ask := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		if ask.LastLogIndex > n.begin {
			n.refuse(rpc, &raft.RequestVoteResponse{RPCHeader: ask.RPCHeader, Term: ask.Term})
			return true
		}
	case *raft.RequestPreVoteRequest:
		if ask.LastLogIndex > n.begin {
			n.refuse(rpc, &raft.RequestPreVoteResponse{RPCHeader: ask.RPCHeader, Term: ask.Term})
			return true
		}
	case *raft.AppendEntriesRequest:
		if n.founds(ask) {
			n.settle()
			return n.pass(rpc, done)
		}
		return n.follow(rpc, ask, done)
	}
	return n.pass(rpc, done)
}

// refuse gives no vote.
func (n *newcomer) refuse(rpc raft.RPC, answer any) {
	n.told.Do(func() { n.journal.logger.Warn(refusal) })
	rpc.Respond(answer, nil)
}

// refusal tells an operator why a quorum elects nobody though a majority runs.
const refusal = "no vote: this member's log began anew, and it has not caught up with a leader since"

// pass hands a request to Raft, which answers it.
func (n *newcomer) pass(rpc raft.RPC, done <-chan struct{}) bool {
	select {
	case n.rpcs <- rpc:
		return true
	case <-done:
		return false
	}
}

// follow lets Raft append entries, and looks whether this member has caught up with them.
func (n *newcomer) follow(rpc raft.RPC, ask *raft.AppendEntriesRequest, done <-chan struct{}) bool {
	to, answered := rpc.RespChan, make(chan raft.RPCResponse, 1)
	rpc.RespChan = answered
	if !n.pass(rpc, done) {
		return false
	}
	select {
	case answer := <-answered:
		if resp, ok := answer.Response.(*raft.AppendEntriesResponse); ok && answer.Error == nil && resp.Success && reaches(ask) {
			n.settle()
		}
		to <- answer // it has room for one
		return true
	case <-done:
		return false
	}
}

// founds tells whether this is from the first leader of all, who has committed nothing yet: then this member can have lost nothing. It is
// settled before it has the entries, since if all members were killed between the two they would all wait for each other.
func (n *newcomer) founds(ask *raft.AppendEntriesRequest) bool {
	return ask.PrevLogEntry <= n.begin && ask.LeaderCommitIndex <= n.begin && len(ask.Entries) > 0 &&
		ask.Entries[len(ask.Entries)-1].Index > n.begin && n.allOf(ask.Term, ask.Entries)
}

// allOf tells whether the entries behind the beginning are of one term.
func (n *newcomer) allOf(term uint64, entries []*raft.Log) bool {
	return !slices.ContainsFunc(entries, func(l *raft.Log) bool { return l.Index > n.begin && l.Term != term })
}

// reaches tells whether a follower that took this has everything that was committed.
func reaches(ask *raft.AppendEntriesRequest) bool {
	index, term := ask.PrevLogEntry, ask.PrevLogTerm
	if len(ask.Entries) > 0 {
		last := ask.Entries[len(ask.Entries)-1]
		index, term = last.Index, last.Term
	}
	return term == ask.Term && index >= ask.LeaderCommitIndex
}

// settle makes this a member like the others, for good.
func (n *newcomer) settle() {
	_ = n.stable.SetUint64(newcomerKey, 0) // it returns once that is on the disk
	n.settled.Store(true)
	n.journal.logger.Info("this member has caught up, and votes from now on")
}

// AppendEntries implements raft.Transport. Only a leader calls it, and as a newcomer it was elected before there was anything to lose.
func (n *newcomer) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if !n.settled.Load() {
		n.settle()
	}
	return n.provingTransport.AppendEntries(id, target, args, resp)
}

// RequestVote implements raft.Transport.
func (n *newcomer) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if !n.settled.Load() && args.LastLogIndex > n.begin {
		return errNewcomer
	}
	return n.provingTransport.RequestVote(id, target, args, resp)
}

// RequestPreVote implements raft.WithPreVote.
func (n *newcomer) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !n.settled.Load() && args.LastLogIndex > n.begin {
		return errNewcomer
	}
	return n.provingTransport.RequestPreVote(id, target, args, resp)
}
