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

// maxLockLease is after how long a silence a client has lost its locks. Its session lives longer: what it was writing does nobody harm, and a lock may
// stop everybody. Clients that have locks say a word more often, and count a little less than this.
const maxLockLease = 30 * time.Second

func (l *leadership) lockLease() time.Duration { return min(maxLockLease, l.m.cfg.SessionTimeout) }

// Bounds of lockWaits. Who is not noted asks again by itself, only later.
const (
	maxFilesWaited    = 65536
	maxWaitingForFile = 256
)

// lockWaits are the sessions that were refused a lock and wait for it. They are told when others' locks of the file change.
type lockWaits struct {
	mu    sync.Mutex
	files map[dfs.InodeID][]dfs.SessionID
}

// add notes that a session is to be told when a file's locks change. Beyond the bounds nobody is noted: who waits asks again by himself, only later.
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

// take gives those who are to be told, and forgets them: they ask again, and are noted anew if they still have to wait.
func (w *lockWaits) take(id dfs.InodeID) []dfs.SessionID {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiting := w.files[id]
	delete(w.files, id)
	return waiting
}

// waited are the files for whose locks somebody waits.
func (w *lockWaits) waited() []dfs.InodeID {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(maps.Keys(w.files))
}

// lockFile gives a session locks, or has another one that decides alone say what it needs. That one is told each time that somebody asks, so that
// a word which was lost costs one pause of who asks.
func (l *leadership) lockFile(op *proto.LockFile) evaluated {
	return func(ctx context.Context, r namespace.Request) (*namespace.Ticket, answering, error) {
		id := dfs.InodeID(op.Inode)
		out, err := l.e.Lock(ctx, r, op)
		if err != nil {
			if op.Notify && (dfs.IsKind(err, dfs.Conflict) || dfs.IsKind(err, dfs.Incomplete)) {
				l.locks.add(id, r.Session)
			}
			if out.Alone != 0 {
				l.promises.Tell(out.Alone, id)
			}
			return nil, nil, err
		}
		return out.Ticket, func(t *namespace.Ticket) (*proto.Result, error) {
			for _, session := range l.locks.take(id) {
				if session != r.Session {
					l.promises.Tell(session, id)
				}
			}
			_, _, count := t.Answer()
			return &proto.Result{Count: count, LeaseNs: int64(l.lockLease())}, nil
		}, nil
	}
}

// expireLocks ends the locks of clients that were silent for a lease. As with sessions, silence is counted by this leader alone.
//
// Who waits for a file whose locks have ended without a word of their holder, by this or with the file or the session, is told here.
func (l *leadership) expireLocks() {
	for _, id := range l.e.Lockers() {
		silent := func() bool { return l.silence(id) > l.lockLease() }
		if !silent() {
			continue
		}
		lost := false
		if l.e.Unlock(l.ctx, id, func() bool { lost = silent(); return lost }) != nil {
			return
		}
		if lost {
			l.m.log.Warn("a silent client has lost its locks", "session", uint64(id), "silent", l.silence(id))
		}
	}
	for _, id := range l.e.Unlocked(l.locks.waited()) {
		for _, session := range l.locks.take(id) {
			l.promises.Tell(session, id)
		}
	}
}

// silence is for how long this leader has heard nothing of a session.
func (l *leadership) silence(id dfs.SessionID) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, known := l.lastSeen[id]
	if !known {
		at = l.since
	}
	return l.m.h.Now().Sub(at)
}

// listLocks answers who holds locks of a file.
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
