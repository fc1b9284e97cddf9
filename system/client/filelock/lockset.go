package filelock

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// pendingLock is a lock that is being requested from the master. manager.mu guards it.
type pendingLock struct {
	heldLock
	sent      bool // the request was sent to the master
	abandoned bool // the caller has given up
	granted   bool
}

// lost reports whether the requesting Handle has lost its locks.
func (w *pendingLock) lost() bool { return w.by != nil && w.by.lost.Load() }

// request obtains the lock r from the master. It returns errDecidedLocally, without an RPC, if the
// client can now grant or refuse the lock itself.
func (m *manager) request(ctx context.Context, c *Client, f *lockedFile, r *Request) error {
	if !r.Wait {
		var cancel context.CancelFunc
		ctx, cancel = m.c.WithDefaultTimeout(ctx)
		defer cancel()
	}

	w := &pendingLock{heldLock: heldLock{r.Lock, r.By}}
	answered, err := m.serialized(ctx, f, func() error {
		m.mu.Lock()
		local := f.needsReclaim() || m.decidesLocked(f) || f.table.blocking(r.Lock) != nil
		delegated := len(m.files) < maxFilesLocked/2 && !m.c.Host.Now().Before(f.contendedUntil)
		m.mu.Unlock()
		if local {
			return errDecidedLocally
		}
		return m.sendLockSet(c, f, w, delegated)
	})
	if answered {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	if w.granted {
		return nil
	}

	w.abandoned = true
	return err
}

// serialized calls run in a new goroutine while holding f.updateMu. If ctx ends first, it returns
// false and run continues to completion.
func (m *manager) serialized(ctx context.Context, f *lockedFile, run func() error) (answered bool, err error) {
	if err := f.updateMu.Lock(ctx); err != nil {
		return true, err
	}

	m.mu.Lock()
	f.users++
	m.mu.Unlock()

	var failed error
	ended := m.c.Host.NewEvent()
	m.c.Host.Go("update-locks", func() {
		failed = run()
		f.updateMu.Unlock()
		m.release(f)
		ended.Set()
	})

	if err := ended.Wait(ctx); err != nil {
		return false, err
	}
	return true, failed
}

// sendLockSet sends the master all locks held on f, plus the requested lock w if it is not nil. If
// delegated is set, it also asks for the right to grant locks on f locally. If the client loses its
// locks while the request is in flight, sendLockSet sends it again. f.updateMu must be held.
func (m *manager) sendLockSet(c *Client, f *lockedFile, w *pendingLock, delegated bool) error {
	m.cache.EnsureStream()
	for {
		s, err := m.currentSession()
		if err != nil {
			return err
		}

		u, syncData, err := m.lockSetOf(f, w, delegated)
		if err != nil {
			return err
		}
		if syncData != nil { // Flush before other clients can get the lock.
			syncData()
		}

		u.session = s
		u.sentAt = m.c.Host.Now()
		result, err := m.send(c, s, u.op)
		if dfs.IsKind(err, dfs.SessionExpired) {
			m.c.Sessions[session.Batched].Forget(s)
			continue
		}

		if done, err := m.applyResponse(f, w, u, result, err); done {
			return err
		}
	}
}

// currentSession returns the session in which this client holds its locks. The locks of an earlier
// session have expired.
func (m *manager) currentSession() (*session.Session, error) {
	s, err := m.c.Sessions[session.Batched].Get(m.c.Context)
	if err != nil {
		return nil, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	if m.session != s {
		m.session = s
		m.endLeaseLocked()
	}
	return s, nil
}

// An update is a request that replaces a file's lock set at the master.
type update struct {
	op      *pb.LockFile
	losses  int // the file's losses when op was built
	session *session.Session
	sentAt  time.Time
}

// lockSetOf builds the request that updates the master's record of the locks on f. The request
// lists all locks, so it is idempotent. If syncData is not nil, the request releases or downgrades
// a lock, and the caller must call syncData before sending it.
func (m *manager) lockSetOf(f *lockedFile, w *pendingLock, delegated bool) (_ *update, syncData func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if f.unlinked { // The master dropped the file's locks when the file was removed.
		return nil, nil, errDecidedLocally
	}

	table := f.table
	op := &pb.LockFile{Path: string(f.path), Inode: uint64(f.id), Delegate: delegated, Held: f.recorded}
	weakened := f.excess

	if w != nil && w.lost() {
		if !w.sent {
			return nil, nil, errLostLock
		}
		// The client lost its locks while the request for w was in flight. The master may have
		// granted w, so send it a lock set without w.
		w.abandoned = true
	}

	if w != nil {
		w.sent = !w.abandoned
	}

	if w != nil && !w.abandoned {
		weakened = weakened || table.weakenedBy(w.Lock)
		table = table.with(w.heldLock)
		op.Notify = true
	}

	for _, h := range table {
		op.Locks = append(op.Locks, rpc.LockToProto(h.Lock))
	}

	f.excess = false
	if weakened {
		syncData = f.syncData
	}
	return &update{op: op, losses: f.losses}, syncData, nil
}

// send executes op, retrying through timeouts until its outcome is known. Otherwise a delayed
// request could overtake the next one and leave unknown locks behind.
func (m *manager) send(c *Client, s *session.Session, op *pb.LockFile) (*pb.Result, error) {
	slots := m.c.Sessions[session.Batched].Slots
	if err := slots.Acquire(m.c.Context, 1); err != nil {
		return nil, err
	}
	defer slots.Release(1)

	op.Key = m.key
	m.c.Counters.LockRequests.Add(1)
	sequence := s.Begin()
	defer s.End(sequence)

	for {
		numbered := &pb.Operation{Sequence: sequence, Kind: &pb.Operation_LockFile{LockFile: op}}
		result, _, err := m.c.Execute(m.c.Context, c.view.Caller(s, session.Batched), numbered, session.Batched)
		if (!dfs.IsKind(err, dfs.DeadlineExceeded) && !dfs.IsKind(err, dfs.Canceled)) || m.c.Context.Err() != nil {
			return result, err
		}
	}
}

// applyResponse applies the master's response to u. done is false if the update must be sent again.
func (m *manager) applyResponse(
	f *lockedFile, w *pendingLock, u *update, result *pb.Result, err error,
) (done bool, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.expireLocked()
	f.responses++

	switch {
	case err != nil:
		// After an error, the master may record locks that the client does not hold, so another
		// update is needed. That update is harmless if the master has no such locks.
		f.excess = true
		return true, err
	case f.losses != u.losses:
		return false, nil
	case result.LocksGone && f.expired:
		m.loseLocked(f)
		return false, nil
	case result.LocksGone: // The lease has held, so the file was removed. The next response says so.
		f.recorded = false
		return false, nil
	}

	isEmpty := len(u.op.Locks) == 0 && !result.LockDelegated
	if isEmpty { // Nothing is left to reclaim, however old the response is.
		f.recorded = false
		f.delegated = false
		m.settleLocked(f)
	}
	if !m.extendLocked(u.session, u.sentAt, time.Duration(result.LeaseNs)) {
		return false, nil
	}

	f.recorded = !isEmpty
	f.delegated = result.LockDelegated
	m.settleLocked(f)
	if w == nil {
		return true, nil
	}
	if w.lost() {
		return f.delegated || !w.sent, errLostLock
	}

	if w.abandoned {
		// If the master may have granted the abandoned lock, return false. The caller then sends
		// another update, which releases the lock.
		return f.delegated || !w.sent, context.Canceled
	}

	w.granted = true
	weaker := f.table.weakenedBy(w.Lock)
	f.table = f.table.with(w.heldLock)
	if weaker {
		f.wakeLocked(m.c.Host)
	}
	return true, nil
}

// onCallback handles a callback from the master, which lists files on which other clients have
// requested or changed locks. It wakes local waiters and returns the delegations of those files.
func (m *manager) onCallback(ids []uint64) {
	for _, id := range ids {
		m.mu.Lock()
		f := m.files[dfs.InodeID(id)]
		if f != nil {
			f.wakeLocked(m.c.Host)
		}
		m.mu.Unlock()

		if f != nil {
			m.returnDelegation(f, true)
		} else if f, err := m.acquire(dfs.InodeID(id)); err == nil {
			// The client has no state for this file, so clear the master's. If acquire fails, the
			// master repeats the callback later.
			m.c.Host.Go("return-unknown-locks", func() { m.disown(f) })
		}
	}
}

// disown tells the master that this client holds no locks on f, after a callback for a file that
// the client had no record of. It releases the caller's reference to f.
func (m *manager) disown(f *lockedFile) {
	defer m.release(f)
	if f.updateMu.Lock(m.c.Context) != nil {
		return
	}
	defer f.updateMu.Unlock()

	m.mu.Lock()
	known := f.delegated || len(f.table) > 0
	m.mu.Unlock()

	if !known { // If f has locks by now, a concurrent request has already updated the master.
		_ = m.sendLockSet(m.view, f, nil, false)
	}
}

// returnDelegation gives the right to grant locks on f back to the master, and sends it the locks
// that are held. wanted means that another client has asked for the file. The result is an event
// that is set on completion, or nil if there is nothing to do.
func (m *manager) returnDelegation(f *lockedFile, wanted bool) (ended host.Event) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if !f.delegated || f.returning {
		return nil
	}

	f.returning = true
	f.users++

	ended = m.c.Host.NewEvent()
	m.c.Host.Go("return-locks", func() {
		defer ended.Set()
		defer m.release(f)

		if f.updateMu.Lock(m.c.Context) != nil {
			return
		}
		defer f.updateMu.Unlock()

		m.mu.Lock()
		delegated := f.delegated
		f.delegated, f.returning, f.excess = false, false, f.excess || delegated
		if wanted {
			f.contendedUntil = m.c.Host.Now().Add(contendedFor)
		}
		m.mu.Unlock()

		if !delegated { // The delegation was lost while waiting for updateMu.
			return
		}
		_ = m.sendLockSet(m.view, f, nil, false) // This retries until it succeeds or the locks are lost.
	})
	return ended
}

// returnIdle gives back to the master all delegations that have been unused for at least idle. The
// result has one event per delegation, which is set on completion.
func (m *manager) returnIdle(idle time.Duration) (ended []host.Event) {
	var files []*lockedFile
	m.mu.Lock()
	for _, id := range slices.Sorted(maps.Keys(m.files)) {
		if f := m.files[id]; f.delegated && len(f.table) == 0 && f.users == 0 && m.c.Host.Now().Sub(f.used) >= idle {
			files = append(files, f)
		}
	}
	m.mu.Unlock()

	for _, f := range files {
		if e := m.returnDelegation(f, false); e != nil {
			ended = append(ended, e)
		}
	}
	return ended
}

// ReturnDelegations gives back to the master the delegations of all files that are not locked. Call
// it before closing the client, so that other clients need not wait for this client's lease to
// expire.
func (c *Client) ReturnDelegations(ctx context.Context) {
	for _, e := range c.m.returnIdle(0) {
		if e.Wait(ctx) != nil {
			return
		}
	}
}

// Holder returns a lock that conflicts with r, or nil, like F_GETLK. If the master has delegated
// the file's locks to another client, and that client does not report them in time, Holder reports
// an exclusive lock on the whole file.
func (c *Client) Holder(ctx context.Context, r Request) (*dfs.HeldLock, error) {
	const op = "get locks of"
	m := c.m
	f, err := m.acquire(r.File)
	if err != nil {
		return nil, err
	}
	defer m.release(f)

	ctx, cancel := c.m.c.WithDefaultTimeout(ctx)
	defer cancel()

	for began, polls := c.m.c.Host.Now(), 0; ; {
		if err := c.AwaitReclaim(ctx, r.File); err != nil {
			return nil, err
		}

		m.mu.Lock()
		m.expireLocked()
		f.path, f.unlinked = r.Path, r.Path == ""
		blocker := f.table.blocking(r.Lock)
		local := m.decidesLocked(f)
		changed := f.changed
		m.mu.Unlock()

		if blocker != nil {
			return &dfs.HeldLock{Lock: blocker.Lock}, nil
		}
		if local {
			return nil, nil
		}

		all, err := c.Locks(ctx, r.Path)
		if err != nil {
			return nil, dfs.Wrap(err, op, string(r.Path))
		}

		delegated := false
		for _, h := range all {
			own := m.ownsSession(h.Session)
			delegated = delegated || (h.Delegated && !own)
			if !h.Delegated && !own && h.ExcludesRemote(r.Lock) {
				return &h, nil
			}
		}

		if !delegated {
			return nil, nil
		}
		if c.m.c.Host.Now().Sub(began) > delegationReturnTimeout {
			return &dfs.HeldLock{Lock: dfs.Lock{Flock: r.Flock, Exclusive: true, End: dfs.LockEnd}}, nil
		}

		// Request the delegation, so that the master revokes it from the other client, which then
		// reports its locks.
		_, err = m.serialized(ctx, f, func() error { return m.sendLockSet(c, f, nil, true) })
		if err != nil && !dfs.IsKind(err, dfs.Incomplete) && !errors.Is(err, errDecidedLocally) {
			return nil, dfs.Wrap(err, op, string(r.Path))
		}

		if err := m.await(ctx, f, &r, changed, false, &polls); err != nil {
			return nil, dfs.Wrap(err, op, string(r.Path))
		}
	}
}

// ownsSession reports whether id is the session of this client's locks.
func (m *manager) ownsSession(id dfs.SessionID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.session != nil && m.session.ID == uint64(id)
}

// Locks returns the locks that the master has recorded for the named file. If the master has
// delegated the file's locking to a client, that client appears as a single entry with Delegated
// set.
func (c *Client) Locks(ctx context.Context, path dfs.Path) ([]dfs.HeldLock, error) {
	result, err := c.view.Read(ctx,
		&pb.Operation{Kind: &pb.Operation_ListLocks{ListLocks: &pb.ListLocks{Path: string(path)}}}, session.Batched)
	if err != nil {
		return nil, dfs.Wrap(err, "list locks of", string(path))
	}

	all := make([]dfs.HeldLock, len(result.Locks))
	for i, h := range result.Locks {
		all[i] = dfs.HeldLock{
			Lock: rpc.LockFromProto(h.Lock), Session: dfs.SessionID(h.Session), Client: h.Client,
			Delegated: h.Lock == nil,
		}
	}
	return all, nil
}

// LockedByOthers reports whether another client has a lock or delegation on the named file.
func (c *Client) LockedByOthers(ctx context.Context, path dfs.Path) (bool, error) {
	all, err := c.Locks(ctx, path)
	return slices.ContainsFunc(all, func(h dfs.HeldLock) bool { return !c.m.ownsSession(h.Session) }), err
}

// LockFile blocks until it has a flock lock on the named file. The lock lasts until unlock is
// called, but excludes other clients only while State(by) is Held.
func (c *Client) LockFile(ctx context.Context, path dfs.Path, exclusive bool) (by *Handle, unlock func(), err error) {
	s, err := c.view.Stat(ctx, path, nil)
	if err != nil {
		return nil, nil, err
	}
	by = &Handle{}
	l := dfs.Lock{Flock: true, Exclusive: exclusive, Owner: c.m.c.Host.Rand().Uint64(), End: dfs.LockEnd}
	if _, err := c.Lock(ctx, Request{Lock: l, File: s.ID, Path: path, By: by, Wait: true}); err != nil {
		return nil, nil, err
	}
	return by, func() { c.Unlock(context.WithoutCancel(ctx), s.ID, l) }, nil
}
