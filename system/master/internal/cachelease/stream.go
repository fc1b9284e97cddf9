package cachelease

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
)

// Stream is the leader's side of one client's callback stream. The table's lock guards it.
//
// The client may use its cache only while the stream has a lease. The leader renews the lease each
// time it responds to a ping. The field leases counts the renewals that have not expired. Each
// renewal expires after a sleep rather than at a clock time, because the clock can jump. A closed
// stream stays in the table until its last lease expires, because the client may still be using its
// cache.
type Stream struct {
	ID      uint64 // the client passes this ID in its reads to request cache leases
	Session dfs.SessionID
	user    string // see Open
	t       *Table
	opened  int64 // the number of streams opened before this one
	removed host.Event

	held        map[*directory]struct{}
	leases      int
	pendingPing uint64 // the ping to respond to once all invalidations are acknowledged, or 0
	closed      bool   // a closed stream gets no more cache leases or renewals
	refused     int    // cache leases refused for lack of space since the client's whole cache was last invalidated
	flush       uint64 // the number of a pending response that invalidates everything, or 0
	number      uint64 // the number of the last response that carried invalidations
	out         *proto.CallbackResponse
	pending     []awaitedResponse // oldest first
	wake        host.Event        // set when out is ready to send
	onReady     func()            // see OnReady; may be nil
}

// awaitedResponse is a response that the client has not acknowledged, and an invalidation in it.
type awaitedResponse struct {
	number       uint64
	invalidation *invalidation
}

// Open opens a callback stream for session and closes the session's previous stream. The caller
// must close the new stream. The stream's ID is random and not 0, so a request that carries an ID
// from an earlier leader gets no lease.
//
// The stream's leases count toward the share of user. That is empty for a client that serves many
// users, to which only the limits of one stream apply.
func (t *Table) Open(session dfs.SessionID, user string) *Stream {
	t.mu.Lock()
	defer t.mu.Unlock()

	w := &Stream{
		ID: t.h.Rand().Uint64() | 1, Session: session, t: t, opened: t.opened, removed: t.h.NewEvent(),
		held: map[*directory]struct{}{}, user: user,
		out: &proto.CallbackResponse{}, wake: t.h.NewEvent(), closed: t.ended,
	}

	t.opened++
	t.streams[w.ID] = w

	for _, before := range t.sessions[session] {
		before.closeLocked()
	}

	t.sessions[session] = append(t.sessions[session], w)
	w.out.StreamId, w.out.LeaseNs = w.ID, int64(t.lease)
	w.wakeLocked()
	return w
}

// mayAddLocked reports whether the stream may add one to a total that has a limit. Each lease of
// the stream's user counts toward that user's share.
func (w *Stream) mayAddLocked(total, limit int) bool {
	if w.user == "" {
		return total < limit
	}
	return overload.WithinShare(min(w.t.leasesByUser[w.user], total)+1, total+1, limit)
}

// HasStream reports whether a session has a stream that is open or still has a lease.
func (t *Table) HasStream(session dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.sessions[session]) > 0
}

// Leased reports whether a stream is open in this leadership epoch and has a lease.
func (t *Table) Leased(streamID uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.streams[streamID]
	return w != nil && !w.closed && w.leases > 0
}

// Next blocks until there is a response to send, and returns everything that has accumulated since
// the last one. It returns NotLeader if the epoch has ended, and DeadlineExceeded if the stream was
// closed or failed to acknowledge in time.
func (w *Stream) Next(ctx context.Context) (*proto.CallbackResponse, error) {
	for {
		w.t.mu.Lock()
		wake := w.wake

		if w.closed {
			defer w.t.mu.Unlock()
			if w.t.ended {
				return nil, errEnded
			}
			return nil, dfs.Errorf(dfs.DeadlineExceeded, "callback", "",
				"the callback stream has ended: open a new one")
		}

		if wake.IsSet() {
			out := w.out
			w.out, w.wake = &proto.CallbackResponse{}, w.t.h.NewEvent()
			w.t.mu.Unlock()
			return out, nil
		}
		w.t.mu.Unlock()

		if err := wake.Wait(ctx); err != nil {
			return nil, err
		}
	}
}

// OnReady registers a function that is called each time a response or an error becomes available
// from Next. The function runs with the table's lock held.
func (w *Stream) OnReady(news func()) {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	w.onReady = news
	if w.wake.IsSet() {
		news()
	}
}

func (w *Stream) wakeLocked() {
	if w.onReady != nil && !w.wake.IsSet() {
		w.onReady()
	}
	w.wake.Set()
}

