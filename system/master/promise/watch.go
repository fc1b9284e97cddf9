package promise

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// Watch is one client that is told of what it was promised. The table's lock guards it.
//
// Leases are counted by the host's sleeps, not by its clock, which can jump. One that was just given may run beside the one before: the watch
// has a lease while leases is not 0.
// Its life: Open, promises and leases, then Close by its stream's end, by another watch of the session, or by a lease that ended with something not
// acknowledged. It is in the table until its last lease has ended: for so long the client may go by what it knows.
type Watch struct {
	ID      uint64 // by which statuses are asked for
	Session dfs.SessionID
	t       *Table
	opened  int64 // how many were there before
	gone    host.Event

	held    map[Place]*promise
	filters []*filter // the oldest first
	leases  int
	owed    uint64 // the ping that is to be answered once nothing is recalled; 0: none
	closed  bool   // it gets no promise and no lease any more
	refused int    // promises, for want of room, since the last flush
	flush   uint64 // when this response is acknowledged the client has nothing; 0: none such is under way
	number  uint64 // of the last response that broke something
	out     *proto.CallbackResponse
	open    *recall    // of out
	recalls []*recall  // not acknowledged, in order
	wake    host.Event // set when there is something to send
	news    func()     // called when wake is set; nil: somebody waits for that
}

// Open begins a watch, and ends the session's one before: the client has given that up. Close it.
// The one before stays in the table, closed, until its lease has ended. The id is random and never 0: a question with one of another leadership is
// promised nothing.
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

// Watched tells whether a session has a watch, or had one whose lease still runs.
func (t *Table) Watched(session dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.sessions[session]) > 0
}

// Leased tells whether a watch is one of this leadership's, and has a lease.
func (t *Table) Leased(watch uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.watches[watch]
	return w != nil && !w.closed && w.leases > 0
}

// Next is the next response to send, once there is one. NotLeader: the leadership is over; DeadlineExceeded: the watch is, since the client did not
// acknowledge in time, or has closed it.
// Everything that came up since the last response goes into one, so that a slow client has one to read and not thousands.
func (w *Watch) Next(ctx context.Context) (*proto.CallbackResponse, error) {
	for {
		w.t.mu.Lock()
		wake := w.wake
		if w.closed {
			defer w.t.mu.Unlock()
			if w.t.ended {
				return nil, errEnded
			}
			return nil, dfs.Errorf(dfs.DeadlineExceeded, "watch", "", "the watch has ended: open another")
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

// OnNews has news called whenever Next would return at once, and not again until it has: for who serves many watches by one task. It is called under the
// table's lock.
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

// Tell has a session's client look at its locks of a file. It rests on nobody's promise, and nobody waits for it: who wants a lock asks again. Beyond
// maxBacklog, and without a watch, the word is lost for that reason.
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

// tellLocked has the client forget a path. It returns the recall to wait for; nil: the client has no lease.
// The path is the one that the client has asked with.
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

// hasRoomLocked tells whether the response that is being made can break one more thing. Beyond maxBacklog it has the client forget everything, which takes less
// room than a list and is as right.
func (w *Watch) hasRoomLocked() bool {
	if w.numberLocked(); len(w.out.Paths)+len(w.out.Trees)+len(w.out.Filters) < maxBacklog {
		return true
	}
	w.flushLocked()
	return false
}

// numberLocked has the response that is being made break something.
func (w *Watch) numberLocked() {
	if w.out.Number == 0 {
		w.number++
		w.out.Number = w.number
	}
	w.wakeLocked()
}

// flushLocked has the client forget everything. Its promises hold until it has: a change that comes before is recalled like any other.
func (w *Watch) flushLocked() {
	w.numberLocked()
	w.out.Paths, w.out.Filters, w.out.Trees = nil, nil, []string{string(dfs.Root)}
	w.flush, w.refused = w.out.Number, 0
}

// recallLocked is the recall that ends with the response that is being made.
// All that is broken before the response is sent shares one recall: the client acknowledges responses and not paths.
func (w *Watch) recallLocked() *recall {
	if w.open == nil {
		w.open = &recall{number: w.out.Number, settled: w.t.h.NewEvent()}
		w.recalls = append(w.recalls, w.open)
		w.t.recalls = append(w.t.recalls, w.open)
		w.t.waits.Add(1)
	}
	return w.open
}

// Acknowledge notes that the client has forgotten what responses up to number have broken.
// 0 acknowledges nothing. A number may be skipped: each one stands for those before it.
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

// Renew gives the client a lease for a ping, behind which this leader has proved that it leads. A client that has something to acknowledge gets
// it when it did: otherwise one that never does could hold up a change for ever.
func (w *Watch) Renew(ping uint64) {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	w.owed = ping
	w.grantLocked()
}

// grantLocked answers the ping that is owed, if nothing stands against it. A client that pings again before its lease has ended holds two for a
// moment, and leases counts both.
func (w *Watch) grantLocked() {
	if w.owed == 0 || len(w.recalls) > 0 || w.closed {
		return
	}
	w.out.Pong, w.owed = w.owed, 0
	w.leases++
	w.wakeLocked()
	w.t.h.Go("promise-lease", func() {
		_ = w.t.h.Sleep(context.Background(), w.t.lease) // it ends with the node alone
		w.lapse()
	})
}

// lapse ends a lease. If it was the last one, nobody need wait for this client any more; one that has not acknowledged something by then is
// taken for dead, and has to begin anew.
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

// Close ends the watch. Its promises hold until its lease has ended, since the client may not know yet. Gone is set then.
func (w *Watch) Close() {
	w.t.mu.Lock()
	defer w.t.mu.Unlock()
	w.closeLocked()
}

// closeLocked ends a watch. Its promises stay until the last lease has run out, since the client goes by them for so long.
func (w *Watch) closeLocked() {
	w.closed = true
	w.wakeLocked()
	if w.leases == 0 {
		w.removeLocked()
	}
}

// Gone returns once a closed watch has no lease any more.
func (w *Watch) Gone(ctx context.Context) error { return w.gone.Wait(ctx) }

// removeLocked takes a watch out of the table, and lets go on whoever waits for it. It is called when the client can have no lease any more.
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

// dropAllLocked ends all promises without telling the client, who has forgotten them or cannot use them.
func (w *Watch) dropAllLocked() {
	for _, p := range w.held {
		w.t.dropLocked(p)
	}
	for len(w.filters) > 0 {
		w.t.dropFilterLocked(w.filters[0])
	}
}
