package master

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// MaxLockLease is how long a silent client keeps its file locks. It is shorter than the session
// timeout, because an abandoned lock can block other clients.
const maxLockLease = 30 * time.Second

func (l *leadership) lockLease() time.Duration { return min(maxLockLease, l.m.cfg.SessionTimeout) }

// Limits on lockWaiters. A client that is not recorded falls back to polling.
const (
	maxFilesWaited    = 65536
	maxWaitingForFile = 256
)

// lockWaiters records the sessions to notify when a file's locks change.
type lockWaits struct {
	mu    sync.Mutex
	files map[dfs.InodeID][]dfs.SessionID
}

// add records a waiter, unless a limit has been reached.
func (w *lockWaits) add(id dfs.InodeID, session dfs.SessionID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.files == nil {
		w.files = map[dfs.InodeID][]dfs.SessionID{}
	}
	waiting := w.files[id]
	if len(waiting) < maxWaitingForFile && (waiting != nil || len(w.files) < maxFilesWaited) && !slices.Contains(waiting, session) {
		w.files[id] = append(waiting, session)
	}
}

// take removes and returns the waiters for a file.
func (w *lockWaits) take(id dfs.InodeID) []dfs.SessionID {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiting := w.files[id]
	delete(w.files, id)
	return waiting
}

// files returns the files that have waiters, in ascending order.
func (w *lockWaits) waited() []dfs.InodeID {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(maps.Keys(w.files))
}

// lockFile gives a session locks, or has another one that decides alone say what it needs. That one is told each time that somebody asks, so that
// a word which was lost costs one pause of who asks.
func (l *leadership) lockFile(op *proto.LockFile) evaluated {
	return func(ctx context.Context, r namespace.Request) (*namespace.Proposal, answering, error) {
		id := dfs.InodeID(op.Inode)
		out, err := l.e.LockFile(ctx, r, op)
		if err != nil {
			if op.Notify && (dfs.IsKind(err, dfs.Conflict) || dfs.IsKind(err, dfs.Incomplete)) {
				l.locks.add(id, r.Session)
			}
			if out.Delegate != 0 {
				l.promises.NotifyLocks(out.Delegate, id)
			}
			return nil, nil, err
		}
		return out.Proposal, func(t *namespace.Proposal) (*proto.Result, error) {
			for _, session := range l.locks.take(id) {
				if session != r.Session {
					l.promises.NotifyLocks(session, id)
				}
			}
			_, _, count := t.Result()
			return &proto.Result{Count: count, LeaseNs: int64(l.lockLease())}, nil
		}, nil
	}
}

// ExpireLocks releases the locks of clients that have been silent for a lock lease. It also
// notifies the waiters for files whose locks ended without an unlock request.
func (l *leadership) expireLocks() {
	for _, id := range l.e.Lockers() {
		silent := func() bool { return l.silence(id) > l.lockLease() }
		if !silent() {
			continue
		}
		lost := false
		if l.e.ExpireLocks(l.ctx, id, func() bool { lost = silent(); return lost }) != nil {
			return
		}
		if lost {
			l.m.log.Warn("released the locks of an unresponsive client", "session", uint64(id), "silent", l.silence(id))
		}
	}
	for _, id := range l.e.Unlocked(l.locks.waited()) {
		for _, session := range l.locks.take(id) {
			l.promises.NotifyLocks(session, id)
		}
	}
}

// silence returns the time since the session's last request in this epoch.
func (l *leadership) silence(id dfs.SessionID) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, known := l.lastSeen[id]
	if !known {
		at = l.since
	}
	return l.m.h.Now().Sub(at)
}

// listLocks returns the locks held on a file.
func (l *leadership) listLocks(r inodestore.Reader, req *namespace.Request, op *proto.ListLocks) (*proto.Result, error) {
	p, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}
	held, err := l.m.machine.Locks(r, req, p)
	if err != nil {
		return nil, err
	}
	res := &proto.Result{}
	for _, h := range held {
		m := &proto.HeldLock{Session: uint64(h.Session), Client: h.Client}
		if !h.Delegated {
			m.Lock = rpc.LockToProto(h.Lock)
		}
		res.Locks = append(res.Locks, m)
	}
	return res, nil
}
