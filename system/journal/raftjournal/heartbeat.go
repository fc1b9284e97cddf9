package raftjournal

import (
	"time"

	"github.com/hashicorp/raft"
)

// SetHeartbeatHandler implements raft.Transport. It installs failureDetector.heartbeat instead of
// Raft's handler, which changes the term on the transport's goroutine while the leader loop may
// still append. A deposed leader then writes entries with a term that it never led
// (https://github.com/hashicorp/raft/issues/695).
func (t memberTransport) SetHeartbeatHandler(func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.detector.heartbeat)
}

// heartbeat handles a heartbeat on the transport's goroutine, without changing Raft's state.
//
// A follower acknowledges a heartbeat of the current term here, so that the response does not wait
// behind a slow disk write and cost the leader its lease. This is safe because the response only
// asserts that the member was still in that term, and Raft publishes a new term before it votes in
// it. All other heartbeats go through Raft's main loop.
func (v *failureDetector) heartbeat(rpc raft.RPC) {
	request := rpc.Command.(*raft.AppendEntriesRequest)
	if !v.running.Load() || !v.follows(request) {
		v.pass(rpc)
		return
	}

	v.mu.Lock()
	v.lastHeartbeat = time.Now()
	v.mu.Unlock()

	// Also offer the heartbeat to Raft, so that Raft resets its election timer. If Raft's loop is
	// busy, the heartbeat can be dropped, because the message that Raft is processing resets the
	// timer too.
	select {
	case v.rpcs <- raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}:
	default:
	}

	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: v.header(), Term: request.Term, LastLog: v.raft.LastIndex(),
		Success: true}, nil)
}

// follows reports whether this member is a follower in the request's term.
func (v *failureDetector) follows(request *raft.AppendEntriesRequest) bool {
	return v.raft.State() == raft.Follower && v.raft.CurrentTerm() == request.Term
}

// lastContact returns when the last message from the leader arrived, including heartbeats that Raft
// did not see.
func (v *failureDetector) lastContact() time.Time {
	contact := v.raft.LastContact()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.lastHeartbeat.After(contact) {
		return v.lastHeartbeat
	}
	return contact
}

// A candidate and a voter each sync the disk three times per vote, and respond to nothing
// meanwhile. With a fixed election timeout, a disk whose syncs take 100 ms would make every
// election time out or split the vote. The timeout therefore scales with the duration of these
// syncs until a leader is known again.
const (
	syncsPerElectionTimeout = 10
	maxElectionTimeout      = 10 * time.Second
)

// adaptElectionTimeout scales the election timeout to the given sync latency. Zero restores the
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
