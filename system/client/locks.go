package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Bounds and pace of locks.
const (
	maxFilesLocked = 8192 // with locks, or about which this client decides alone
	maxLocksInFile = 1024 // the master's bound of one file
	lockFloor      = 5 * time.Millisecond
	lockCeiling    = 500 * time.Millisecond // between two questions for a lock that was refused; a word of the master cuts the pause short
	giveBackWait   = 10 * time.Second       // for another client to say which locks it needs, by who does not want to wait for a lock
	crowdedFor     = 5 * time.Second        // after others wanted a file this client does not ask to decide about it alone
	idleLocks      = time.Minute            // after which a file without locks is given back
	keptInLease    = 6                      // signs of life
)

// Locker is one opening of a file that takes locks. The zero value is ready.
type Locker struct{ lost atomic.Bool }

// LockRequest is a lock that an opening of a file asks for.
type LockRequest struct {
	dfs.Lock
	File dfs.InodeID
	Path dfs.Path // where it is now; "": nowhere, so that no other client can lock it
	By   *Locker
	Wait bool // until nobody excludes it
	// Sync, if set, brings what was written under locks to where other clients see it. It is called before they can get one of this file.
	Sync func()
	// Refresh, if set, has programs see what others have written to the file. Nobody here gets a lock of it before it has returned since the master was last asked.
	Refresh func()
	// Lost, if set, is called when locks of the file that were held are lost, by a task of its own.
	Lost func()
}

// ErrDeadlock is in the error of who would wait for a program that waits for him.
var ErrDeadlock = errors.New("deadlock")

// errLostLock is the answer to an opening whose locks another client may have by now.
var errLostLock = dfs.Errorf(dfs.SessionExpired, "lock", "", "this client was out of touch with the masters for too long, and has lost its locks: open the file again")

// locks are those that programs of this client hold, on files of the whole cluster.
//
// The master lets one client decide alone about a file that no other one wants to lock: there a lock costs nothing but memory. When another one asks, this
// client is told to give that back, and says which locks are held at that moment. From then on the master decides about each.
//
// INV-1: what is held here of a file is in the master's share for this session, or that lets this client decide alone.
// INV-2: one change of a file's share is under way at a time (turn), and is known to have happened or not before the next one. A request that somebody
// gives up goes on until it is answered, and is taken back then.
// INV-3: locks are lost here before the master gives them to others: they end with a lease that is counted from an earlier moment.
// INV-4: what was written under a lock is sent after the lock has left the share that the master will be told, and before the master is told.
//
// mu is never held over a question or a wait.
type locks struct {
	c    *core
	view *Client // for what no program asks for

	mu         sync.Mutex
	files      map[dfs.InodeID]*lockedFile
	session    *session // in which the master has the shares
	heard      time.Time
	lease      time.Duration
	generation int         // counts the times when everything was lost
	left       bool        // the master may still have shares that were lost here
	clearing   *host.Mutex // held while they are given back
	keeping    bool
	watching   bool // for the end of the lease
	waiting    map[uint64][]*lockWait
}

// lockedFile is a file with locks. It is known while it has some, while this client decides about it, and while somebody wants one.
type lockedFile struct {
	id       dfs.InodeID
	path     dfs.Path
	turn     *host.Mutex // over what is asked of the master
	users    int         // calls that have it in hand
	table    lockTable
	alone    bool // the master lets this client decide
	nowhere  bool // it has no path any more
	excess   bool // the master has locks that are not held any more
	giving   bool
	used     time.Time
	crowded  time.Time  // until then others are thought to want it
	changed  host.Event // set, and made anew, when a lock that was refused may be free
	syncData func()
	lost     func()
	// answers of the master, after each of which others may have written the file; and how many there were when the last refresh began that has ended
	answers, seen uint64
	refreshing    *host.Mutex
}

func newLocks(view *Client) *locks {
	c := view.core
	return &locks{c: c, view: view, files: map[dfs.InodeID]*lockedFile{}, clearing: host.NewMutex(c.h), waiting: map[uint64][]*lockWait{}}
}

