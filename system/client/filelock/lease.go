package filelock

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client/internal/metacache"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// This file has the lease on which all locks depend, and the reclaiming of locks after it has
// expired.

// leaseHolds reports whether a lease that the master granted to a request sent at sentAt still
// holds.
func (m *manager) leaseHolds(sentAt time.Time, lease time.Duration) bool {
	length := time.Duration(float64(lease) * metacache.LeaseFraction)
	return metacache.Span{From: sentAt, Length: length}.Holds(m.c.Host.Now())
}

// expireLocked makes all locks expire if the lease has expired.
func (m *manager) expireLocked() {
	if m.lease > 0 && !m.leaseHolds(m.renewed, m.lease) {
		m.endLeaseLocked()
	}
}

// extendLocked records that the master has answered a request that was sent in session s at sentAt.
// The lease is counted from then, so that it expires here before it does at the master. The result
// is false if the response is too old to prove anything.
func (m *manager) extendLocked(s *session.Session, sentAt time.Time, lease time.Duration) bool {
	m.expireLocked()
	if m.session != s || !m.leaseHolds(sentAt, lease) {
		return false
	}

	if m.lease <= 0 || sentAt.After(m.renewed) {
		m.renewed = sentAt
	}
	m.lease = lease

	if !m.renewing {
		m.renewing = true
		m.c.Host.Go("renew-lock-lease", m.keepAlive)
	}
	if !m.watching {
		m.watching = true
		m.c.Host.Go("watch-lock-lease", m.watchLease)
	}
	return true
}

// endLeaseLocked ends the lease, and starts to reclaim the locks and delegations that depend on it.
func (m *manager) endLeaseLocked() {
	m.lease = 0
	for _, id := range slices.Sorted(maps.Keys(m.files)) {
		f := m.files[id]
		if !f.recorded || f.unlinked {
			continue
		}

		if !f.expired && len(f.table) > 0 && f.onExpiry != nil {
			m.c.Host.Go("report-expired-locks", f.onExpiry)
		}
		f.expired = true
		f.expiries++

		if !m.reclaiming {
			m.reclaiming = true
			m.c.Host.Go("reclaim-locks", m.reclaimExpired)
		}
	}
}

// needsReclaim reports whether another client may have taken the locks on f.
func (f *lockedFile) needsReclaim() bool { return f.expired && !f.unlinked }

// settleLocked records that f needs no reclaim any more, and wakes the callers that wait for that.
func (m *manager) settleLocked(f *lockedFile) {
	if f.expired {
		f.expired = false
		f.reclaimErr = nil
		f.wakeLocked(m.c.Host)
		m.forgetLocked(f)
	}
}

// loseLocked drops the locks and the delegation of f, which the master no longer has.
func (m *manager) loseLocked(f *lockedFile) {
	m.losses++
	f.losses++
	if len(f.table) > 0 {
		m.c.Counters.LocksLost.Add(1)
	}

	for _, h := range f.table {
		if h.by != nil {
			h.by.lost.Store(true)
		}
	}

	f.table = nil
	f.delegated = false
	f.recorded = false
	f.excess = false
	m.settleLocked(f)
}

// A claim is an expired file, which it keeps a reference to, as it was when a reclaim began.
type claim struct {
	file      *lockedFile
	expiries  int
	isRemoved func() bool
}

// reclaimExpired asks the master for the expired locks until none is left.
func (m *manager) reclaimExpired() {
	for failures := 0; m.c.Context.Err() == nil; {
		claims := m.takeClaims()
		if len(claims) == 0 {
			return
		}

		err := m.reclaim(claims)
		m.mu.Lock()
		for _, c := range claims {
			if f := c.file; f.expired {
				f.reclaimErr = err
				f.wakeLocked(m.c.Host)
			}
			c.file.users--
			m.forgetLocked(c.file)
		}
		m.mu.Unlock()

		if err != nil {
			failures++
			_ = m.c.Host.Sleep(m.c.Context, rpc.Backoff.Delay(m.c.Host, failures)) // The loop checks the context.
		}
	}
}

// takeClaims returns the expired files. If there are none, reclaimExpired must return.
func (m *manager) takeClaims() (claims []claim) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, id := range slices.Sorted(maps.Keys(m.files)) {
		if f := m.files[id]; f.expired {
			f.users++
			claims = append(claims, claim{f, f.expiries, f.isRemoved})
		}
	}
	m.reclaiming = len(claims) > 0
	return claims
}

