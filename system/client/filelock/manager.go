// Package filelock provides flock(2) and fcntl(2) locks that exclude each other across all clients
// of a cluster. Applications use LockFile; the FUSE mount uses Lock.
//
// The master gives a client a delegation for a file that no other client wants to lock. The client
// then grants locks on that file from memory. When another client asks, the master calls the
// delegation back, and the holder reports its locks.
//
// All locks depend on a lease, and expire if the client cannot reach the masters in time. Other
// clients can then take them. Once it reaches the masters again, the client reclaims the locks of
// each file on which no other client has had a conflicting lock, and loses the rest.
package filelock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/metacache"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

// Client takes locks with the identity of a client.Client. It is safe for concurrent use.
type Client struct {
	m    *manager
	view *session.View
}

// For returns the lock interface of c. It is cheap. All clients derived from one Dial or New share
// their locks.
func For(c *client.Client) *Client {
	p := parts.Of(c)
	m := p.Locks.Get(func() any { return newLockManager(p.View.Conn, p.Cache) })
	return &Client{m.(*manager), p.View}
}

// Limits and timing.
const (
	maxFilesLocked = 8192 // files that are locked or delegated
	maxLocksInFile = 1024 // locks per file; the master has the same limit
	lockFloor      = 5 * time.Millisecond
	lockCeiling    = 500 * time.Millisecond // maximum polling interval for a contended lock
	// delegationReturnTimeout is how long a non-blocking request waits for another client to give
	// up its delegation of the file.
	delegationReturnTimeout = 10 * time.Second
	// contendedFor is how long the client stops requesting a file's delegation after another client
	// has asked for the file.
	contendedFor       = 5 * time.Second
	delegationIdleTime = time.Minute // how long an unused delegation is kept
	renewalsPerLease   = 6
)

// Handle identifies the open file through which locks are taken. The zero value is ready to use.
type Handle struct {
	lost atomic.Bool
	file dfs.InodeID // guarded by manager.mu
}

// Request describes a lock to acquire.
type Request struct {
	dfs.Lock
	File dfs.InodeID
	Path dfs.Path // the file's current path, or "" if it is unlinked
	By   *Handle
	Wait bool // block until the lock is available
	// Sync, if set, flushes data written under the file's locks. It is called before another client
	// can acquire them.
	Sync func()
	// Refresh, if set, discards cached data so that other clients' writes become visible. It is
	// called after each lock request that went to the master, and no lock on the file is granted
	// until it returns.
	Refresh func()
	// Expired, if set, is called in a new goroutine when held locks on the file expire.
	Expired func()
	// Removed, if set, reports whether this client has removed the file. Its locks then concern no
	// other client, and need not be reclaimed.
	Removed func() bool
}

// ErrDeadlock is wrapped in the error of a request that would deadlock.
var ErrDeadlock = errors.New("deadlock")

// errLostLock is returned for a Handle that has lost its locks.
var errLostLock = dfs.Errorf(dfs.SessionExpired, "lock", "",
	"another client took the lock while this one could not reach the masters: open the file again")

// manager holds all locks of one client. It maintains these invariants:
//
//   - Every lock held here is in the lock set that the master has for this session, or is covered
//     by a delegation.
//   - At most one update of a file's lock set is in flight, and its outcome is known before the
//     next is sent. An abandoned request runs to completion and is then undone.
//   - Locks expire here before they expire at the master, because the lease is counted from an
//     earlier moment.
//   - No request recreates a lock set that the master has deleted, so a set that the master still
//     has was never overridden.
//   - Data written under a lock is flushed before the master learns that the lock was released.
//
// mu is never held during an RPC or a wait.
type manager struct {
	cache *metacache.Cache // provides the callback stream
	c     *session.Conn
	view  *Client // the identity used for background requests
	key   uint64  // see pb.LockFile.Key

	mu         sync.Mutex
	files      map[dfs.InodeID]*lockedFile
	session    *session.Session // the session in which the master records the locks
	renewed    time.Time
	lease      time.Duration
	losses     int  // the number of times that a file's locks or delegation were lost
	reclaiming bool // reclaimExpired is running
	renewing   bool
	watching   bool // watchLease is running
	waiting    map[uint64][]*lockWait
}

