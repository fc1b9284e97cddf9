package raftjournal

import (
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// vigil notices that the leader is gone, and has another elected, sooner than hashicorp/raft does by itself. Raft looks for a missing
// heartbeat only when a random timer goes off, one to three heartbeat timeouts after the last one, and a member refuses its vote until
// it has noticed by itself.
//
// A member gives the leader up when its process is gone (connections from it have ended, and its address refuses another), or when
// it has been silent for longer than a leader goes on without a quorum. Members ask each other in Raft's own words, by a pre-vote.
//
// INV-V1: a member stands for election early only when a majority, itself among it, has given the leader up or knows none. One
// whose own way to the leader is cut, also by a firewall that refuses for it, deposes nobody.
// INV-V2: members stand one after the other, in the order of the configuration, so that votes are not split.
//
// All of this decides only when an election begins. Who may win it, and all else that safety rests on, is Raft's.
type vigil struct {
	*Journal
	rpcs  chan raft.RPC // to Raft: what the transport receives, and our own
	nudge chan struct{} // a connection from another member has ended

	mu      sync.Mutex
	gone    departure
	awake   time.Time // since when this process has had its turns in time
	beat    time.Time // when heartbeat last acknowledged the leader
	granted time.Time // when forward last granted a pre-vote
}

// departure is that the process of a leader was found to be gone.
type departure struct {
	leader raft.ServerID
	term   uint64
	at     time.Time
}

// Pace of a vigil.
const (
	// standApart lets the member before win its election: two syncs of a vote, and what a loaded machine adds.
	standApart = 40 * time.Millisecond
	// askAgain is for others who notice a moment later.
	askAgain    = 5 * time.Millisecond
	askAttempts = 12
	askTimeout  = 50 * time.Millisecond
	// probeAttempts bridge the time in which a dying process still has its address: the kernel closes one thing after the other.
	probeAttempts = 6
	probeTimeout  = 100 * time.Millisecond
)

func newVigil(j *Journal) *vigil {
	return &vigil{Journal: j, rpcs: make(chan raft.RPC), nudge: make(chan struct{}, 1)}
}

// silentFor is how long a leader that says nothing is waited for. It is above the lease, in which a leader that stood still gives up
// by itself, so that no leader is deposed that would have gone on.
func (v *vigil) silentFor() time.Duration { return v.config.Timing.Heartbeat * 3 / 2 }

// start begins the tasks; they end with the journal.
func (v *vigil) start(received <-chan raft.RPC) {
	v.host.Go("journal calls", func() { v.forward(received) })
	v.host.Go("journal vigil", v.watch)
}

// forward passes on what the transport receives, but for pre-votes that this member can grant and Raft would not yet.
func (v *vigil) forward(received <-chan raft.RPC) {
	for {
		select {
		case rpc := <-received:
			if ask, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok && v.grants(ask) {
				v.mu.Lock()
				v.granted = time.Now()
				v.mu.Unlock()
				rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: v.header(), Term: ask.Term, Granted: true}, nil)
				continue
			}
			if request, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && v.followsStaleTail(request) {
				v.appendAfterSnapshot(rpc, request)
				continue
			}
			v.pass(rpc)
		case <-v.ctx.Done():
			return
		}
	}
}

// pass gives Raft a call, whose caller waits for an answer also at the end.
func (v *vigil) pass(rpc raft.RPC) {
	select {
	case v.rpcs <- rpc:
	case <-v.ctx.Done():
		rpc.Respond(nil, raft.ErrTransportShutdown)
	}
}

// connectionEnded is told of each connection from another member.
func (v *vigil) connectionEnded() {
	select {
	case v.nudge <- struct{}{}:
	default: // one is enough
	}
}

// watch looks at the leader when a connection ends, and now and then.
//
// A tick that comes late tells of this process and not of the leader: on a loaded machine, or after a pause, everything
// looks silent at once. The time in which this process had its turns is therefore counted from then on anew, and nobody
// is accused for the time before.
func (v *vigil) watch() {
	every := v.config.Timing.Heartbeat / 5
	ticks := time.NewTicker(every)
	defer ticks.Stop()
	for {
		begun, ended := time.Now(), false
		select {
		case <-v.nudge:
			ended = true
		case <-ticks.C:
		case <-v.ctx.Done():
			return
		}
		if time.Since(begun) > 2*every { // what the leader said meanwhile may not have been read yet
			v.mu.Lock()
			v.awake = time.Now()
			v.mu.Unlock()
		}
		if ended {
			v.probe()
		}
		if leader, term, gone := v.givenUp(); gone {
			v.stand(leader, term)
		}
	}
}

// probe finds out whether the leader's process is gone: nobody listens at its address any more. A machine that is gone gives no
// answer, and is left to its silence; a leader from which we hear meanwhile is there.
func (v *vigil) probe() {
	begin, pause := time.Now(), time.Millisecond
	for range probeAttempts {
		address, leader := v.raft.LeaderWithID()
		if address == "" || v.raft.State() != raft.Follower || v.lastContact().After(begin) {
			return
		}
		term := v.raft.CurrentTerm()
		conn, err := net.DialTimeout("tcp", string(address), probeTimeout)
		if err == nil {
			_ = conn.Close() // it had nothing to say
		}
		if errors.Is(err, syscall.ECONNREFUSED) {
			v.mu.Lock()
			v.gone = departure{leader, term, begin}
			v.mu.Unlock()
			return
		}
		if v.host.Sleep(v.ctx, pause) != nil {
			return
		}
		pause *= 2
	}
}

