package raftjournal

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host"
)

// Pace of a follower that catches up by the log, whose length is bounded (Config.SnapshotBytes).
const (
	catchUpBytesPerSecond = 6 << 20
	catchUpStep           = 5 * time.Millisecond
	catchUpSteps          = 100 // of one pause at most: so long a quorum may wait, once, that has come to need this follower
)

// pacer holds back old entries while clients are being served, whose syncs and messages would queue behind them. It only delays,
// as a network may, and so has no bearing on what is committed.
//
// INV-1: nothing is held back unless the quorum has committed without this follower since its last batch. One that is needed,
// and one of an idle cluster, go at full speed.
// INV-2: a follower may have twice what is appended meanwhile besides its rate, so that it gains under any load.
type pacer struct {
	host      host.Host
	ctx       context.Context // the journal's
	appended  *atomic.Int64   // bytes, to this member's log
	committed sync.Map        // raft.ServerID -> the commit index at its last batch
}

// wait returns when a batch may be sent. Each follower has one task that sends it entries.
func (p *pacer) wait(id raft.ServerID, batch *raft.AppendEntriesRequest) {
	if len(batch.Entries) < maxAppendEntries || batch.Entries[len(batch.Entries)-1].Index > batch.LeaderCommitIndex {
		return // a heartbeat, or nearly there
	}
	if last, known := p.committed.Swap(id, batch.LeaderCommitIndex); !known || last == batch.LeaderCommitIndex {
		return
	}
	const stepBytes = catchUpBytesPerSecond / int64(time.Second/catchUpStep)
	owed, before := int64(0), p.appended.Load()
	for _, e := range batch.Entries {
		owed += int64(len(e.Data))
	}
	for step := int64(1); step <= catchUpSteps && step*stepBytes+2*(p.appended.Load()-before) <= owed; step++ {
		if p.host.Sleep(p.ctx, catchUpStep) != nil {
			return
		}
	}
}