// lockedFile is the state of a file that is locked, delegated or in use by a call.
type lockedFile struct {
	id             dfs.InodeID
	path           dfs.Path
	updateMu       *host.Mutex // serializes updates at the master
	users          int         // reference count
	table          lockTable
	delegated      bool // the client may grant locks without the master
	recorded       bool // the master has a lock set or a delegation of this client
	expired        bool // the lease has expired since the master last confirmed that
	unlinked       bool // the file has no path, so no other client can lock it
	excess         bool // the master still records locks that were released here
	returning      bool
	used           time.Time
	contendedUntil time.Time  // request no delegation until then
	changed        host.Event // set and replaced when a lock may have become free
	syncData       func()
	onExpiry       func()
	isRemoved      func() bool
	expiries       int   // incremented whenever the lease expires
	losses         int   // incremented whenever the file's locks are lost
	reclaimErr     error // why the last attempt to reclaim the expired locks failed
	// responses counts the master's responses for this file. refreshed is the value that responses
	// had when the last completed Request.Refresh began. If they differ, cached data may be stale.
	responses, refreshed uint64
	refreshing           *host.Mutex
}

func newLockManager(c *session.Conn, cache *metacache.Cache) *manager {
	m := &manager{
		c: c, cache: cache, files: map[dfs.InodeID]*lockedFile{}, waiting: map[uint64][]*lockWait{},
		key: c.Host.Rand().Uint64() | 1,
	}
	m.view = &Client{m, c.As(c.Config.Identity)}
	cache.OnLockCallback(m.onCallback)
	return m
}

// pollBackoff paces the requests for a lock that another client holds.
var pollBackoff = flow.Backoff{Base: 3 * lockFloor, Max: lockCeiling * 3 / 2, Jitter: 2. / 3}

// acquire returns the state of a file, which the caller must release. If maxFilesLocked files are
// in use, it returns NoSpace rather than ResourceExhausted, which callers would retry.
func (m *manager) acquire(id dfs.InodeID) (*lockedFile, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	f := m.files[id]
	if f == nil {
		if len(m.files) >= maxFilesLocked {
			return nil, dfs.Errorf(dfs.NoSpace, "lock", "", "%d files are locked by this client: unlock some",
				len(m.files))
		}
		f = &lockedFile{
			id: id, updateMu: host.NewMutex(m.c.Host), refreshing: host.NewMutex(m.c.Host),
			changed: m.c.Host.NewEvent(),
		}
		m.files[id] = f
	}

	f.users++
	return f, nil
}

func (m *manager) release(f *lockedFile) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f.users--
	m.forgetLocked(f)
}

// forgetLocked drops f if it has no state left.
func (m *manager) forgetLocked(f *lockedFile) {
	if f.users == 0 && len(f.table) == 0 && !f.delegated && !f.expired {
		delete(m.files, f.id)
	}
}

// decidesLocked reports whether locks on f can be granted without the master.
func (m *manager) decidesLocked(f *lockedFile) bool {
	return f.delegated || f.unlinked
}

// wakeLocked wakes the requests that wait for a lock on f.
func (f *lockedFile) wakeLocked(h host.Host) {
	f.changed.Set()
	f.changed = h.NewEvent()
}

// Lock acquires a lock. viaMaster reports that the master was involved, so that other clients may
// have changed the file since it was last locked here.
//
// It returns Conflict if the lock is held and r.Wait is not set, NoSpace if there are too many
// locks, SessionExpired if r.By has lost its locks, and Stale or NotFound if the file is not at
// r.Path. Deadlocks are detected only within this client.
//
// As with flock(2), a blocking conversion of a flock lock first releases the old lock.
func (c *Client) Lock(ctx context.Context, r Request) (viaMaster bool, err error) {
	const op = "lock"
	m := c.m
	f, err := m.acquire(r.File)
	if err != nil {
		return false, err
	}
	defer m.release(f)

	began := c.m.c.Host.Now()
	polls := 0
	tried := false
	for {
		changed, blocked, err := m.grantLocally(f, &r)
		if errors.Is(err, errExpired) {
			if err = c.AwaitReclaim(ctx, r.File); err == nil {
				continue
			}
		}

		if err == nil && changed == nil {
			m.refresh(f, &r)
		}
		if err != nil || changed == nil {
			return viaMaster, dfs.Wrap(err, op, string(r.Path))
		}

		if err = errBlocked; !blocked {
			viaMaster = true
			if err = m.request(ctx, c, f, &r); errors.Is(err, errDecidedLocally) {
				continue
			}
		}

		if err == nil {
			m.refresh(f, &r)
		}

		returning := dfs.IsKind(err, dfs.Incomplete)
		switch {
		case err == nil || (!returning && !dfs.IsKind(err, dfs.Conflict)):
			return viaMaster, dfs.Wrap(err, op, string(r.Path))
		case r.Wait || (returning && c.m.c.Host.Now().Sub(began) < delegationReturnTimeout):
		case r.Flock && !tried:
			// Retry once. The holder may have closed the file already, because close(2) returns
			// before the kernel sends the FUSE RELEASE that frees its flock.
			tried = true
		case returning:
			return viaMaster, dfs.Errorf(dfs.Conflict, op, string(r.Path),
				"the client that holds the file's delegation does not respond")
		default:
			return viaMaster, dfs.Wrap(err, op, string(r.Path))
		}

		if r.Wait && r.Flock {
			c.unlock(ctx, r.File, func(t lockTable) lockTable { return t.without(r.Lock) })
		}
		if err := m.await(ctx, f, &r, changed, blocked, &polls); err != nil {
			return viaMaster, dfs.Wrap(err, op, string(r.Path))
		}
	}
}