// NotifyLocks notifies a session's client that it should reexamine its locks on a file. Delivery is
// best effort, because waiting clients also poll.
func (t *Table) NotifyLocks(session dfs.SessionID, locks dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()

	all := t.sessions[session]
	if len(all) == 0 {
		return
	}

	w := all[len(all)-1]
	if w.closed || len(w.out.Locks) >= maxBacklog.On(t.h) || slices.Contains(w.out.Locks, uint64(locks)) {
		return
	}

	w.out.Locks = append(w.out.Locks, uint64(locks))
	w.wakeLocked()
}

// hasSpaceLocked reports whether the next response can hold another invalidation. If it cannot,
// hasSpaceLocked makes the response invalidate the client's whole cache instead.
func (w *Stream) hasSpaceLocked() bool {
	w.numberLocked()
	if len(w.out.Paths)+len(w.out.Trees)+len(w.out.Recalled)+len(w.out.RecalledAbsence) < maxBacklog.On(w.t.h) {
		return true
	}
	w.flushLocked()
	return false
}

// numberLocked gives the next response a number, so that the client acknowledges it.
func (w *Stream) numberLocked() {
	if w.out.Number == 0 {
		w.number++
		w.out.Number = w.number
	}
	w.wakeLocked()
}

// flushLocked queues an invalidation of the client's whole cache. The client's leases stay in the
// table until it acknowledges the invalidation.
func (w *Stream) flushLocked() {
	w.numberLocked()
	w.out.Paths = nil
	w.out.Recalled = nil
	w.out.RecalledAbsence = nil
	w.out.Trees = []string{string(dfs.Root)}
	w.flush, w.refused = w.out.Number, 0
}

// Acknowledge completes the invalidations of all responses up to number.
func (w *Stream) Acknowledge(number uint64) {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()

	for len(w.pending) > 0 && w.pending[0].number <= number {
		w.t.acknowledgeLocked(w.pending[0].invalidation)
		w.pending = w.pending[1:]
	}

	if w.flush != 0 && w.flush <= number {
		w.flush = 0
		w.dropAllLocked()
	}
	w.grantLeaseLocked()
}

// Renew responds to a ping with a new lease. The caller must have confirmed leadership after
// receiving the ping. The lease is withheld while invalidations are unacknowledged; otherwise a
// client that pings without acknowledging could block a change forever.
func (w *Stream) Renew(ping uint64) {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	w.pendingPing = ping
	w.grantLeaseLocked()
}

// grantLeaseLocked responds to the pending ping, if there is one and nothing is unacknowledged.
func (w *Stream) grantLeaseLocked() {
	if w.pendingPing == 0 || len(w.pending) > 0 || w.closed {
		return
	}
	w.out.Pong, w.pendingPing = w.pendingPing, 0
	w.leases++
	w.wakeLocked()
	w.t.h.Go("stream-lease", func() {
		_ = w.t.h.Sleep(context.Background(), w.t.lease)
		w.expireLease()
	})
}

// expireLease ends one renewal of the stream's lease. If no later renewal remains and invalidations
// are unacknowledged, the client is presumed dead and the stream is closed.
func (w *Stream) expireLease() {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()

	w.leases--
	if w.leases > 0 {
		return
	}

	if len(w.pending) > 0 && !w.closed {
		w.closed = true
		w.t.count.Expired.Add(1)
		w.wakeLocked()
	}

	if w.closed {
		w.removeLocked()
	}
}

// Close closes the stream. Its cache leases stay in force until its own last lease expires.
func (w *Stream) Close() {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	w.closeLocked()
}

func (w *Stream) closeLocked() {
	w.closed = true
	w.wakeLocked()
	if w.leases == 0 {
		w.removeLocked()
	}
}

// WaitRemoved blocks until a closed stream's last lease has expired.
func (w *Stream) WaitRemoved(ctx context.Context) error { return w.removed.Wait(ctx) }

// removeLocked removes a stream without a lease from the table, and completes its invalidations.
func (w *Stream) removeLocked() {
	if w.removed.IsSet() {
		return
	}

	w.dropAllLocked()
	for _, r := range w.pending {
		w.t.acknowledgeLocked(r.invalidation)
	}

	w.pending = nil
	delete(w.t.streams, w.ID)
	left := slices.DeleteFunc(slices.Clone(w.t.sessions[w.Session]), func(o *Stream) bool { return o == w })
	w.t.sessions[w.Session] = left
	if len(left) == 0 {
		delete(w.t.sessions, w.Session)
	}
	w.removed.Set()
}

// dropAllLocked drops the stream's cache leases without notifying the client.
func (w *Stream) dropAllLocked() {
	for d := range w.held {
		w.t.dropLocked(d, w)
	}
}
