package promise

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// Stream is the leader's side of one client's callback stream. The table's lock guards it.
//
// Leases are timed with sleeps, because the clock can jump. They can overlap, and the stream has a
// lease while leases is not 0. A closed stream stays in the table until its last lease expires,
// because the client may still be using its cache.
type Watch struct {
	ID      uint64 // the client passes it in GetStatus
	Session dfs.SessionID
	t       *Table
	opened  int64 // the number of streams opened before it
	gone    host.Event

	held    map[Place]*promise
	filters []*filter // oldest first
	leases  int
	owed    uint64 // the ping to respond to once nothing is pending, or 0
	closed  bool   // it gets no more grants or leases
	refused int    // grants refused for lack of space since the last flush
	flush   uint64 // the number of a pending response that invalidates everything, or 0
	number  uint64 // of the last response with invalidations
	out     *proto.CallbackResponse
	open    *recall    // the invalidation of out, or nil
	recalls []*recall  // unacknowledged, in order
	wake    host.Event // set when out is ready to send
	news    func()     // see OnReady; may be nil
}

// Open opens a stream for session and closes its previous one. The caller must close the stream.
// Its ID is random and not 0, so a request with an ID from another epoch gets no lease.
func (t *Table) Open(session dfs.SessionID) *Watch {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := &Watch{
		ID: t.h.Rand().Uint64() | 1, Session: session, t: t, opened: t.opened, gone: t.h.NewEvent(), held: map[Place]*promise{},
		out: &proto.CallbackResponse{}, wake: t.h.NewEvent(), closed: t.ended,
	}
	t.opened++
	t.watches[w.ID] = w
	for _, before := range t.sessions[session] {
		before.closeLocked()
	}
	t.sessions[session] = append(t.sessions[session], w)
	w.out.StreamId, w.out.LeaseNs = w.ID, int64(t.lease)
	w.wakeLocked()
	return w
}

// HasStream reports whether a session has a stream that is open or still has a lease.
func (t *Table) Watched(session dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.sessions[session]) > 0
}

// Leased reports whether a stream is open in this epoch and has a lease.
func (t *Table) Leased(watch uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.watches[watch]
	return w != nil && !w.closed && w.leases > 0
}

// Next blocks until there is a response to send, and returns everything that has accumulated since
// the last one. It returns NotLeader if the epoch has ended, and DeadlineExceeded if the stream was
// closed or failed to acknowledge in time.
func (w *Watch) Next(ctx context.Context) (*proto.CallbackResponse, error) {
	for {
		w.t.mu.Lock()
		wake := w.wake
		if w.closed {
			defer w.t.mu.Unlock()
			if w.t.ended {
				return nil, errEnded
			}
			return nil, dfs.Errorf(dfs.DeadlineExceeded, "watch", "", "the callback stream has ended: open a new one")
		}
		if wake.IsSet() {
			out := w.out
			w.out, w.open, w.wake = &proto.CallbackResponse{}, nil, w.t.h.NewEvent()
			w.t.mu.Unlock()
			return out, nil
		}
		w.t.mu.Unlock()
		if err := wake.Wait(ctx); err != nil {
			return nil, err
		}
	}
}

// OnReady registers a function that is called once each time Next stops blocking. It is called with
// the table's lock held.
func (w *Watch) OnNews(news func()) {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	if w.news = news; w.wake.IsSet() {
		news()
	}
}

func (w *Watch) wakeLocked() {
	if w.news != nil && !w.wake.IsSet() {
		w.news()
	}
	w.wake.Set()
}

// NotifyLocks notifies a session's client that it should reexamine its locks on a file. Delivery is
// best effort, because waiting clients also poll.
func (t *Table) Tell(session dfs.SessionID, locks dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := t.sessions[session]
	if len(all) == 0 {
		return
	}
	w := all[len(all)-1]
	if w.closed || len(w.out.Locks) >= maxBacklog || slices.Contains(w.out.Locks, uint64(locks)) {
		return
	}
	w.out.Locks = append(w.out.Locks, uint64(locks))
	w.wakeLocked()
}

// invalidateLocked queues the invalidation of a path. It returns the invalidation to wait for, or
// nil if the stream has no lease.
func (w *Watch) tellLocked(path string, tree bool) *recall {
	switch {
	case !w.hasRoomLocked():
	case tree:
		w.out.Trees = append(w.out.Trees, path)
	default:
		w.out.Paths = append(w.out.Paths, path)
	}
	if w.leases == 0 {
		return nil
	}
	return w.recallLocked()
}