// givenUp tells whether this member, as a follower, has given up the leader that it knows. A sign of life after the process was
// found to be gone counts more. Of silence only the time counts in which this process itself did not stand still.
func (v *vigil) givenUp() (leader raft.ServerID, term uint64, gone bool) {
	_, leader = v.raft.LeaderWithID()
	term = v.raft.CurrentTerm()
	if leader == "" || v.raft.State() != raft.Follower {
		return leader, term, false
	}
	v.mu.Lock()
	departed, awake := v.gone, v.awake
	v.mu.Unlock()
	heard := v.lastContact()
	silent := min(time.Since(heard), time.Since(awake)) > v.silentFor()
	return leader, term, silent || departed.leader == leader && departed.term == term && !heard.After(departed.at)
}

// stand has this member elected if a majority agrees that leader is gone, and nobody else is before (INV-V1, INV-V2).
func (v *vigil) stand(leader raft.ServerID, term uint64) {
	others, place := v.electorate(leader)
	if place < 0 || v.host.Sleep(v.ctx, time.Duration(place)*standApart) != nil {
		return
	}
	for range askAttempts {
		if now, t, gone := v.givenUp(); !gone || now != leader || t != term {
			return
		}
		v.mu.Lock()
		granted := v.granted
		v.mu.Unlock()
		if place > 0 && time.Since(granted) < v.config.Timing.Election {
			return // Another member is campaigning, and its syncs take longer than standApart. Do not depose it.
		}
		if v.agreed(others, term) {
			v.logger.Info("the leader is gone: standing for election", "leader", leader, "term", term)
			v.campaign()
			_ = v.host.Sleep(v.ctx, standApart) // until Raft has begun
			return
		}
		if v.host.Sleep(v.ctx, askAgain) != nil {
			return
		}
	}
}

// campaign makes Raft start an election at once.
func (v *vigil) campaign() {
	v.pass(raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: v.header()}, RespChan: make(chan raft.RPCResponse, 1)})
}

// electorate lists the voters but for this member and the leader, and says how many of them stand before this member; less than 0 when
// it has no vote.
func (v *vigil) electorate(leader raft.ServerID) (others []raft.Server, place int) {
	place = -1
	for _, s := range v.raft.GetConfiguration().Configuration().Servers {
		switch {
		case s.Suffrage != raft.Voter || s.ID == leader:
		case string(s.ID) == v.config.ID:
			place = len(others)
		default:
			others = append(others, s)
		}
	}
	return others, place
}

// agreed asks the others for their votes in the term after this one, which binds nobody. The leader is a voter too, of whom nothing is
// expected.
func (v *vigil) agreed(others []raft.Server, term uint64) bool {
	index, last, ok := v.lastEntry()
	if !ok {
		return false
	}
	ask := raft.RequestPreVoteRequest{RPCHeader: v.header(), Term: term + 1, LastLogIndex: index, LastLogTerm: last}
	answers := make(chan bool, len(others))
	for _, s := range others {
		v.host.Go("journal ask", func() { // it ends by the transport's own timeout at the latest
			var answer raft.RequestPreVoteResponse
			err := v.transport.RequestPreVote(s.ID, s.Address, &ask, &answer)
			answers <- err == nil && answer.Granted
		})
	}
	need := (len(others) + 2) / 2 // of len(others) + 2 voters, with our own
	late := time.NewTimer(askTimeout)
	defer late.Stop()
	for range others {
		select {
		case yes := <-answers:
			if yes {
				need--
			}
		case <-late.C:
			return false
		}
		if need <= 0 {
			return true
		}
	}
	return need <= 0
}

// grants tells whether this member would vote for who asks, whose log must be no older, although Raft still counts on the leader.
//
// It binds nobody: a pre-vote is no vote, and the candidate's real request comes to Raft, which decides by its own
// rules. What a wrong yes can cost is an election for nothing.
func (v *vigil) grants(ask *raft.RequestPreVoteRequest) bool {
	leader, term, gone := v.givenUp()
	if !gone || ask.Term <= term {
		return false
	}
	others, _ := v.electorate(leader)
	if !slices.ContainsFunc(others, func(s raft.Server) bool { return string(s.ID) == string(ask.ID) }) {
		return false
	}
	index, last, ok := v.lastEntry()
	return ok && (ask.LastLogTerm > last || ask.LastLogTerm == last && ask.LastLogIndex >= index)
}

// lastEntry is the end of this member's log. It is not ok while the log cannot be read.
func (v *vigil) lastEntry() (index, term uint64, ok bool) {
	index = v.raft.LastIndex()
	var l raft.Log
	if v.log.GetLog(index, &l) == nil {
		return index, l.Term, true
	}
	if snap := v.snapshots.newest(); snap != nil && snap.description.Raft.Index == index {
		return index, snap.description.Raft.Term, true
	}
	return 0, 0, false
}

// header is what Raft puts at the head of each message.
func (v *vigil) header() raft.RPCHeader {
	id := raft.ServerID(v.config.ID)
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: v.transport.EncodePeer(id, v.transport.LocalAddr())}
}

// watchedConn tells when it ended.
type watchedConn struct {
	net.Conn
	ended func()
}

// Read implements net.Conn.
func (c watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.ended()
	}
	return n, err
}
