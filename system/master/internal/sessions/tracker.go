// Package sessions tracks when the leader last received a request from each client, and expires the
// sessions and file locks of unresponsive clients. The sessions and locks themselves are replicated
// by package namespace.
//
// Silence is measured within one epoch, so a failover never expires anything early.
package sessions

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/leadership"
)

// maxSeen limits the size of Tracker.lastSeen. Clients can send unknown session IDs, which stay in
// the map until the next expiry scan.
const maxSeen = 400_000

// Tracker tracks client liveness during one leadership epoch. It is safe for concurrent use.
type Tracker struct {
	*leadership.Epoch
	timeout time.Duration
	leases  *cachelease.Table // delivers lock notifications
	waiters lockWaiters

	expiredSince map[dfs.SessionID]time.Time // only ExpireLocks uses it
	scanned      time.Time                   // when the last Scan ended; only Scan uses it

	mu       sync.Mutex
	lastSeen map[dfs.SessionID]time.Time
}

// New returns a Tracker that expires sessions after timeout.
func New(epoch *leadership.Epoch, timeout time.Duration, leases *cachelease.Table) *Tracker {
	return &Tracker{
		Epoch: epoch, timeout: timeout, leases: leases, scanned: epoch.Began, lastSeen: map[dfs.SessionID]time.Time{},
	}
}

// Touch records a request from a session.
func (t *Tracker) Touch(id dfs.SessionID) {
	if id == 0 {
		return
	}
	now := t.Host.Now()
	t.mu.Lock()
	if _, known := t.lastSeen[id]; known || len(t.lastSeen) < maxSeen {
		t.lastSeen[id] = now
	}
	t.mu.Unlock()
}

// KeepAlive extends a session, or returns SessionExpired. It confirms leadership first, because a
// deposed leader would not know that its successor has closed the session.
func (t *Tracker) KeepAlive(ctx context.Context, id dfs.SessionID) error {
	if err := t.ReadIndex.Wait(ctx); err != nil {
		return err
	}
	if !t.State.HasSession(id) {
		return dfs.Errorf(dfs.SessionExpired, "keep session alive", "", "session %d has expired: open a new one", id)
	}
	t.Touch(id)
	return nil
}

// Scan is ExpireSessions for a caller that calls it many times per timeout. A long gap then means
// that the leader itself was paused and could receive nothing, so all sessions get a new timeout,
// as after a failover.
func (t *Tracker) Scan() {
	if now := t.Host.Now(); now.Sub(t.scanned) > t.timeout/4 {
		t.mu.Lock()
		for id := range t.lastSeen {
			t.lastSeen[id] = now
		}
		t.mu.Unlock()
	}

	t.ExpireSessions()
	t.scanned = t.Host.Now()
}

// ExpireSessions closes the sessions that have been silent for longer than the timeout.
func (t *Tracker) ExpireSessions() {
	now := t.Host.Now()
	ids := t.State.SessionIDs()
	var expired []dfs.SessionID

	t.mu.Lock()
	known := make(map[dfs.SessionID]time.Time, len(ids))
	for _, id := range ids {
		at, ok := t.lastSeen[id]
		if !ok {
			at = now
		}
		known[id] = at
		if now.Sub(at) > t.timeout {
			expired = append(expired, id)
		}
	}

	t.lastSeen = known
	t.mu.Unlock()

	for _, id := range expired {
		// Each closure takes a journal entry, during which the clients of the others may return.
		err := t.Evaluator.ExpireSession(t.Ctx, id, func() bool { return t.silence(id) > t.timeout })
		if err != nil {
			if t.Ctx.Err() != nil {
				return
			}
			t.Log.Warn("cannot close an expired session; will retry", "session", uint64(id), "error", err)
		} else if !t.State.HasSession(id) {
			t.Log.Info("session expired", "session", uint64(id))
		}
	}
}