// refresh calls r.Refresh, unless it has already been called since the master's last response for
// f. Concurrent callers wait until that call has returned.
func (m *manager) refresh(f *lockedFile, r *Request) {
	stale := func() (answers uint64, _ bool) {
		m.mu.Lock()
		defer m.mu.Unlock()
		return f.responses, f.responses != f.refreshed
	}

	if _, yes := stale(); !yes || r.Refresh == nil || f.refreshing.Lock(m.c.Context) != nil {
		return
	}
	defer f.refreshing.Unlock()

	answers, yes := stale()
	if !yes {
		return
	}

	r.Refresh()
	m.mu.Lock()
	f.refreshed = answers
	m.mu.Unlock()
}

var errBlocked = dfs.Errorf(dfs.Conflict, "lock", "", "another process holds a conflicting lock")

// errDecidedLocally means that the master is not needed, because the file is now delegated or a
// local lock conflicts.
var errDecidedLocally = errors.New("decided locally")

// errExpired means that no lock on the file can be granted until its expired locks are reclaimed or
// lost.
var errExpired = errors.New("expired")

// grantLocally grants the lock if the master is not needed, and then returns a nil event. Otherwise
// it returns the event to wait for, and whether a local lock is in the way.
func (m *manager) grantLocally(f *lockedFile, r *Request) (changed host.Event, blocked bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.expireLocked()
	if r.By != nil && r.By.lost.Load() {
		return nil, false, errLostLock
	}

	f.used = m.c.Host.Now()
	f.path = r.Path
	f.unlinked = r.Path == ""
	if r.Sync != nil {
		f.syncData = r.Sync
	}
	if r.Expired != nil {
		f.onExpiry = r.Expired
	}
	if r.Removed != nil {
		f.isRemoved = r.Removed
	}
	if r.By != nil {
		r.By.file = f.id
	}

	if f.needsReclaim() {
		return nil, false, errExpired
	}
	if f.table.blocking(r.Lock) != nil {
		return f.changed, true, nil
	}
	if !m.decidesLocked(f) {
		return f.changed, false, nil
	}

	table := f.table.with(heldLock{r.Lock, r.By})
	if len(table) > maxLocksInFile {
		return nil, false, dfs.Errorf(dfs.NoSpace, "lock", string(r.Path),
			"the file would have %d locks, the limit is %d", len(table), maxLocksInFile)
	}

	weaker := f.table.weakenedBy(r.Lock)
	f.table = table
	if weaker {
		f.wakeLocked(m.c.Host)
	}
	return nil, false, nil
}

// lockWait is a blocked request, recorded for deadlock detection.
type lockWait struct {
	file *lockedFile
	lock dfs.Lock
}