// take is the file with that id, which put gives back. ResourceExhausted is retried by callers, so that the bound is NoSpace.
func (m *locks) take(id dfs.InodeID) (*lockedFile, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.files[id]
	if f == nil {
		if len(m.files) >= maxFilesLocked {
			return nil, dfs.Errorf(dfs.NoSpace, "lock", "", "%d files are locked by this client: unlock some", len(m.files))
		}
		f = &lockedFile{id: id, turn: host.NewMutex(m.c.h), refreshing: host.NewMutex(m.c.h), changed: m.c.h.NewEvent()}
		m.files[id] = f
	}
	f.users++
	return f, nil
}

func (m *locks) put(f *lockedFile) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f.users--
	m.forgetLocked(f)
}

// forgetLocked drops a file of which nothing is left to know.
func (m *locks) forgetLocked(f *lockedFile) {
	if f.users == 0 && len(f.table) == 0 && !f.alone {
		delete(m.files, f.id)
	}
}

// decidesLocked tells whether a lock of f is this client's to give.
func (m *locks) decidesLocked(f *lockedFile) bool {
	return f.alone || f.nowhere
}

// wakeLocked has those look again who wait for a lock of f.
func (f *lockedFile) wakeLocked(h host.Host) {
	f.changed.Set()
	f.changed = h.NewEvent()
}

// loseLocked forgets all that rests on the master: another client may have it.
func (m *locks) loseLocked() {
	m.generation++
	m.left, m.lease = true, 0
	lost := false
	for _, id := range slices.Sorted(maps.Keys(m.files)) {
		f := m.files[id]
		if f.nowhere {
			continue
		}
		for _, h := range f.table {
			if lost = true; h.by != nil {
				h.by.lost.Store(true)
			}
		}
		if len(f.table) > 0 && f.lost != nil {
			m.c.h.Go("tell-of-lost-locks", f.lost)
		}
		f.table, f.alone, f.excess = nil, false, false
		f.wakeLocked(m.c.h)
		m.forgetLocked(f)
	}
	if lost {
		m.c.stats.locksLost.Add(1)
	}
}

// lapseLocked loses the locks when the lease has ended (INV-3), and tells whether it has. The master, for which the session may well live, is told soon.
func (m *locks) lapseLocked() bool {
	if m.lease <= 0 || (span{m.heard, time.Duration(float64(m.lease) * leaseShare)}).holds(m.c.h.Now()) {
		return false
	}
	m.loseLocked()
	m.c.h.Go("give-back-lost-locks", func() { _, _, _ = m.inSession(m.view) })
	return true
}

// LocksLost tells whether an opening has lost a lock that it held. Nothing should be read or written by it any more.
func (c *Client) LocksLost(by *Locker) bool {
	m := c.core.locks
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lapseLocked()
	return by.lost.Load()
}

// LockLosses counts how often this client has lost its locks, and what it was allowed to decide alone: others may have had any lock since.
func (c *Client) LockLosses() int {
	m := c.core.locks
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lapseLocked()
	return m.generation
}

// Lock gives an opening of a file a lock, which no program of any client has then that excludes it. Conflict: somebody has. asked tells that the master
// decided: others may have changed the file since it was last locked here. NoSpace: there are too many locks; SessionExpired: the opening has lost its
// locks; Stale and NotFound: the file is not at its path. ErrDeadlock is found among programs of this client alone.
//
// A lock of a whole file that its owner changes from shared to exclusive, or back, is given up first, as flock(2) does: two who want that at once
// would otherwise wait for each other.
func (c *Client) Lock(ctx context.Context, r LockRequest) (asked bool, err error) {
	const op = "lock"
	m := c.core.locks
	f, err := m.take(r.File)
	if err != nil {
		return false, err
	}
	defer m.put(f)
	began, pause, tried := c.core.h.Now(), lockFloor, false
	for {
		changed, blocked, err := m.give(f, &r)
		if err == nil && changed == nil {
			m.refresh(f, &r)
		}
		if err != nil || changed == nil {
			return asked, dfs.Wrap(err, op, string(r.Path))
		}
		if err = errBlocked; !blocked {
			asked = true
			if err = m.request(ctx, c, f, &r); errors.Is(err, errDecidedHere) {
				continue
			}
		}
		if err == nil {
			m.refresh(f, &r)
		}
		giving := dfs.IsKind(err, dfs.Incomplete)
		switch {
		case err == nil || !giving && !dfs.IsKind(err, dfs.Conflict):
			return asked, dfs.Wrap(err, op, string(r.Path))
		case r.Wait || giving && c.core.h.Now().Sub(began) < giveBackWait:
		case r.Flock && !tried:
			tried = true // close(2) returns before the kernel tells of it: who holds the lock may have gone
		case giving:
			return asked, dfs.Errorf(dfs.Conflict, op, string(r.Path), "the client that has locks of it does not say which")
		default:
			return asked, dfs.Wrap(err, op, string(r.Path))
		}
		if r.Wait && r.Flock {
			c.unlock(ctx, r.File, func(t lockTable) lockTable { return t.without(r.Lock) })
		}
		if err := m.await(ctx, f, &r, changed, blocked, &pause); err != nil {
			return asked, dfs.Wrap(err, op, string(r.Path))
		}
	}
}

