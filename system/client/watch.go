package client

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// How the watch goes on.
const (
	roundsInLease = 3                      // a ping in each: two may be late
	leaseShare    = 0.9                    // of what the leader gives: clocks that go slower than its own by less than this do no harm
	firstRound    = 300 * time.Millisecond // until the leader has said how long a lease is
	silentRounds  = 4                      // without an answer, after which the leader is taken for gone
	idleRounds    = 100                    // for which pings go on without a question for a status, at most
	maxSilences   = 4                      // that double the patience with a leader
	watchFloor    = 5 * time.Millisecond   // between attempts, at first
	watchCeiling  = 200 * time.Millisecond
)

// watching is one stream to a leader, which tells of changes and gives leases.
// Two tasks work with it: one receives and acknowledges (watchOnce), the other one pings (renew). What both know of the lease is in statuses.
type watching struct {
	s       *statuses
	stream  conversation
	sending *host.Mutex

	// Guarded by s.mu.
	ping     uint64 // the last one
	sent     time.Time
	inRound  int
	answered bool // the last ping was, or there was none
}

// watch has a watch for as long as the client lives. What was promised by one that ended is forgotten before the next one begins: the leader counts
// on that.
// It is started by the first question for a status, so that clients which keep nothing cost the leader nothing. Pauses between attempts are drawn
// by lot: after a failover all clients come at once.
func (s *statuses) watch() {
	pause := watchFloor
	for s.c.life.Err() == nil {
		began := s.c.h.Now()
		current, address, err := s.watchOnce()
		s.forgetAll()
		switch kind := dfs.KindOf(err); {
		case kind == dfs.SessionExpired && current != nil:
			s.c.sessions[shared].expired(current)
		case address != "" && (kind == dfs.NotLeader || kind == dfs.Unavailable):
			s.c.masters.failed(address, leaderHint(err))
		}
		// A watch that has lasted was no failed attempt.
		if s.c.h.Now().Sub(began) > time.Second {
			pause = watchFloor
		}
		if s.c.h.Sleep(s.c.life, pause/2+time.Duration(s.c.h.Rand().Int64N(int64(pause)))) != nil {
			return
		}
		pause = min(2*pause, watchCeiling)
	}
}

// watchOnce watches until the stream ends, and tells why, and in which session and at which master that was.
// The watch belongs to a session, by which the next leader knows whom it has to wait for. It has no retries of its own: every end is an
// end of all promises, and watch begins anew.
func (s *statuses) watchOnce() (current *session, address string, err error) {
	ctx, cancel := s.c.h.WithCancel(s.c.life)
	defer cancel()
	if current, err = s.c.sessions[shared].get(ctx); err != nil {
		return nil, "", err
	}
	m, err := s.c.masters.leader()
	if err != nil {
		return nil, "", err
	}
	w := s.newWatching()
	if s.c.cfg.Carrier == nil {
		w.stream, err = m.watches.Open(ctx)
	} else {
		ch := m.channel(ctx, s.c.h)
		defer ch.leave()
		w.stream = ch
	}
	if err == nil {
		err = w.send(ctx, &pb.CallbackRequest{Session: current.id})
	}
	if err != nil {
		return current, m.address, rpc.FromStatus(err)
	}
	s.c.h.Go("status-lease", func() { w.renew(ctx, cancel) })
	for {
		r, err := w.stream.Recv()
		if err != nil {
			return current, m.address, rpc.FromStatus(err)
		}
		// Everything that r breaks is forgotten before it is acknowledged (INV-3 of statuses): the leader lets others see the change right after.
		s.take(w, r)
		s.c.locks.told(r.Locks)
		if r.Number == 0 {
			continue
		}
		if err := w.send(ctx, &pb.CallbackRequest{Acknowledged: r.Number}); err != nil {
			return current, m.address, rpc.FromStatus(err)
		}
	}
}

// newWatching counts the silence from now on: the first response may take as long as an answer to a ping.
func (s *statuses) newWatching() *watching {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &watching{s: s, sending: host.NewMutex(s.c.h), answered: true, inRound: s.round}
}

// send is for both tasks of the watch: gRPC allows one sender at a time.
// An error ends the stream, and the task that receives hears of it and tells why.
func (w *watching) send(ctx context.Context, r *pb.CallbackRequest) error {
	if err := w.sending.Lock(ctx); err != nil {
		return err
	}
	defer w.sending.Unlock()
	return w.stream.Send(r)
}

// renew pings in each round, so that the lease goes on while statuses are wanted. It ends the watch when the leader is silent: whoever
// leads next waits for this client.
func (w *watching) renew(ctx context.Context, cancel context.CancelFunc) {
	for {
		ping, wanted, silent := w.next()
		switch {
		case silent:
			cancel()
			return
		case wanted != nil:
			if wanted.Wait(ctx) != nil {
				return
			}
			continue
		case ping != 0 && w.send(ctx, &pb.CallbackRequest{Ping: ping}) != nil:
			return
		}
		if w.s.c.h.Sleep(ctx, w.s.roundLength()) != nil {
			return
		}
	}
}

// next begins a round. It gives the ping to send, 0: none, since the last one was not answered yet; or what to wait for, since nobody wants a status.
// A round is about a third of the lease. One ping is under way at a time, and the lease counts from when it was sent: the leader counts from when it has
// it, which is later.
func (w *watching) next() (ping uint64, wanted host.Event, silent bool) {
	s := w.s
	s.mu.Lock()
	defer s.mu.Unlock()
	s.round++
	if !w.answered || s.id == 0 {
		// A new watch is more work for a leader that is merely slow. Those who keep statuses elsewhere must hear of its loss in time, however.
		patience := silentRounds
		if s.id == 0 || len(s.hearers) == 0 {
			patience <<= s.silences
		}
		if silent = s.round-w.inRound > patience; silent {
			s.silences = min(s.silences+1, maxSilences)
		}
		return 0, nil, silent
	}
	if s.round > s.until {
		s.lease = lease{}
		if s.wanted == nil {
			s.wanted = s.c.h.NewEvent()
		}
		return 0, s.wanted, false
	}
	w.ping++
	w.sent, w.inRound, w.answered = s.c.h.Now(), s.round, false
	return w.ping, nil, false
}

// lease is a span of this client's time. It is counted by the clock, which goes on while the process is stopped, and by rounds, which do
// not go back when the clock is set.
type lease struct {
	span
	round int
}

// span is a time from a moment on. It has ended when either clock says so: the one for spans stands still while the machine sleeps, and the one for
// dates can be set.
type span struct {
	from   time.Time
	length time.Duration
}

// holds wants both of the machine's clocks to agree: the steady one may stand still while the machine sleeps, and the date may be set.
func (s span) holds(now time.Time) bool {
	// Round(0) takes the steady reading away, so that Sub compares dates.
	steady, date := now.Sub(s.from), now.Round(0).Sub(s.from.Round(0))
	return steady >= 0 && steady < s.length && date >= 0 && date < s.length
}