// await blocks until a lock may be free. If a local lock is in the way, it waits for the table to
// change, or returns ErrDeadlock if that would complete a cycle of fcntl locks. Otherwise it polls
// with backoff, which a callback from the master cuts short.
func (m *manager) await(
	ctx context.Context, f *lockedFile, r *Request, changed host.Event, blocked bool, polls *int,
) error {
	if !blocked || !r.Wait {
		*polls++
		short, cancel := m.c.Host.WithTimeout(ctx, pollBackoff.Delay(m.c.Host, *polls))
		defer cancel()
		_ = changed.Wait(short)
		return m.c.Err(ctx)
	}

	if !r.Flock { // flock(2) does not detect deadlocks.
		w := &lockWait{f, r.Lock}
		m.mu.Lock()
		if m.cycleLocked(w, r.Owner, map[uint64]bool{}) {
			m.mu.Unlock()
			return &dfs.Error{
				Kind: dfs.Conflict, Op: "lock", Path: string(r.Path),
				Detail: "the process that holds the lock is waiting for this one", Err: ErrDeadlock,
			}
		}

		m.waiting[r.Owner] = append(m.waiting[r.Owner], w)
		m.mu.Unlock()
		defer func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			if remaining := slices.DeleteFunc(m.waiting[r.Owner], func(o *lockWait) bool {
				return o == w
			}); len(remaining) > 0 {
				m.waiting[r.Owner] = remaining
			} else {
				delete(m.waiting, r.Owner)
			}
		}()
	}
	return changed.Wait(ctx)
}

// cycleLocked reports whether a holder that blocks w is directly or indirectly waiting for owner.
func (m *manager) cycleLocked(w *lockWait, owner uint64, seen map[uint64]bool) bool {
	for _, h := range w.file.table {
		if h.Owner == w.lock.Owner || !h.Excludes(w.lock) || seen[h.Owner] {
			continue
		}
		if h.Owner == owner {
			return true
		}

		seen[h.Owner] = true
		for _, next := range m.waiting[h.Owner] {
			if m.cycleLocked(next, owner, seen) {
				return true
			}
		}
	}
	return false
}

// Unlock releases the byte range of l from the locks that have l's owner and kind (flock or fcntl).
// The range is free within this client at once. Unlock returns when it is free for other clients
// too, or on a timeout.
func (c *Client) Unlock(ctx context.Context, file dfs.InodeID, l dfs.Lock) {
	c.unlock(ctx, file, func(t lockTable) lockTable { return t.without(l) })
}

// UnlockOwner releases all of an owner's locks of one kind, as close(2) does for fcntl locks.
func (c *Client) UnlockOwner(ctx context.Context, file dfs.InodeID, flock bool, owner uint64) {
	c.Unlock(ctx, file, dfs.Lock{Flock: flock, Owner: owner, End: dfs.LockEnd})
}

// UnlockAll finds the owners that have locked file through the given Handle, and releases all of
// their locks on file.
func (c *Client) UnlockAll(ctx context.Context, file dfs.InodeID, by *Handle) {
	c.unlock(ctx, file, func(t lockTable) lockTable {
		return slices.DeleteFunc(slices.Clone(t), func(h heldLock) bool {
			return slices.ContainsFunc(t, func(o heldLock) bool {
				return o.by == by && o.Flock == h.Flock && o.Owner == h.Owner
			})
		})
	})
}

// unlock applies change to a file's lock table. Unless the file is delegated, a background
// goroutine updates the master, and unlock waits for that until ctx ends.
func (c *Client) unlock(ctx context.Context, id dfs.InodeID, change func(lockTable) lockTable) {
	m := c.m
	m.mu.Lock()
	f := m.files[id]
	if f == nil || len(f.table) == 0 {
		m.mu.Unlock()
		return
	}

	before := f.table
	f.table = change(before)
	if slices.Equal(before, f.table) {
		m.mu.Unlock()
		return
	}

	f.used = c.m.c.Host.Now()
	f.wakeLocked(c.m.c.Host)

	if m.decidesLocked(f) {
		m.forgetLocked(f)
		m.mu.Unlock()
		return
	}

	f.excess = true
	f.users++
	m.mu.Unlock()

	sent := c.m.c.Host.NewEvent()
	c.m.c.Host.Go("unlock-file", func() {
		defer sent.Set()
		m.releaseExcess(f)
	})
	ctx, cancel := c.m.c.WithDefaultTimeout(ctx)
	defer cancel()
	_ = sent.Wait(ctx)
}

// releaseExcess sends the master the locks that remain on f after an unlock. It releases the
// caller's reference to f.
func (m *manager) releaseExcess(f *lockedFile) {
	defer m.release(f)
	if f.updateMu.Lock(m.c.Context) != nil {
		return
	}
	defer f.updateMu.Unlock()

	m.mu.Lock()
	excess := f.excess && !f.delegated
	m.mu.Unlock()

	if !excess { // A concurrent request has already updated the master.
		return
	}
	_ = m.sendLockSet(m.view, f, nil, false) // This retries until it succeeds or the locks are lost.
}
