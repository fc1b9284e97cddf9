// Package coherence keeps the metadata caches of clients consistent with the namespace. It serves
// their callback streams, grants cache leases with reads, and makes a new leader wait out the
// leases of its predecessor. Package cachelease holds the leases and describes the protocol.
package coherence

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/sessions"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// Service serves caching clients during one leadership epoch. It is safe for concurrent use.
type Service struct {
	*leadership.Epoch
	Table *cachelease.Table

	sessions *sessions.Tracker
	syncer   *metasync.Syncer
	grace    *gracePeriod
}

// New returns a Service and starts its grace period.
func New(
	epoch *leadership.Epoch, table *cachelease.Table, tracker *sessions.Tracker, syncer *metasync.Syncer,
) (*Service, error) {
	s := &Service{Epoch: epoch, Table: table, sessions: tracker, syncer: syncer}
	var err error
	s.grace, err = startGracePeriod(epoch, table)
	return s, err
}

// StreamLease is how long a client may use its cache after a ping. When a caching client dies, the
// next change to something that it cached is delayed by up to this long. If the leader fails at the
// same time, the new leader also waits this long before it replies to requests.
const StreamLease = time.Second

// CallbackStream is the server side of an RPC of the Callbacks service.
type CallbackStream = grpc.BidiStreamingServer[proto.CallbackRequest, proto.CallbackResponse]

// Serve serves one client's callback stream until the client disconnects or the leadership epoch
// ends.
func (s *Service) Serve(stream CallbackStream) error {
	ctx := stream.Context()
	first, err := stream.Recv()
	if err != nil {
		return err
	}

	w, err := s.openStream(ctx, dfs.SessionID(first.Session))
	if err != nil {
		return err
	}
	defer s.closeStream(w)

	s.Host.Go("callback-requests", func() {
		s.receive(ctx, stream, w)
		w.Close()
	})

	for {
		out, err := w.Next(ctx)
		if err != nil {
			return err
		}
		if err := stream.Send(out); err != nil {
			return err
		}
	}
}

// openStream opens a session's callback stream, which the caller must pass to closeStream. Before
// the session gets any lease, the journal records that it is caching, so that the next leader waits
// for its leases to expire.
func (s *Service) openStream(ctx context.Context, id dfs.SessionID) (*cachelease.Stream, error) {
	if err := s.sessions.KeepAlive(ctx, id); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err // The client may have opened a newer stream, which Open would close.
	}

	user := ""
	if p := security.PrincipalOf(ctx); !p.MayImpersonate() {
		user = p.Name
	}

	w := s.Table.Open(id, user)
	// A client empties its cache before it opens a stream, so the grace period need not wait for
	// this session any longer.
	s.grace.returned(id)
	if err := s.Evaluator.MarkCaching(ctx, id, func() bool { return true }); err != nil {
		s.closeStream(w)
		return nil, err
	}
	return w, nil
}

// closeStream closes a callback stream. Once the stream's lease has expired, a background goroutine
// clears the journal's record that the session is caching.
func (s *Service) closeStream(w *cachelease.Stream) {
	s.Go("end-callback-stream", func() {
		w.Close()
		if w.WaitRemoved(s.Ctx) == nil {
			// If this fails, the stale record only delays the next failover by StreamLease.
			_ = s.Evaluator.MarkCaching(s.Ctx, w.Session, func() bool { return s.Table.HasStream(w.Session) })
		}
	})
}

// receive processes a client's acknowledgments and pings until the stream or the epoch ends. It
// confirms leadership after receiving each ping. That proves that the client sent the ping before
// any later leader was elected, so the renewed lease expires before that leader's grace period
// ends.
func (s *Service) receive(ctx context.Context, stream CallbackStream, w *cachelease.Stream) {
	for {
		r, err := stream.Recv()
		if err != nil {
			return
		}

		w.Acknowledge(r.Acknowledged)
		if r.Ping == 0 {
			continue
		}
		if s.ReadIndex.Wait(ctx) != nil {
			return
		}

		s.sessions.Touch(w.Session)
		w.Renew(r.Ping)
	}
}

// Read describes which parts of the namespace the reply to a read reveals.
type Read struct {
	Path     string // the path whose status the reply reveals, or empty
	Children bool   // the reply lists the directory at Path
	Symlinks bool   // the reply also depends on symbolic links, which can be anywhere
}

// Pending returns the cache invalidations that must be acknowledged before the reply to the given
// read is sent. If it cannot determine them, it returns all pending invalidations. Call it inside
// the StateMachine.View call that produced the reply.
func (s *Service) Pending(r inodestore.Reader, read Read) cachelease.Invalidations {
	if read.Symlinks && s.Table.Invalidating() {
		return s.Table.All()
	}
	if !s.Table.Invalidating() || read.Path == "" {
		return cachelease.Invalidations{}
	}

	p, err := dfs.ParsePath(read.Path)
	if err != nil {
		return cachelease.Invalidations{}
	}

	dentries, err := namespace.Dentries(r, p)
	if err != nil {
		return s.Table.All()
	}

	below := dfs.InodeID(0)
	if read.Children {
		last := dentries[len(dentries)-1]
		if n, err := r.Child(last.Parent, last.Name); err == nil && n != nil {
			below = n.ID
		}
	}
	return s.Table.At(dentries, below)
}