// refresh has who got a lock see what others wrote, unless that was done since the master last answered. Who gets one from memory meanwhile waits for it.
func (m *locks) refresh(f *lockedFile, r *LockRequest) {
	stale := func() (answers uint64, _ bool) {
		m.mu.Lock()
		defer m.mu.Unlock()
		return f.answers, f.answers != f.seen
	}
	if _, yes := stale(); !yes || r.Refresh == nil || f.refreshing.Lock(m.c.life) != nil {
		return
	}
	defer f.refreshing.Unlock()
	answers, yes := stale()
	if !yes {
		return
	}
	r.Refresh()
	m.mu.Lock()
	f.seen = answers
	m.mu.Unlock()
}

var errBlocked = dfs.Errorf(dfs.Conflict, "lock", "", "another program holds a lock that excludes it")

// errDecidedHere: the file has become this client's to decide about, or a program here excludes the lock.
var errDecidedHere = errors.New("decided here")

// give gives a lock if that is this client's to do: then there is nothing to wait for. Otherwise changed is what to wait for, and blocked tells whether
// it is for a program of this client.
func (m *locks) give(f *lockedFile, r *LockRequest) (changed host.Event, blocked bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lapseLocked()
	if r.By != nil && r.By.lost.Load() {
		return nil, false, errLostLock
	}
	f.used, f.path, f.nowhere = m.c.h.Now(), r.Path, r.Path == ""
	if r.Sync != nil {
		f.syncData = r.Sync
	}
	if r.Lost != nil {
		f.lost = r.Lost
	}
	if f.table.blocking(r.Lock) != nil {
		return f.changed, true, nil
	}
	if !m.decidesLocked(f) {
		return f.changed, false, nil
	}
	table := f.table.with(held{r.Lock, r.By})
	if len(table) > maxLocksInFile {
		return nil, false, dfs.Errorf(dfs.NoSpace, "lock", string(r.Path), "the file would have %d locks, the limit is %d", len(table), maxLocksInFile)
	}
	weaker := f.table.weakenedBy(r.Lock)
	if f.table = table; weaker {
		f.wakeLocked(m.c.h)
	}
	return nil, false, nil
}

// lockWait is a program of this client that waits for a range, for the search of circles.
type lockWait struct {
	file *lockedFile
	lock dfs.Lock
}

// await waits until a lock may be free. What other clients hold is asked for again after a pause, which grows; the master's word comes earlier, mostly.
// Who is blocked by a program of this client waits for a change of the table instead, and for locks of fcntl gets ErrDeadlock when that would close a
// circle. Circles through other clients are not seen.
func (m *locks) await(ctx context.Context, f *lockedFile, r *LockRequest, changed host.Event, blocked bool, pause *time.Duration) error {
	if !blocked || !r.Wait {
		*pause = min(2**pause, lockCeiling)
		short, cancel := m.c.h.WithTimeout(ctx, *pause/2+time.Duration(m.c.h.Rand().Int64N(int64(*pause))))
		defer cancel()
		_ = changed.Wait(short)
		return m.c.ended(ctx)
	}
	if !r.Flock { // flock(2) looks for no circles
		w := &lockWait{f, r.Lock}
		m.mu.Lock()
		if m.circleLocked(w, r.Owner, map[uint64]bool{}) {
			m.mu.Unlock()
			return &dfs.Error{Kind: dfs.Conflict, Op: "lock", Path: string(r.Path), Detail: "the program that holds it waits for this one", Err: ErrDeadlock}
		}
		m.waiting[r.Owner] = append(m.waiting[r.Owner], w)
		m.mu.Unlock()
		defer func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			if left := slices.DeleteFunc(m.waiting[r.Owner], func(o *lockWait) bool { return o == w }); len(left) > 0 {
				m.waiting[r.Owner] = left
			} else {
				delete(m.waiting, r.Owner)
			}
		}()
	}
	return changed.Wait(ctx)
}