// hasSpaceLocked reports whether the next response can hold another invalidation. If not, it
// replaces the response's list with an invalidation of everything.
func (w *Watch) hasRoomLocked() bool {
	if w.numberLocked(); len(w.out.Paths)+len(w.out.Trees)+len(w.out.Filters) < maxBacklog {
		return true
	}
	w.flushLocked()
	return false
}

// numberLocked gives the next response a number, so that the client acknowledges it.
func (w *Watch) numberLocked() {
	if w.out.Number == 0 {
		w.number++
		w.out.Number = w.number
	}
	w.wakeLocked()
}

// flushLocked invalidates the client's whole cache. The grants stay in the table until the client
// acknowledges that.
func (w *Watch) flushLocked() {
	w.numberLocked()
	w.out.Paths, w.out.Filters, w.out.Trees = nil, nil, []string{string(dfs.Root)}
	w.flush, w.refused = w.out.Number, 0
}

// invalidationLocked returns the invalidation that the next response will carry.
func (w *Watch) recallLocked() *recall {
	if w.open == nil {
		w.open = &recall{number: w.out.Number, settled: w.t.h.NewEvent()}
		w.recalls = append(w.recalls, w.open)
		w.t.recalls = append(w.t.recalls, w.open)
		w.t.waits.Add(1)
	}
	return w.open
}

// Acknowledge completes the invalidations of all responses up to number.
func (w *Watch) Acknowledge(number uint64) {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	for len(w.recalls) > 0 && w.recalls[0].number <= number {
		w.t.settleLocked(w.recalls[0])
		w.recalls = w.recalls[1:]
	}
	if w.flush != 0 && w.flush <= number {
		w.flush = 0
		w.dropAllLocked()
	}
	w.grantLocked()
}

// Renew responds to a ping with a new lease. The caller must have confirmed leadership after
// receiving the ping. The lease is withheld while invalidations are unacknowledged, or a client
// could block a change forever.
func (w *Watch) Renew(ping uint64) {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	w.owed = ping
	w.grantLocked()
}

// grantLeaseLocked responds to the pending ping, if there is one and nothing is unacknowledged.
func (w *Watch) grantLocked() {
	if w.owed == 0 || len(w.recalls) > 0 || w.closed {
		return
	}
	w.out.Pong, w.owed = w.owed, 0
	w.leases++
	w.wakeLocked()
	w.t.h.Go("promise-lease", func() {
		_ = w.t.h.Sleep(context.Background(), w.t.lease)
		w.lapse()
	})
}

// expireLease ends one lease. If it was the last and invalidations are unacknowledged, the client
// is presumed dead and the stream is closed.
func (w *Watch) lapse() {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	if w.leases--; w.leases > 0 {
		return
	}
	if len(w.recalls) > 0 && !w.closed {
		w.closed = true
		w.t.count.Lapsed.Add(1)
		w.wakeLocked()
	}
	if w.closed {
		w.removeLocked()
	}
}

// Close closes the stream. Its grants stay in force until its last lease expires.
func (w *Watch) Close() {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	w.closeLocked()
}

func (w *Watch) closeLocked() {
	w.closed = true
	w.wakeLocked()
	if w.leases == 0 {
		w.removeLocked()
	}
}

// WaitRemoved blocks until a closed stream's last lease has expired.
func (w *Watch) Gone(ctx context.Context) error { return w.gone.Wait(ctx) }

// removeLocked removes a stream without a lease from the table, and completes its invalidations.
func (w *Watch) removeLocked() {
	if w.gone.IsSet() {
		return
	}
	w.dropAllLocked()
	for _, r := range w.recalls {
		w.t.settleLocked(r)
	}
	w.recalls = nil
	delete(w.t.watches, w.ID)
	left := slices.DeleteFunc(slices.Clone(w.t.sessions[w.Session]), func(o *Watch) bool { return o == w })
	if w.t.sessions[w.Session] = left; len(left) == 0 {
		delete(w.t.sessions, w.Session)
	}
	w.gone.Set()
}

// dropAllLocked drops the stream's grants and filters without notifying the client.
func (w *Watch) dropAllLocked() {
	for _, p := range w.held {
		w.t.dropLocked(p)
	}
	for len(w.filters) > 0 {
		w.t.dropFilterLocked(w.filters[0])
	}
}
