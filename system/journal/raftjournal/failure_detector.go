package raftjournal

import (
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/host/sockets"
)

// failureDetector detects a failed leader and starts an election sooner than hashicorp/raft would.
// Raft notices a missing leader only when a random timer fires, one to three heartbeat timeouts
// after the last contact, and each member refuses to vote until its own timer has fired.
//
// A member suspects the leader if the leader's process has exited (its connections ended and its
// address refuses new ones), or if it has been silent for longer than its lease. Two rules keep
// early elections from doing harm:
//
//   - A member campaigns early only if a pre-vote shows that a majority suspects the leader or has
//     none. A member that is merely cut off from the leader cannot depose it.
//   - Members campaign in configuration order, to avoid split votes.
//
// The detector only decides when an election starts. Safety depends on Raft alone.
type failureDetector struct {
	*Journal
	rpcs      chan raft.RPC // received and locally generated RPCs for Raft
	connEnded chan struct{} // signaled when an incoming connection ends

	mu            sync.Mutex
	exit          leaderExit
	resumedAt     time.Time // when this process last resumed from a stall
	lastHeartbeat time.Time // when heartbeat last acknowledged the leader
	lastGrant     time.Time // when forward last granted a pre-vote
}

// leaderExit records that a leader's process was found to have exited.
type leaderExit struct {
	leader raft.ServerID
	term   uint64
	at     time.Time
}

// Timing of the failure detector.
const (
	// campaignStagger is the delay between the early elections of consecutive members. It gives the
	// earlier member time to win, which takes two disk syncs plus scheduling delay.
	campaignStagger = 40 * time.Millisecond
	// preVoteRetryInterval is the time between pre-vote attempts. A pre-vote is retried because
	// other members may detect the leader's failure slightly later.
	preVoteRetryInterval = 5 * time.Millisecond
	preVoteAttempts      = 12
	preVoteTimeout       = 50 * time.Millisecond
	// probeAttempts is how many times probe dials the leader. One attempt is not enough, because an
	// exiting process can close its connections before it closes its listener.
	probeAttempts = 6
	probeTimeout  = 100 * time.Millisecond
)

func newFailureDetector(j *Journal) *failureDetector {
	return &failureDetector{Journal: j, rpcs: make(chan raft.RPC), connEnded: make(chan struct{}, 1)}
}

// silenceTimeout returns how long a leader may be silent before it is suspected. It exceeds the
// leader lease, so a suspected leader would have stepped down anyway.
func (v *failureDetector) silenceTimeout() time.Duration { return v.config.Timing.Heartbeat * 3 / 2 }

// start starts the detector's goroutines, which run until the journal stops.
func (v *failureDetector) start(received <-chan raft.RPC) {
	v.host.Go("journal calls", func() { v.forward(received) })
	v.host.Go("journal failure detector", v.run)
}

// forward passes received RPCs to Raft. It grants pre-votes itself while it suspects a leader that
// Raft still follows.
func (v *failureDetector) forward(received <-chan raft.RPC) {
	for {
		select {
		case rpc := <-received:
			if request, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok && v.grantsPreVote(request) {
				v.mu.Lock()
				v.lastGrant = time.Now()
				v.mu.Unlock()
				rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: v.header(), Term: request.Term, Granted: true}, nil)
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

// pass sends an RPC to Raft, or fails it if the journal has stopped or is fenced.
func (v *failureDetector) pass(rpc raft.RPC) {
	if v.fenced.Load() {
		rpc.Respond(nil, errFenced)
		return
	}

	select {
	case v.rpcs <- rpc:
	case <-v.ctx.Done():
		rpc.Respond(nil, raft.ErrTransportShutdown)
	}
}

// connectionEnded is called when an incoming connection ends.
func (v *failureDetector) connectionEnded() {
	select {
	case v.connEnded <- struct{}{}:
	default: // A signal is already pending.
	}
}

// run checks the leader periodically and whenever a connection ends. A late tick means that this
// process was stalled, so the silence timeout restarts from that point.
func (v *failureDetector) run() {
	every := v.config.Timing.Heartbeat / 5
	ticks := time.NewTicker(every)
	defer ticks.Stop()

	for {
		begun := time.Now()
		ended := false
		select {
		case <-v.connEnded:
			ended = true
		case <-ticks.C:
		case <-v.ctx.Done():
			return
		}

		if time.Since(begun) > 2*every {
			// This process was stalled, so messages from a live leader may still be unread.
			v.mu.Lock()
			v.resumedAt = time.Now()
			v.mu.Unlock()
		}

		if ended {
			v.probe()
		}
		if leader, term, suspected := v.suspectsLeader(); suspected {
			v.maybeCampaign(leader, term)
		}
	}
}

// probe dials the leader and records an exit if the connection is refused. It stops if the leader
// makes contact meanwhile. A host that is down does not refuse connections, and is left to the
// silence timeout.
func (v *failureDetector) probe() {
	begin := time.Now()
	backoff := flow.Backoff{Base: time.Millisecond}
	for attempt := 1; attempt <= probeAttempts; attempt++ {
		address, leader := v.raft.LeaderWithID()
		if address == "" || v.raft.State() != raft.Follower || v.lastContact().After(begin) {
			return
		}

		term := v.raft.CurrentTerm()
		conn, err := sockets.DialTimeout(v.ctx, string(address), probeTimeout)
		if err == nil {
			_ = conn.Close()
		}

		if errors.Is(err, syscall.ECONNREFUSED) {
			v.mu.Lock()
			v.exit = leaderExit{leader, term, begin}
			v.mu.Unlock()
			return
		}

		if backoff.Wait(v.ctx, v.host, attempt) != nil {
			return
		}
	}
}

// suspectsLeader reports whether this member is a follower that suspects its leader. Contact after
// a detected exit clears the suspicion, and time before this process's last stall does not count as
// silence.
func (v *failureDetector) suspectsLeader() (leader raft.ServerID, term uint64, suspected bool) {
	_, leader = v.raft.LeaderWithID()
	term = v.raft.CurrentTerm()
	if leader == "" || v.raft.State() != raft.Follower {
		return leader, term, false
	}

	v.mu.Lock()
	exit, resumed := v.exit, v.resumedAt
	v.mu.Unlock()

	contact := v.lastContact()
	silent := min(time.Since(contact), time.Since(resumed)) > v.silenceTimeout()
	return leader, term, silent || (exit.leader == leader && exit.term == term && !contact.After(exit.at))
}

// maybeCampaign waits for this member's turn and starts an election if a majority agrees that
// leader has failed and no other member is campaigning.
func (v *failureDetector) maybeCampaign(leader raft.ServerID, term uint64) {
	others, rank := v.electorate(leader)
	if rank < 0 || v.host.Sleep(v.ctx, time.Duration(rank)*campaignStagger) != nil {
		return
	}

	for range preVoteAttempts {
		if now, t, suspected := v.suspectsLeader(); !suspected || now != leader || t != term {
			return
		}

		v.mu.Lock()
		granted := v.lastGrant
		v.mu.Unlock()

		if rank > 0 && time.Since(granted) < v.config.Timing.Election {
			// Another member is campaigning, and its syncs take longer than campaignStagger. Do not
			// depose it.
			return
		}

		if v.preVote(others, term) {
			v.logger.Info("the leader has failed; starting an election", "leader", leader, "term", term)
			v.campaign()
			_ = v.host.Sleep(v.ctx, campaignStagger) // Give Raft time to become a candidate.
			return
		}

		if v.host.Sleep(v.ctx, preVoteRetryInterval) != nil {
			return
		}
	}
}

// campaign makes Raft start an election at once.
func (v *failureDetector) campaign() {
	v.pass(raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: v.header()}, RespChan: make(chan raft.RPCResponse, 1)})
}

