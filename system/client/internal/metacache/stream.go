package metacache

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Timing of the callback stream.
const (
	roundsInLease    = 3                      // one ping per round, so two may be late
	LeaseFraction    = 0.9                    // of the leader's lease that a client uses, to tolerate clock drift
	firstRound       = 300 * time.Millisecond // until the leader has sent its lease duration
	silentRounds     = 4                      // rounds without a pong after which the stream is closed
	idleRounds       = 100                    // rounds for which pings continue without a lookup
	maxSilences      = 4                      // times that silentRounds may double for a slow leader
	reconnectFloor   = 5 * time.Millisecond   // backoff between streams
	reconnectCeiling = 200 * time.Millisecond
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

// run keeps a callback stream open until the client closes. It empties the cache between streams,
// as the leader assumes.
func (s *Cache) run() {
	backoff := flow.Backoff{Base: reconnectFloor * 3 / 2, Max: reconnectCeiling * 3 / 2, Jitter: 2. / 3}
	for attempt := 1; s.c.Context.Err() == nil; attempt++ {
		began := s.c.Host.Now()
		current, address, err := s.runStream()
		s.forgetAll()
		switch kind := dfs.KindOf(err); {
		case kind == dfs.SessionExpired && current != nil:
			s.c.Sessions[session.Batched].Forget(current)
		case address != "" && (kind == dfs.NotLeader || kind == dfs.Unavailable):
			s.c.MasterFailed(address, err)
		}
		// A stream that lasted resets the backoff.
		if s.c.Host.Now().Sub(began) > time.Second {
			attempt = 1
		}
		if backoff.Wait(s.c.Context, s.c.Host, attempt) != nil {
			return
		}
	}
}

// runStream serves one stream until it fails, and returns its session, its master and the error.
// The session tells the next leader which clients to wait for.
func (s *Cache) runStream() (current *session.Session, address string, err error) {
	ctx, cancel := s.c.Host.WithCancel(s.c.Context)
	defer cancel()
	if current, err = s.c.Sessions[session.Batched].Get(ctx); err != nil {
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
		// Invalidate before acknowledging, because the leader then makes the change visible.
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

// renew sends a ping every round while the cache is in use. It closes the stream if the leader is
// silent, because the next leader waits for this client.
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

// next starts a round. It returns the ping to send, or 0 if one is outstanding; an event to wait
// for if the cache is idle; or silent if the stream should be closed.
func (w *callbackStream) next() (ping uint64, wanted host.Event, silent bool) {
	s := w.s
	s.mu.Lock()
	defer s.mu.Unlock()
	s.round++
	if !w.answered || s.streamID == 0 {
		// Reconnecting adds load to a slow leader, so back off, unless listeners must learn of its
		// loss in time.
		limit := silentRounds
		if s.streamID == 0 || len(s.listeners) == 0 {
			limit <<= s.silences
		}
		if silent = s.round-w.inRound > limit; silent {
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
	w.sent, w.inRound, w.answered = s.c.Host.Now(), s.round, false
	return w.ping, nil, false
}

// lease is measured both by the clock, which advances while the process is stopped, and in rounds,
// which are immune to clock changes.
type lease struct {
	Span
	round int
}

// Span is a period of time.
type Span struct {
	From   time.Time
	Length time.Duration
}

// Holds reports whether now is within s by both the monotonic and the wall clock. The first may
// stop while the machine is suspended, and the second can be set.
func (s Span) Holds(now time.Time) bool {
	// Round(0) strips the monotonic reading.
	steady, date := now.Sub(s.From), now.Round(0).Sub(s.From.Round(0))
	return steady >= 0 && steady < s.Length && date >= 0 && date < s.Length
}
