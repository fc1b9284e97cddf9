package metacache

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Timing of the callback stream. A round is one ping interval.
const (
	roundsInLease = 3 // pings per lease period, so that the lease survives two late responses
	// LeaseFraction is the share of the leader's lease duration that a client uses, to tolerate
	// clock drift.
	LeaseFraction = 0.9
	firstRound    = 300 * time.Millisecond // the ping interval until the leader has sent its lease duration
	silentRounds  = 4                      // ping intervals without a response after which the stream is closed
	idleRounds    = 100                    // ping intervals for which pings continue without a lookup
	maxSilences   = 4                      // times that silentRounds may double for a slow leader
)

// callbackStream is one callback stream to the leader. runStream receives and acknowledges
// invalidations, and renew sends pings.
type callbackStream struct {
	s       *Cache
	stream  session.CallbackStream
	sending *host.Mutex

	// Guarded by s.mu.
	ping     uint64 // number of the last ping
	sent     time.Time
	inRound  int
	answered bool // no ping is outstanding
}

// leasedLocked reports whether the client's lease is valid. While it is, no new leader serves
// requests.
func (s *Cache) leasedLocked(now time.Time) bool {
	return s.round-s.lease.round < roundsInLease && s.lease.Holds(now)
}

// noteLookupLocked keeps the lease renewed for as long as a lookup justifies. A ping costs the
// leader about as much as a lookup, so that takes more than one lookup per lease period.
func (s *Cache) noteLookupLocked(now time.Time) {
	rounds := 0
	if len(s.listeners) > 0 {
		// Always renew for a FUSE mount. Its lookups are rare only because the kernel caches
		// entries under this lease.
		rounds = idleRounds
	} else if now.Sub(s.lastLookup) < roundsInLease*s.pingInterval {
		rounds = roundsInLease
	}

	s.lastLookup = now
	s.startLocked()
	if rounds > 0 {
		s.pingUntilLocked(min(max(s.until, s.round)+rounds, s.round+idleRounds))
	}
}

// pingUntilLocked keeps the lease renewed at least until the given round.
func (s *Cache) pingUntilLocked(round int) {
	s.until = max(s.until, round)
	if s.wanted != nil {
		s.wanted.Set()
		s.wanted = nil
	}
}

// startLocked starts the callback stream on first use.
func (s *Cache) startLocked() {
	if !s.started {
		s.started = true
		s.c.Host.Go("callback-stream", s.run)
	}
}

// EnsureStream starts the callback stream, for a client that needs lock callbacks.
func (s *Cache) EnsureStream() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startLocked()
	s.pingUntilLocked(s.round + idleRounds)
}

// roundLength returns the ping interval, which depends on the leader's lease duration.
func (s *Cache) roundLength() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pingInterval
}

// run keeps a callback stream open until the client closes. It empties the cache whenever a stream
// ends, because the leader then stops sending invalidations for the cached entries.
func (s *Cache) run() {
	retry := s.c.NewEndlessRetrier()
	for s.c.Context.Err() == nil {
		began := s.c.Host.Now()
		current, address, err := s.runStream()
		s.mu.Lock()
		established := s.streamID != 0
		s.mu.Unlock()
		s.forgetAll()

		switch kind := dfs.KindOf(err); {
		case kind == dfs.SessionExpired && current != nil:
			// The stream may have reached another cluster. A KeepAlive checks the cluster's ID.
			sessions := s.c.Sessions[session.Batched]
			if dfs.IsKind(sessions.Renew(current), dfs.SessionExpired) {
				sessions.Forget(current)
			}
		case address != "" && (kind == dfs.NotLeader || kind == dfs.Unavailable):
			s.c.MasterFailed(address, err)
		}

		// A stream that lasted resets the backoff.
		if established && s.c.Host.Now().Sub(began) > time.Second {
			retry = s.c.NewEndlessRetrier()
		}
		if retry.WaitForMaster(s.c.Context, err) != nil {
			return
		}
	}
}

