package sessions

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// MaxLockLease is how long a silent client's file locks block other clients. It is shorter than the
// session timeout, because those clients wait meanwhile.
const MaxLockLease = 30 * time.Second

// ExpiredLockRetention is how long a client can reclaim the locks that no other client has taken.
const ExpiredLockRetention = 24 * time.Hour

// LockLease returns how long a silent client's file locks block other clients.
func (t *Tracker) LockLease() time.Duration { return min(MaxLockLease, t.timeout) }

// Limits on lockWaiters. A client that is not recorded falls back to polling.
const (
	maxFilesWaited    = 65536
	maxWaitingForFile = 256
)

// lockWaiters records the sessions to notify when a file's locks change.
type lockWaiters struct {
	mu    sync.Mutex
	files map[dfs.InodeID][]dfs.SessionID
}

// add records a waiter, unless a limit has been reached.
func (w *lockWaiters) add(id dfs.InodeID, session dfs.SessionID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.files == nil {
		w.files = map[dfs.InodeID][]dfs.SessionID{}
	}
	waiting := w.files[id]
	if len(waiting) < maxWaitingForFile && (waiting != nil || len(w.files) < maxFilesWaited) &&
		!slices.Contains(waiting, session) {
		w.files[id] = append(waiting, session)
	}
}

// take removes and returns the waiters for a file.
func (w *lockWaiters) take(id dfs.InodeID) []dfs.SessionID {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiting := w.files[id]
	delete(w.files, id)
	return waiting
}

// contended returns the files that have waiters, in ascending order.
func (w *lockWaiters) contended() []dfs.InodeID {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(maps.Keys(w.files))
}

// ExpireLocks makes the locks of clients that have been silent for a lock lease expire. It also
// notifies the waiters for files whose locks ended without an unlock request. Calls must not
// overlap.
func (t *Tracker) ExpireLocks() {
	active, expired := t.Evaluator.Lockers()
	t.discardExpiredLocks(expired)

	for _, id := range active {
		silent := func() bool { return t.silence(id) > t.LockLease() }
		if !silent() {
			continue
		}

		lost := false
		if t.Evaluator.ExpireLocks(t.Ctx, id, func() bool { lost = silent(); return lost }) != nil {
			return
		}
		if lost {
			t.Log.Warn("the locks of an unresponsive client have expired",
				"session", uint64(id), "silent", t.silence(id))
		}
	}

	for _, id := range t.Evaluator.Unlocked(t.waiters.contended()) {
		t.WakeWaiters(id, 0)
	}
}

// discardExpiredLocks deletes the locks of the sessions that have been among expired for
// ExpiredLockRetention, and sooner if other locks might not fit.
func (t *Tracker) discardExpiredLocks(expired []dfs.SessionID) {
	now := t.Host.Now()
	since := make(map[dfs.SessionID]time.Time, len(expired))
	for _, id := range expired {
		at, known := t.expiredSince[id]
		if !known {
			at = now
		}

		since[id] = at
		if now.Sub(at) > ExpiredLockRetention || t.Evaluator.LocksAreScarce() {
			_ = t.Evaluator.DiscardExpiredLocks(t.Ctx, id) // After an error, the next call tries again.
		}
	}
	t.expiredSince = since
}

// silence returns the time since the session's last request in this leadership epoch.
func (t *Tracker) silence(id dfs.SessionID) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	at, known := t.lastSeen[id]
	if !known {
		at = t.Began
	}
	return t.Host.Now().Sub(at)
}

// AddWaiter makes the next change to a file's locks notify a session.
func (t *Tracker) AddWaiter(id dfs.InodeID, session dfs.SessionID) { t.waiters.add(id, session) }

// Waiting returns the number of files whose locks a session is waiting for.
func (t *Tracker) Waiting() int { return len(t.waiters.contended()) }

// WakeWaiters notifies all sessions that wait for a file's locks, apart from the session passed as
// except.
func (t *Tracker) WakeWaiters(id dfs.InodeID, except dfs.SessionID) {
	for _, session := range t.waiters.take(id) {
		if session != except {
			t.leases.NotifyLocks(session, id)
		}
	}
}