// electorate returns the voters other than this member and the leader, and this member's position
// in the campaign order. rank is negative if this member is not a voter.
func (v *failureDetector) electorate(leader raft.ServerID) (others []raft.Server, rank int) {
	rank = -1
	for _, s := range v.raft.GetConfiguration().Configuration().Servers {
		switch {
		case s.Suffrage != raft.Voter || s.ID == leader:
		case string(s.ID) == v.config.ID:
			rank = len(others)
		default:
			others = append(others, s)
		}
	}
	return others, rank
}

// preVote requests pre-votes for the next term from others and reports whether a majority of all
// voters, including the failed leader, would elect this member.
func (v *failureDetector) preVote(others []raft.Server, term uint64) bool {
	index, last, ok := v.lastEntry()
	if !ok {
		return false
	}

	request := raft.RequestPreVoteRequest{RPCHeader: v.header(), Term: term + 1, LastLogIndex: index, LastLogTerm: last}
	grants := make(chan bool, len(others))
	for _, s := range others {
		v.host.Go("journal pre-vote", func() { // bounded by the transport's timeout
			var response raft.RequestPreVoteResponse
			err := v.transport.RequestPreVote(s.ID, s.Address, &request, &response)
			grants <- err == nil && response.Granted
		})
	}

	// A majority of all len(others)+2 voters needs this many grants besides our own vote.
	need := (len(others) + 2) / 2
	late := time.NewTimer(preVoteTimeout)
	defer late.Stop()

	for range others {
		select {
		case yes := <-grants:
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

// grantsPreVote reports whether this member suspects the leader and request comes from a voter with
// an up-to-date log. Raft decides the real vote, so a wrong grant costs at most an unnecessary
// election.
func (v *failureDetector) grantsPreVote(request *raft.RequestPreVoteRequest) bool {
	leader, term, suspected := v.suspectsLeader()
	if !suspected || request.Term <= term {
		return false
	}
	others, _ := v.electorate(leader)
	if !slices.ContainsFunc(others, func(s raft.Server) bool { return string(s.ID) == string(request.ID) }) {
		return false
	}
	index, last, ok := v.lastEntry()
	return ok && (request.LastLogTerm > last || (request.LastLogTerm == last && request.LastLogIndex >= index))
}

// lastEntry returns the index and term of this member's last entry. ok is false while the log is
// unreadable.
func (v *failureDetector) lastEntry() (index, term uint64, ok bool) {
	index = v.raft.LastIndex()
	var l raft.Log
	if v.log.GetLog(index, &l) == nil {
		return index, l.Term, true
	}
	if snap := v.snapshots.newest(); snap != nil && snap.manifest.Raft.Index == index {
		return index, snap.manifest.Raft.Term, true
	}
	return 0, 0, false
}

// header returns this member's Raft RPC header.
func (v *failureDetector) header() raft.RPCHeader {
	id := raft.ServerID(v.config.ID)
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id),
		Addr: v.transport.EncodePeer(id, v.transport.LocalAddr()),
	}
}

// watchedConn calls ended when a read fails.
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
