package raftjournal

import (
	"time"

	"github.com/hashicorp/raft"
)

// SetHeartbeatHandler implements raft.Transport. It installs vigil.heartbeat instead of Raft's handler,
// which changes the term on the transport's goroutine while the leader loop may still append. A deposed
// leader then writes entries with a term that it never led (https://github.com/hashicorp/raft/issues/695).
func (t provingTransport) SetHeartbeatHandler(func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.vigil.heartbeat)
}

// heartbeat handles a heartbeat on the transport's goroutine, without changing any of Raft's state.
//
// A follower acknowledges a heartbeat of the current term here, so that it does not wait
// behind a slow disk write and cost the leader its lease. The acknowledgement only says that this member
// was still in that term, and Raft publishes a new term before it votes in it. All other heartbeats go
// through Raft's main loop.
func (v *vigil) heartbeat(rpc raft.RPC) {
	request := rpc.Command.(*raft.AppendEntriesRequest)
	if !v.running.Load() || !v.follows(request) {
		v.pass(rpc)
		return
	}
	v.mu.Lock()
	v.beat = time.Now()
	v.mu.Unlock()
	// Raft resets its election timer only for messages that it sees. If its loop is busy, it is
	// processing another message, which does the same.
	select {
	case v.rpcs <- raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}:
	default:
	}
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: v.header(), Term: request.Term, LastLog: v.raft.LastIndex(),
		Success: true}, nil)
}

// follows reports whether this member is a follower in the request's term.
func (v *vigil) follows(request *raft.AppendEntriesRequest) bool {
	return v.raft.State() == raft.Follower && v.raft.CurrentTerm() == request.Term
}

// lastContact returns when the leader was last heard, by Raft or by heartbeat.
func (v *vigil) lastContact() time.Time {
	heard := v.raft.LastContact()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.beat.After(heard) {
		return v.beat
	}
	return heard
}

// A candidate and a voter each sync three times for one vote, and answer nothing meanwhile. With a fixed
// timeout, syncs of 100 ms make every election time out or split. So the election timeout follows the
// duration of these syncs until a leader is known again.
const (
	syncsPerElectionTimeout = 10
	maxElectionTimeout      = 10 * time.Second
)

// adaptElectionTimeout sets the election timeout for a disk whose syncs take so long. Zero restores the
// configured timeout.
func (j *Journal) adaptElectionTimeout(sync time.Duration) {
	if !j.running.Load() {
		return
	}
	timeout := max(j.config.Timing.Election, min(syncsPerElectionTimeout*sync, maxElectionTimeout))
	j.reload(func(rc *raft.ReloadableConfig) { rc.ElectionTimeout = timeout })
}

// reload changes Raft's configuration.
func (j *Journal) reload(change func(*raft.ReloadableConfig)) {
	j.reloadMu.Lock()
	defer j.reloadMu.Unlock()
	rc := j.raft.ReloadableConfig()
	change(&rc)
	if err := j.raft.ReloadConfig(rc); err != nil {
		j.logger.Error("cannot change Raft's configuration", "error", err)
	}
}
