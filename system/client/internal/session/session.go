package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

type positionKey struct{}

// WithJournalPosition returns a context whose mutations store their journal position in last.
func WithJournalPosition(ctx context.Context, last *atomic.Uint64) context.Context {
	return context.WithValue(ctx, positionKey{}, last)
}

// recordPosition implements WithJournalPosition. result may be nil.
func recordPosition(ctx context.Context, result *pb.Result) {
	if last, ok := ctx.Value(positionKey{}).(*atomic.Uint64); ok {
		last.Store(result.GetPosition())
	}
}

// maxOutstandingMutations limits the concurrent mutations of a session, and so the responses that
// the master must retain.
var maxOutstandingMutations = host.NewLimit("session.maxOutstandingMutations", 4096, 2)

// maxReopens limits how many new sessions one mutation tries.
const maxReopens = 3

// Session numbers mutations so that the master can apply each exactly once. A sequence number is
// never reused.
type Session struct {
	ID uint64

	mu   sync.Mutex
	next uint64          // the next sequence number
	low  uint64          // all mutations with a lower sequence number have ended
	open map[uint64]bool // mutations in progress
}

// newSession returns a session whose sequence numbers start at 1, since 0 means none.
func newSession(id uint64) *Session {
	return &Session{ID: id, next: 1, low: 1, open: make(map[uint64]bool)}
}

// Begin returns the sequence number for a new mutation. The caller must call End.
func (s *Session) Begin() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	sequence := s.next
	s.next++
	s.open[sequence] = true
	return sequence
}

// End records that a mutation will not be sent again. The master can forget the mutation's response
// once all earlier mutations of the session have ended too.
func (s *Session) End(sequence uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, sequence)
	for s.low < s.next && !s.open[s.low] {
		s.low++
	}
}

// ackedBelow returns the sequence number below which the master may forget responses.
func (s *Session) ackedBelow() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.low
}

// Manager opens a session on demand, keeps it alive, and replaces it when it expires. Retries of a
// mutation stay in the session in which it began.
type Manager struct {
	c       *Conn
	opening *host.Mutex     // held while a session is being opened
	Slots   *host.Semaphore // enforces maxOutstandingMutations

	mu       sync.Mutex
	current  *Session
	renewing bool // keepAlive is running
}

func newManager(c *Conn) *Manager {
	slots := host.NewSemaphore(c.Host, int64(maxOutstandingMutations.On(c.Host)))
	return &Manager{c: c, opening: host.NewMutex(c.Host), Slots: slots}
}

// Current returns the current session, or nil.
func (s *Manager) Current() *Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// Get returns the current session, opening one if necessary. Concurrent callers wait for the same
// one.
func (s *Manager) Get(ctx context.Context) (*Session, error) {
	if current := s.Current(); current != nil {
		return current, nil
	}
	if err := s.opening.Lock(ctx); err != nil {
		return nil, dfs.Wrap(err, "open session", "")
	}
	defer s.opening.Unlock()

	if current := s.Current(); current != nil {
		return current, nil
	}

	// The nonce makes retries idempotent.
	open := &pb.Operation{Kind: &pb.Operation_OpenSession{OpenSession: &pb.OpenSession{
		Client: s.c.Config.Name, Nonce: s.c.Host.Rand().Uint64(),
	}}}
	who := &rpc.Caller{Identity: rpc.IdentityToProto(s.c.Config.Identity)}
	result, _, err := s.c.Execute(ctx, who, open, Unary)
	if err != nil {
		return nil, dfs.Wrap(err, "open session", "")
	}
	if result.Session == 0 {
		return nil, dfs.Errorf(dfs.Unknown, "open session", "", "the master gave no session: see its log")
	}

	opened := newSession(result.Session)
	s.adopt(opened)
	return opened, nil
}

// adopt makes opened the current session, and starts keepAlive if it is not running.
func (s *Manager) adopt(opened *Session) {
	s.mu.Lock()
	s.current = opened
	start := !s.renewing
	s.renewing = true
	s.mu.Unlock()
	if start {
		s.c.Host.Go("session-keepalive", s.keepAlive)
	}
}

// Forget drops an expired session, unless it has already been replaced.
func (s *Manager) Forget(expired *Session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == expired {
		s.current = nil
	}
}