// circleLocked tells whether who blocks w waits for owner, be it by way of others.
func (m *locks) circleLocked(w *lockWait, owner uint64, seen map[uint64]bool) bool {
	for _, h := range w.file.table {
		if h.Owner == w.lock.Owner || !h.Excludes(w.lock) || seen[h.Owner] {
			continue
		}
		if h.Owner == owner {
			return true
		}
		seen[h.Owner] = true
		for _, next := range m.waiting[h.Owner] {
			if m.circleLocked(next, owner, seen) {
				return true
			}
		}
	}
	return false
}

// Unlock frees the range of l, of its kind and owner. It returns once other clients can have it, or after a while when no master answers: it is free
// for programs of this client at once.
func (c *Client) Unlock(ctx context.Context, file dfs.InodeID, l dfs.Lock) {
	c.unlock(ctx, file, func(t lockTable) lockTable { return t.without(l) })
}

// UnlockOwner frees all locks of a kind and owner, as close(2) does with those of fcntl(2).
func (c *Client) UnlockOwner(ctx context.Context, file dfs.InodeID, flock bool, owner uint64) {
	c.Unlock(ctx, file, dfs.Lock{Flock: flock, Owner: owner, End: dfs.LockEnd})
}

// UnlockAll frees what an opening has locked, when it is closed for good.
// An owner of ranges loses all that he has of the file: he had it open by this opening, too.
func (c *Client) UnlockAll(ctx context.Context, file dfs.InodeID, by *Locker) {
	c.unlock(ctx, file, func(t lockTable) lockTable {
		return slices.DeleteFunc(slices.Clone(t), func(h held) bool {
			return slices.ContainsFunc(t, func(o held) bool { return o.by == by && o.Flock == h.Flock && o.Owner == h.Owner })
		})
	})
}

// unlock takes locks out of a file's table, and tells the masters when others wait for them.
//
// While this client alone decides about the file nobody needs to hear of it. Otherwise the masters have more of it than there is now (excess), and are told in a task of
// its own: a program that goes on after its unlock has given the lock back, whether or not a master answers. It waits for that as long as its context lasts, so
// that the next program finds the lock free.
func (c *Client) unlock(ctx context.Context, id dfs.InodeID, change func(lockTable) lockTable) {
	m := c.core.locks
	m.mu.Lock()
	f := m.files[id]
	if f == nil || len(f.table) == 0 {
		m.mu.Unlock()
		return
	}
	before := f.table
	if f.table = change(before); slices.Equal(before, f.table) {
		m.mu.Unlock()
		return
	}
	f.used = c.core.h.Now()
	f.wakeLocked(c.core.h)
	if m.decidesLocked(f) {
		m.forgetLocked(f)
		m.mu.Unlock()
		return
	}
	f.excess = true
	f.users++
	m.mu.Unlock()
	told := c.core.h.NewEvent()
	c.core.h.Go("unlock-file", func() {
		defer told.Set()
		m.reduce(f)
	})
	ctx, cancel := c.core.bounded(ctx)
	defer cancel()
	_ = told.Wait(ctx)
}

// reduce gives back what the master has for this client and no program here holds any more. It puts f.
func (m *locks) reduce(f *lockedFile) {
	defer m.put(f)
	if f.turn.Lock(m.c.life) != nil {
		return
	}
	defer f.turn.Unlock()
	m.mu.Lock()
	excess := f.excess && !f.alone
	m.mu.Unlock()
	if !excess { // who asked for a lock meanwhile has told it, too
		return
	}
	_ = m.tell(m.view, f, nil, false) // it goes on until it is answered, or everything is lost
}
