package raftjournal

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host"
)

// Limits for a follower that catches up from the log.
const (
	catchUpBytesPerSecond = 6 << 20
	catchUpStep           = 5 * time.Millisecond
	// catchUpSteps limits the delay of one batch to catchUpSteps times catchUpStep. If this
	// follower becomes necessary for the quorum during the delay, commits stall for at most that
	// long.
	catchUpSteps = 100
)

// catchUpLimiter rate-limits old entries sent to a lagging follower, so that client writes do not
// queue behind them. It only adds delay, so it cannot affect what is committed.
//
// A batch is delayed only if the quorum has committed without this follower since its previous
// batch. A follower that is needed for the quorum, or one in an idle cluster, catches up at full
// speed. On top of the base rate, a follower may receive twice the bytes appended meanwhile, so it
// gains on the leader under any load.
type catchUpLimiter struct {
	host      host.Host
	ctx       context.Context // canceled when the journal stops
	appended  *atomic.Int64   // bytes appended to this member's log
	committed sync.Map        // maps a follower's raft.ServerID to the commit index when its previous batch was sent
}

// wait blocks until batch may be sent. Raft sends each follower's entries from one goroutine.
func (p *catchUpLimiter) wait(id raft.ServerID, batch *raft.AppendEntriesRequest) {
	if len(batch.Entries) < maxAppendEntries || batch.Entries[len(batch.Entries)-1].Index > batch.LeaderCommitIndex {
		return // a heartbeat, or a follower that has nearly caught up
	}
	if last, known := p.committed.Swap(id, batch.LeaderCommitIndex); !known || last == batch.LeaderCommitIndex {
		return
	}

	const stepBytes = catchUpBytesPerSecond / int64(time.Second/catchUpStep)
	owed := int64(0)
	before := p.appended.Load()

	for _, e := range batch.Entries {
		owed += int64(len(e.Data))
	}

	for step := int64(1); step <= catchUpSteps && step*stepBytes+2*(p.appended.Load()-before) <= owed; step++ {
		if p.host.Sleep(p.ctx, catchUpStep) != nil {
			return
		}
	}
}