// keepAlive renews the current session periodically until the client closes.
func (s *Manager) keepAlive() {
	for s.c.Host.Sleep(s.c.Context, s.c.Config.KeepAlive) == nil {
		current := s.Current()
		if current == nil {
			continue
		}
		if err := s.Renew(current); dfs.IsKind(err, dfs.SessionExpired) {
			s.Forget(current)
		}
	}
}

// Renew sends a KeepAlive for the session. It retries for Config.KeepAlive, or for one second if
// that is longer.
func (s *Manager) Renew(current *Session) error {
	ctx, cancel := s.c.Host.WithTimeout(s.c.Context, max(s.c.Config.KeepAlive, time.Second))
	defer cancel()
	who := &rpc.Caller{
		Identity: rpc.IdentityToProto(s.c.Config.Identity), Session: current.ID, AckedBelow: current.ackedBelow,
	}
	keep := &pb.Operation{Kind: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAlive{}}}
	_, _, err := s.c.Execute(ctx, who, keep, Unary)
	return err
}

// Mutate executes a mutation exactly once, or reports that its outcome is unknown. op and path are
// used in errors. All waits together are limited by ctx or Config.Timeout. The latter starts again
// while the leader reports that a rename or a write-through advances, since it cannot be stopped.
//
// If the session has expired, the mutation moves to a new one only if no attempt can have taken
// effect.
func (c *View) Mutate(ctx context.Context, op, path string, mutation *pb.Operation, route Route) (*pb.Result, error) {
	callerCtx := ctx
	ctx, cancel := c.Conn.WithDefaultTimeout(ctx)
	defer cancel()

	s := c.Conn.Sessions[route]
	if err := s.Slots.Acquire(ctx, 1); err != nil {
		return nil, dfs.Wrap(err, op, path)
	}
	defer s.Slots.Release(1)

	for reopens := 0; ; reopens++ {
		current, err := s.Get(ctx)
		if err != nil {
			return nil, dfs.Wrap(err, op, path)
		}

		sequence := current.Begin()
		numbered := &pb.Operation{Sequence: sequence, NoFollow: c.NoFollow, Kind: mutation.Kind}
		caller := c.Caller(current, route)
		result, indeterminate, err := c.Conn.Execute(ctx, caller, numbered, route)
		for dfs.IsKind(err, dfs.DeadlineExceeded) && c.Conn.advances(callerCtx, caller, numbered) {
			result, _, err = c.Conn.Execute(callerCtx, caller, numbered, route)
		}
		current.End(sequence)

		if dfs.IsKind(err, dfs.SessionExpired) {
			s.Forget(current)
			if !indeterminate && reopens < maxReopens {
				continue
			}
		}

		recordPosition(ctx, result)
		if c.Conn.Cache != nil {
			c.Conn.Cache.Mutated(mutation, result)
		}
		return result, mutationError(err, op, path, indeterminate)
	}
}

// probeTimeout is how long the leader may wait before it says how a mutation is doing.
const probeTimeout = 100 * time.Millisecond

// advances reports whether operation is a rename or a write-through that has timed out, but that
// the leader has finished since or is still working on without errors.
func (c *Conn) advances(ctx context.Context, caller *rpc.Caller, operation *pb.Operation) bool {
	mayTakeLong := operation.GetRename() != nil || operation.GetCompleteFile().GetPrepared() != nil
	if _, bounded := ctx.Deadline(); bounded || !mayTakeLong {
		return false
	}

	_, err := c.Attempt(WithOperationTimeout(ctx, probeTimeout), caller, operation, Unary)
	return err == nil || (dfs.IsKind(err, dfs.DeadlineExceeded) && dfs.RetryAfter(err) > 0)
}

// mutationError wraps err, adding a warning if the mutation's outcome is unknown.
func mutationError(err error, op, path string, indeterminate bool) error {
	if err == nil {
		return nil
	}

	wrapped := dfs.Wrap(err, op, path)
	kind := dfs.KindOf(err)
	unknown := kind == dfs.DeadlineExceeded || kind == dfs.Canceled || (kind == dfs.SessionExpired && indeterminate)
	if !unknown {
		return wrapped
	}

	return &dfs.Error{Kind: kind, Op: op, Path: path, Err: wrapped,
		Detail: "its outcome is unknown: check whether it took effect before you try again; " + dfs.DetailOf(err)}
}
