package master

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// This file decides when a request runs. Raft, heartbeats, callback streams and the renewals of
// sessions never wait for admission.

// operationsPerMessage is the number of batched lookups that cost as much as a message.
const operationsPerMessage = 8

// bytesPerCost charges a request for the memory that it holds while it waits.
const bytesPerCost = 4 << 10

// enter waits until an authenticated batch of the given user may run.
func (m *Master) enter(ctx context.Context, b *proto.OperationBatch, user string) (overload.Slot, error) {
	if rpc.IsUrgent(b) {
		return overload.Slot{}, nil
	}
	cost := 1 + operationCount(b)/operationsPerMessage + b.SizeVT()/bytesPerCost
	return m.gate.Enter(ctx, overload.Request{User: user, Background: b.Background, Cost: cost})
}

const (
	// maxHold is how long a master holds a request while it knows of no leader.
	maxHold      = time.Second
	maxHeld      = 1 << 16
	electionPoll = 5 * time.Millisecond
)

// heldRequests are the requests that wait for the end of an election.
type heldRequests struct {
	mu      sync.Mutex
	count   int
	elected host.Event // nil unless watchElection is running
}

// awaitLeader returns the current epoch, or nil if this master does not serve. During an election,
// it first waits briefly for the outcome. Clients therefore learn of a new leader at once, without
// polling.
func (m *Master) awaitLeader(ctx context.Context) *leader {
	if l := m.leader.Load(); l != nil || !m.electing() || m.journal.Status().Unfit() != nil {
		return m.leader.Load()
	}

	held := &m.held
	held.mu.Lock()
	if held.count >= maxHeld {
		held.mu.Unlock()
		return nil
	}

	held.count++
	if held.elected == nil {
		held.elected = m.h.NewEvent()
		m.h.Go("watch-election", m.watchElection)
	}
	elected := held.elected
	held.mu.Unlock()

	limit := maxHold
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, deadline.Sub(m.h.Now())/2) // Leave time for an answer that names the cause.
	}

	ctx, cancel := m.h.WithTimeout(ctx, limit)
	defer cancel()
	_ = elected.Wait(ctx) // After a timeout, the caller returns NotLeader.

	held.mu.Lock()
	held.count--
	held.mu.Unlock()
	return m.leader.Load()
}

// electing reports whether this master can neither serve a request nor redirect it.
func (m *Master) electing() bool {
	if m.leader.Load() != nil || m.ctx.Err() != nil {
		return false
	}
	id := m.journal.Leader()
	return id == "" || id == m.cfg.ID
}

// watchElection releases the held requests when the election ends. It returns earlier if there are
// none left.
func (m *Master) watchElection() {
	held := &m.held
	for {
		_ = m.h.Sleep(m.ctx, electionPoll) // If the master stops, electing returns false.
		over := !m.electing()

		held.mu.Lock()
		elected := held.elected
		if over || held.count == 0 {
			held.elected = nil
			held.mu.Unlock()
			elected.Set()
			return
		}
		held.mu.Unlock()
	}
}
