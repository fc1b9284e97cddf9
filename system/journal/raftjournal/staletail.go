package raftjournal

import "github.com/hashicorp/raft"

// When Raft installs a snapshot, it empties the log but keeps the index and term of the old last
// entry in memory. If that entry was at or beyond the snapshot's index, Raft fails to look up
// entries that it expects to have, rejects every AppendEntries, and is sent the same snapshot
// forever (a variant of https://github.com/hashicorp/raft/issues/697).
//
// Raft has no call to reset its last entry, but does reset it when a leader's entry conflicts with
// the log. The code in this file therefore makes the first append after such a snapshot look like a
// conflict.

// followsStaleTail reports whether request continues the newest snapshot while the log is empty.
func (v *failureDetector) followsStaleTail(request *raft.AppendEntriesRequest) bool {
	snap := v.snapshots.newest()
	if snap == nil || request.PrevLogEntry != snap.manifest.Raft.Index ||
		request.PrevLogTerm != snap.manifest.Raft.Term {
		return false
	}
	last, err := v.log.LastIndex()
	return err == nil && last == 0
}

// appendAfterSnapshot forwards a request for which followsStaleTail is true, and waits for Raft's
// response.
func (v *failureDetector) appendAfterSnapshot(rpc raft.RPC, request *raft.AppendEntriesRequest) {
	checked := *request
	checked.PrevLogEntry, checked.PrevLogTerm = 0, 0 // followsStaleTail has done the consistency check.
	checked.LeaderCommitIndex = min(request.LeaderCommitIndex, request.PrevLogEntry+uint64(len(request.Entries)))
	if len(request.Entries) > 0 {
		v.staleIndex.Store(request.PrevLogEntry + 1)
		defer v.staleIndex.Store(0)
	}

	responseCh := make(chan raft.RPCResponse, 1)
	v.pass(raft.RPC{Command: &checked, RespChan: responseCh})

	select {
	case response := <-responseCh:
		rpc.RespChan <- response
	case <-v.ctx.Done():
		rpc.Respond(nil, raft.ErrTransportShutdown)
	}
}

// staleEntry reports whether index is the entry that appendAfterSnapshot wants Raft to see as
// conflicting. If so, it fills log with a fake entry of term 0. That term differs from every
// leader's, so Raft forgets its stale last entry and stores the leader's entries.
func (j *Journal) staleEntry(index uint64, log *raft.Log) bool {
	if index == 0 || !j.staleIndex.CompareAndSwap(index, 0) {
		return false
	}
	*log = raft.Log{Index: index}
	return true
}