// runStream serves one callback stream until it fails. It returns the stream's session, the
// master's address and the error. The stream is tied to a session so that, after a failover, the
// new leader can determine which clients may still hold leases.
func (s *Cache) runStream() (current *session.Session, address string, err error) {
	ctx, cancel := s.c.Host.WithCancel(s.c.Context)
	defer cancel()

	current, err = s.c.Sessions[session.Batched].Get(ctx)
	if err != nil {
		return nil, "", err
	}

	m, err := s.c.Leader()
	if err != nil {
		return nil, "", err
	}

	w := s.newCallbackStream()
	stream, done, err := s.c.OpenCallbacks(ctx, m)
	defer done()

	w.stream = stream
	if err == nil {
		err = w.send(ctx, &pb.CallbackRequest{Session: current.ID})
	}
	if err != nil {
		return current, m.Address, rpc.FromStatus(err)
	}

	s.c.Host.Go("cache-lease", func() { w.renew(ctx, cancel) })
	for {
		r, err := w.stream.Recv()
		if err != nil {
			return current, m.Address, rpc.FromStatus(err)
		}

		// Invalidate before acknowledging, because the leader makes the change visible as soon as
		// it has the acknowledgment.
		s.apply(w, r)
		if f := s.onLocks.Load(); f != nil {
			(*f)(r.Locks)
		}
		if r.Number == 0 {
			continue
		}
		if err := w.send(ctx, &pb.CallbackRequest{Acknowledged: r.Number}); err != nil {
			return current, m.Address, rpc.FromStatus(err)
		}
	}
}

func (s *Cache) newCallbackStream() *callbackStream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &callbackStream{s: s, sending: host.NewMutex(s.c.Host), answered: true, inRound: s.round}
}

// send serializes sends, as gRPC requires.
func (w *callbackStream) send(ctx context.Context, r *pb.CallbackRequest) error {
	if err := w.sending.Lock(ctx); err != nil {
		return err
	}
	defer w.sending.Unlock()
	return w.stream.Send(r)
}

// renew pings the leader periodically while the cache is in use. It closes the stream if the leader
// stops responding, so that the client reconnects: a new leader delays its work until this client
// has reconnected or its lease has expired.
func (w *callbackStream) renew(ctx context.Context, cancel context.CancelFunc) {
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

		if w.s.c.Host.Sleep(ctx, w.s.roundLength()) != nil {
			return
		}
	}
}

// next advances to the next ping interval and returns what the method renew should do. The result
// ping is the number of the ping to send, or 0 if the last one is unanswered. If the cache is idle,
// the result wanted is an event that the next lookup sets; otherwise it is nil. The result silent
// means that the leader has been unresponsive for too long, and that the stream should be closed.
func (w *callbackStream) next() (ping uint64, wanted host.Event, silent bool) {
	s := w.s
	s.mu.Lock()
	defer s.mu.Unlock()

	s.round++
	if !w.answered || s.streamID == 0 {
		// Reconnecting adds load to a slow leader, so double the timeout after each reconnect. A
		// client with invalidation listeners keeps the short timeout, because the kernel's caches
		// must be dropped promptly if the leader is lost.
		limit := silentRounds
		if s.streamID == 0 || len(s.listeners) == 0 {
			limit <<= s.silences
		}
		silent = s.round-w.inRound > limit
		if silent {
			s.silences = min(s.silences+1, maxSilences)
		}
		return 0, nil, silent
	}

	if s.round > s.until {
		s.lease = lease{}
		if s.wanted == nil {
			s.wanted = s.c.Host.NewEvent()
		}
		return 0, s.wanted, false
	}

	w.ping++
	w.sent = s.c.Host.Now()
	w.inRound = s.round
	w.answered = false
	return w.ping, nil, false
}

// lease is the client's cache lease. It expires by the clock or after roundsInLease ping intervals,
// whichever comes first. The clock covers a process that was stopped, and the count of intervals
// covers a clock that was set back.
type lease struct {
	Span
	round int
}

// Span is a period of time.
type Span struct {
	From   time.Time
	Length time.Duration
}

// Holds reports whether now is within s by both the monotonic and the wall clock. Neither is enough
// alone: the monotonic clock may stop while the machine is suspended, and the wall clock can be set
// back.
func (s Span) Holds(now time.Time) bool {
	// Round(0) strips the monotonic reading.
	steady, date := now.Sub(s.From), now.Round(0).Sub(s.From.Round(0))
	return steady >= 0 && steady < s.Length && date >= 0 && date < s.Length
}
