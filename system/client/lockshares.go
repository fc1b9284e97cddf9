package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// This file is what the lock manager tells the master, and hears from it.

// wish is a lock that somebody wants beside those that are held. locks.mu guards it.
type wish struct {
	held
	asked bool // the master was told of it
	gone  bool // nobody wants it any more
	given bool
}

// lost tells whether who wants it has lost other locks, and gets none any more.
func (w *wish) lost() bool { return w.by != nil && w.by.lost.Load() }

// request asks the master for a lock. errDecidedHere: it need not be asked.
func (m *locks) request(ctx context.Context, c *Client, f *lockedFile, r *LockRequest) error {
	if !r.Wait {
		var cancel context.CancelFunc
		ctx, cancel = m.c.bounded(ctx)
		defer cancel()
	}
	w := &wish{held: held{r.Lock, r.By}}
	answered, err := m.inTurn(ctx, f, func() error {
		m.mu.Lock()
		here := m.decidesLocked(f) || f.table.blocking(r.Lock) != nil
		alone := len(m.files) < maxFilesLocked/2 && !m.c.h.Now().Before(f.crowded)
		m.mu.Unlock()
		if here {
			return errDecidedHere
		}
		return m.tell(c, f, w, alone)
	})
	if answered {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if w.given {
		return nil
	}
	w.gone = true
	return err
}

// inTurn asks the master something about f, one question after the other. Who gives up before it is answered gets ctx's error, and the question goes on until it is known
// what became of it (INV-2).
func (m *locks) inTurn(ctx context.Context, f *lockedFile, ask func() error) (answered bool, err error) {
	if err := f.turn.Lock(ctx); err != nil {
		return true, err
	}
	m.mu.Lock()
	f.users++
	m.mu.Unlock()
	var failed error
	ended := m.c.h.NewEvent()
	m.c.h.Go("ask-for-locks", func() {
		failed = ask()
		f.turn.Unlock()
		m.put(f)
		ended.Set()
	})
	if err := ended.Wait(ctx); err != nil {
		return false, err
	}
	return true, failed
}

// tell has the master know what this client needs of f: what is held, and w, if that is not nil. With alone it asks to decide about the
// file. f.turn is held. It returns when the master has answered, or the client ends.
// An answer to what was lost meanwhile says nothing any more: then the master is told anew.
func (m *locks) tell(c *Client, f *lockedFile, w *wish, alone bool) error {
	m.c.statuses.needWatch()
	for {
		s, generation, err := m.inSession(c)
		if err != nil {
			return err
		}
		op, syncData, err := m.shareOf(f, w, alone)
		if err != nil {
			return err
		}
		if syncData != nil { // INV-4
			syncData()
		}
		asked := m.c.h.Now()
		result, err := m.ask(c, s, op)
		if dfs.IsKind(err, dfs.SessionExpired) {
			m.c.sessions[shared].expired(s)
			continue
		}
		if done, err := m.heed(f, w, generation, asked, result, err); done {
			return err
		}
	}
}

// inSession is the session that has the shares, once the master has none of those that were lost.
func (m *locks) inSession(c *Client) (s *session, generation int, err error) {
	for {
		if s, err = m.c.sessions[shared].get(m.c.life); err != nil {
			return nil, 0, err
		}
		m.mu.Lock()
		if m.session != s {
			if m.session != nil {
				m.loseLocked()
			}
			m.session, m.left = s, false
		}
		left, generation := m.left, m.generation
		m.mu.Unlock()
		if !left {
			return s, generation, nil
		}
		if err := m.clear(c, s); err != nil {
			return nil, 0, err
		}
	}
}

// clear gives back everything that the master has for a session.
func (m *locks) clear(c *Client, s *session) error {
	if err := m.clearing.Lock(m.c.life); err != nil {
		return err
	}
	defer m.clearing.Unlock()
	m.mu.Lock()
	left, generation := m.left && m.session == s, m.generation
	m.mu.Unlock()
	if !left {
		return nil
	}
	_, err := m.ask(c, s, &pb.LockFile{})
	if dfs.IsKind(err, dfs.SessionExpired) {
		m.c.sessions[shared].expired(s)
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil && generation == m.generation {
		m.left = false
	}
	return err
}

// shareOf is what the master is to be told. syncData is to be called before that, if it is set: others may get a lock then that was held here.
// It is always all that this client holds of the file, with the wish among it, and never a difference: a message that is lost or comes
// twice leaves nothing to make up for.
func (m *locks) shareOf(f *lockedFile, w *wish, alone bool) (op *pb.LockFile, syncData func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if f.nowhere { // the master has forgotten its locks with it
		return nil, nil, errDecidedHere
	}
	table := f.table
	op = &pb.LockFile{Path: string(f.path), Inode: uint64(f.id), Delegate: alone}
	less := f.excess
	if w != nil && w.lost() {
		if !w.asked {
			return nil, nil, errLostLock
		}
		w.gone = true // the master may have heard of it after it took the lost locks back
	}
	if w != nil {
		w.asked = !w.gone
	}
	if w != nil && !w.gone {
		less = less || table.weakenedBy(w.Lock)
		table, op.Notify = table.with(w.held), true
	}
	for _, h := range table {
		op.Locks = append(op.Locks, rpc.LockToProto(h.Lock))
	}
	f.excess = false
	if less {
		syncData = f.syncData
	}
	return op, syncData, nil
}

// ask sends what changes a share, as often as it takes to know what became of it. A request that came late, after the next one, would otherwise leave locks behind that
// nobody knows of.
func (m *locks) ask(c *Client, s *session, op *pb.LockFile) (*pb.Result, error) {
	room := m.c.sessions[shared].room
	if err := room.Acquire(m.c.life, 1); err != nil {
		return nil, err
	}
	defer room.Release(1)
	m.c.stats.locksAsked.Add(1)
	sequence := s.begin()
	defer s.end(sequence)
	for {
		numbered := &pb.Operation{Sequence: sequence, Kind: &pb.Operation_LockFile{LockFile: op}}
		result, _, err := m.c.execute(m.c.life, c.caller(s, shared), numbered, shared)
		if !dfs.IsKind(err, dfs.DeadlineExceeded) && !dfs.IsKind(err, dfs.Canceled) || m.c.life.Err() != nil {
			return result, err
		}
	}
}

// heed takes in an answer, which was asked for when the locks had been lost generation times. done is false when the master has to be told once more.
// The lease counts from when the question was asked, not from the answer: the master's began somewhere in between, and must end later.
// An answer to a question from before the locks were lost is of no use. The first good one starts the tasks that keep and watch the lease.
func (m *locks) heed(f *lockedFile, w *wish, generation int, asked time.Time, result *pb.Result, err error) (done bool, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f.answers++
	switch {
	case err != nil:
		f.excess = true // it may have been so before, and telling too much does no harm
		return true, err
	case m.generation != generation:
		return false, nil
	}
	m.heard, m.lease = asked, time.Duration(result.LeaseNs)
	if m.lapseLocked() { // it may be an answer that was given long ago, and came again
		return false, nil
	}
	f.alone = result.Count == 1
	if !m.keeping {
		m.keeping = true
		m.c.h.Go("keep-locks", m.keep)
	}
	if !m.watching {
		m.watching = true
		m.c.h.Go("watch-lock-lease", m.watchLease)
	}
	if w == nil {
		return true, nil
	}
	if w.lost() {
		return f.alone || !w.asked, errLostLock
	}
	if w.gone {
		return f.alone || !w.asked, context.Canceled // else it is taken back
	}
	w.given = true
	weaker := f.table.weakenedBy(w.Lock)
	if f.table = f.table.with(w.held); weaker {
		f.wakeLocked(m.c.h)
	}
	return true, nil
}

// told hears of the files whose locks others want, or have changed.
func (m *locks) told(ids []uint64) {
	for _, id := range ids {
		m.mu.Lock()
		f := m.files[dfs.InodeID(id)]
		if f != nil {
			f.wakeLocked(m.c.h)
		}
		m.mu.Unlock()
		if f != nil {
			m.giveBack(f, true)
		} else if f, err := m.take(dfs.InodeID(id)); err == nil { // else the master tells it again
			m.c.h.Go("give-back-unknown-locks", func() { m.disown(f) })
		}
	}
}

// disown has the master take back what it has for this client of a file that is not known here, as after an upgrade of the masters one by one. Mostly it is
// nothing, and somebody here has given up waiting. It puts f.
func (m *locks) disown(f *lockedFile) {
	defer m.put(f)
	if f.turn.Lock(m.c.life) != nil {
		return
	}
	defer f.turn.Unlock()
	m.mu.Lock()
	known := f.alone || len(f.table) > 0
	m.mu.Unlock()
	if !known { // else somebody has asked for a lock meanwhile, and told all
		_ = m.tell(m.view, f, nil, false)
	}
}

// giveBack ends deciding alone about f, and tells the master which locks are held. ended is set when that is done; nil: there was nothing to do.
// Whoever wants a lock here meanwhile waits for the turn, and asks the master then.
func (m *locks) giveBack(f *lockedFile, wanted bool) (ended host.Event) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !f.alone || f.giving {
		return nil
	}
	f.giving = true
	f.users++
	ended = m.c.h.NewEvent()
	m.c.h.Go("give-back-locks", func() {
		defer ended.Set()
		defer m.put(f)
		if f.turn.Lock(m.c.life) != nil {
			return
		}
		defer f.turn.Unlock()
		m.mu.Lock()
		alone := f.alone
		f.alone, f.giving, f.excess = false, false, f.excess || alone
		if wanted {
			f.crowded = m.c.h.Now().Add(crowdedFor)
		}
		m.mu.Unlock()
		if !alone { // it was lost
			return
		}
		_ = m.tell(m.view, f, nil, false) // it goes on until it is answered, or everything is lost
	})
	return ended
}

// keep tells the master that the client lives while it has shares, and gives back those that nobody needs. It ends when there are none.
func (m *locks) keep() {
	for {
		m.mu.Lock()
		m.lapseLocked()
		s, every := m.session, m.lease/keptInLease
		if every <= 0 || len(m.files) == 0 {
			m.keeping = false
			m.mu.Unlock()
			return
		}
		m.mu.Unlock()
		if m.c.h.Sleep(m.c.life, every) != nil {
			return
		}
		asked := m.c.h.Now()
		err := m.c.sessions[shared].keepOnce(s)
		m.mu.Lock()
		switch {
		case m.session != s:
		case err == nil:
			m.heard = asked
		case dfs.IsKind(err, dfs.SessionExpired):
			m.loseLocked()
		}
		m.mu.Unlock()
		m.giveBackIdle(idleLocks)
	}
}

// watchLease notices that the locks are lost as soon as they are, also when nobody asks and a sign of life waits for the masters. It ends when there are none.
func (m *locks) watchLease() {
	for {
		m.mu.Lock()
		m.lapseLocked()
		if m.lease <= 0 || len(m.files) == 0 {
			m.watching = false
			m.mu.Unlock()
			return
		}
		left := m.heard.Add(time.Duration(float64(m.lease) * leaseShare)).Sub(m.c.h.Now())
		m.mu.Unlock()
		if m.c.h.Sleep(m.c.life, max(left, time.Millisecond)) != nil {
			return
		}
	}
}

// giveBackIdle gives back the files that have had no lock for that long, and tells when each of them is.
func (m *locks) giveBackIdle(idle time.Duration) (ended []host.Event) {
	var files []*lockedFile
	m.mu.Lock()
	for _, id := range slices.Sorted(maps.Keys(m.files)) {
		if f := m.files[id]; f.alone && len(f.table) == 0 && f.users == 0 && m.c.h.Now().Sub(f.used) >= idle {
			files = append(files, f)
		}
	}
	m.mu.Unlock()
	for _, f := range files {
		if e := m.giveBack(f, false); e != nil {
			ended = append(ended, e)
		}
	}
	return ended
}

// GiveBackLocks lets other clients lock the files of which no program here has locks, without a question to this one. It is for who ends: others would have to
// wait until the masters have noticed that.
func (c *Client) GiveBackLocks(ctx context.Context) {
	for _, e := range c.core.locks.giveBackIdle(0) {
		if e.Wait(ctx) != nil {
			return
		}
	}
}

// LockHolder is a lock that excludes that of r, held by a program of this client or of another; nil: there is none.
//
// It is F_GETLK of fcntl(2): it takes no lock, and the answer may be old when it comes. Locks of this client are found without the master.
// A client that decides about the file alone is first asked to tell what it holds; when it does not in time, the answer is an exclusive
// lock of the whole file. With a master that knows no locks, only those of this client are found.
func (c *Client) LockHolder(ctx context.Context, r LockRequest) (*dfs.HeldLock, error) {
	const op = "look for locks of"
	m := c.core.locks
	f, err := m.take(r.File)
	if err != nil {
		return nil, err
	}
	defer m.put(f)
	ctx, cancel := c.core.bounded(ctx)
	defer cancel()
	for began, pause := c.core.h.Now(), lockFloor; ; {
		m.mu.Lock()
		m.lapseLocked()
		f.path, f.nowhere = r.Path, r.Path == ""
		blocker, here, changed := f.table.blocking(r.Lock), m.decidesLocked(f), f.changed
		m.mu.Unlock()
		if blocker != nil {
			return &dfs.HeldLock{Lock: blocker.Lock}, nil
		}
		if here {
			return nil, nil
		}
		all, err := c.Locks(ctx, r.Path)
		if err != nil {
			return nil, dfs.Wrap(err, op, string(r.Path))
		}
		alone := false
		for _, h := range all {
			own := m.has(h.Session)
			if alone = alone || h.Delegated && !own; !h.Delegated && !own && h.ExcludesRemote(r.Lock) {
				return &h, nil
			}
		}
		if !alone {
			return nil, nil
		}
		if c.core.h.Now().Sub(began) > giveBackWait { // whatever it has
			return &dfs.HeldLock{Lock: dfs.Lock{Flock: r.Flock, Exclusive: true, End: dfs.LockEnd}}, nil
		}
		// To ask to decide about the file has the one who does say what it needs.
		_, err = m.inTurn(ctx, f, func() error { return m.tell(c, f, nil, true) })
		if err != nil && !dfs.IsKind(err, dfs.Incomplete) && !errors.Is(err, errDecidedHere) {
			return nil, dfs.Wrap(err, op, string(r.Path))
		}
		if err := m.await(ctx, f, &r, changed, false, &pause); err != nil {
			return nil, dfs.Wrap(err, op, string(r.Path))
		}
	}
}

// has tells whether a session is that of this client's locks.
func (m *locks) has(id dfs.SessionID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.session != nil && m.session.id == uint64(id)
}

// Locks lists who has locks of the file at path, and which, as the master knows it: a client that decides about the file alone is one entry, whatever it holds.
func (c *Client) Locks(ctx context.Context, path dfs.Path) ([]dfs.HeldLock, error) {
	result, err := c.read(ctx, &pb.Operation{Kind: &pb.Operation_ListLocks{ListLocks: &pb.ListLocks{Path: string(path)}}}, shared)
	if err != nil {
		return nil, dfs.Wrap(err, "list locks of", string(path))
	}
	all := make([]dfs.HeldLock, len(result.Locks))
	for i, h := range result.Locks {
		all[i] = dfs.HeldLock{Lock: rpc.LockFromProto(h.Lock), Session: dfs.SessionID(h.Session), Client: h.Client, Delegated: h.Lock == nil}
	}
	return all, nil
}

// LockedByOthers tells whether another client has a lock of the file at path, or decides about them alone.
func (c *Client) LockedByOthers(ctx context.Context, path dfs.Path) (bool, error) {
	all, err := c.Locks(ctx, path)
	return slices.ContainsFunc(all, func(h dfs.HeldLock) bool { return !c.core.locks.has(h.Session) }), err
}

// LockFile takes a lock of the whole file at path for an application, and waits until no other program has one that excludes it: of this client, of another, or of
// a mount (flock). It holds until it is given back; LocksLost tells of by whether it still does.
func (c *Client) LockFile(ctx context.Context, path dfs.Path, exclusive bool) (by *Locker, unlock func(), err error) {
	s, err := c.Stat(ctx, path)
	if err != nil {
		return nil, nil, err
	}
	by = &Locker{}
	l := dfs.Lock{Flock: true, Exclusive: exclusive, Owner: c.core.h.Rand().Uint64(), End: dfs.LockEnd}
	if _, err := c.Lock(ctx, LockRequest{Lock: l, File: s.ID, Path: path, By: by, Wait: true}); err != nil {
		return nil, nil, err
	}
	return by, func() { c.Unlock(context.WithoutCancel(ctx), s.ID, l) }, nil
}