// reclaim sends one request for the claims. Without an error, files may still be expired, and need
// another. It must not take a file's updateMu, whose holder may be waiting to flush the file.
func (m *manager) reclaim(claims []claim) error {
	op := &pb.LockFile{}
	removed := map[dfs.InodeID]bool{}
	for _, c := range claims {
		op.Reclaim = append(op.Reclaim, uint64(c.file.id))
		removed[c.file.id] = c.isRemoved != nil && c.isRemoved()
	}

	s, err := m.currentSession()
	if session.Retryable(err) {
		return nil
	} else if err != nil {
		return err
	}

	sentAt := m.c.Host.Now()
	result, err := m.send(m.view, s, op)
	if dfs.IsKind(err, dfs.SessionExpired) {
		m.c.Sessions[session.Batched].Forget(s)
		return nil
	} else if err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	if !m.extendLocked(s, sentAt, time.Duration(result.LeaseNs)) {
		return nil
	}

	slices.Sort(result.Reclaimed)
	for _, c := range claims {
		f := c.file
		_, reclaimed := slices.BinarySearch(result.Reclaimed, uint64(f.id))
		switch {
		case !f.expired || f.expiries != c.expiries: // The response is older than the file's state.
		case reclaimed:
			m.settleLocked(f)
		case f.unlinked || removed[f.id]:
			f.unlinked = true
			f.delegated = false
			f.recorded = false
			m.settleLocked(f)
		default:
			m.loseLocked(f)
		}
	}
	return nil
}

// keepAlive renews the lock lease and gives idle delegations back to the master. It runs for as
// long as any file is locked or delegated.
func (m *manager) keepAlive() {
	for {
		m.mu.Lock()
		m.expireLocked()

		s, lease := m.session, m.lease
		if lease <= 0 || len(m.files) == 0 {
			m.renewing = false
			m.mu.Unlock()
			return
		}
		m.mu.Unlock()

		if m.c.Host.Sleep(m.c.Context, lease/renewalsPerLease) != nil {
			return
		}

		sentAt := m.c.Host.Now()
		err := m.c.Sessions[session.Batched].Renew(s)

		m.mu.Lock()
		switch {
		case err == nil:
			m.extendLocked(s, sentAt, lease)
		case m.session == s && dfs.IsKind(err, dfs.SessionExpired):
			m.endLeaseLocked()
		}
		m.mu.Unlock()
		m.returnIdle(delegationIdleTime)
	}
}

// watchLease detects the expiry of the lease on time, even while keepAlive is blocked.
func (m *manager) watchLease() {
	for {
		m.mu.Lock()
		m.expireLocked()

		if m.lease <= 0 || len(m.files) == 0 {
			m.watching = false
			m.mu.Unlock()
			return
		}

		remaining := m.renewed.Add(time.Duration(float64(m.lease) * metacache.LeaseFraction)).Sub(m.c.Host.Now())
		m.mu.Unlock()

		if m.c.Host.Sleep(m.c.Context, max(remaining, time.Millisecond)) != nil {
			return
		}
	}
}

// State says whether the locks of a Handle exclude other clients.
type State int

const (
	// Held means that they do, or that the Handle has no locks.
	Held State = iota
	// Expired means that another client may have taken them. The file must not be used until
	// AwaitReclaim has returned, and the state is Held again.
	Expired
	// Lost means that another client may have changed the file, which must be opened again. This
	// state is final.
	Lost
)

// State returns the state of the locks that were taken through by.
func (c *Client) State(by *Handle) State {
	m := c.m
	m.mu.Lock()
	defer m.mu.Unlock()

	m.expireLocked()
	if by.lost.Load() {
		return Lost
	}

	f := m.files[by.file]
	if f != nil && f.needsReclaim() && slices.ContainsFunc(f.table, func(h heldLock) bool { return h.by == by }) {
		return Expired
	}
	return Held
}

// NeedsReclaim reports whether this client's locks or delegation on a file have expired, and are
// neither reclaimed nor lost yet.
func (c *Client) NeedsReclaim(file dfs.InodeID) bool {
	m := c.m
	m.mu.Lock()
	defer m.mu.Unlock()

	m.expireLocked()
	f := m.files[file]
	return f != nil && f.needsReclaim()
}

// AwaitReclaim blocks while NeedsReclaim(file) is true, for as long as a call would wait for the
// masters.
func (c *Client) AwaitReclaim(ctx context.Context, file dfs.InodeID) error {
	const op = "reclaim the locks of"
	m := c.m
	if !c.NeedsReclaim(file) {
		return nil
	}

	ctx, cancel := m.c.WithDefaultTimeout(ctx)
	defer cancel()

	for {
		m.mu.Lock()
		f := m.files[file]
		if f == nil || !f.needsReclaim() {
			m.mu.Unlock()
			return nil
		}
		path := string(f.path)
		changed := f.changed
		failure := f.reclaimErr
		m.mu.Unlock()

		if failure != nil {
			return dfs.Wrap(failure, op, path)
		}

		// Wake up now and then, because the client may have been closed.
		short, stop := m.c.Host.WithTimeout(ctx, lockCeiling)
		_ = changed.Wait(short)
		stop()
		if err := m.c.Err(ctx); err != nil {
			return dfs.Errorf(dfs.KindOf(err), op, path, "the masters do not respond: see 'forebay admin doctor'")
		}
	}
}

// Losses returns how many times this client has lost the locks or the delegation of a file.
func (c *Client) Losses() int {
	m := c.m
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.losses
}
