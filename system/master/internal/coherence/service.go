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
	"github.com/forebay/forebay/system/snapshot"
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

// MaxLease is the longest duration of a cache lease.
const MaxLease = time.Hour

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

// Grant grants a cache lease on n, the inode at p, and adds it to res, unless the lease is refused.
// Block locations cannot be leased, because they are not in the inode. Call Grant inside the View
// that read n.
//
// The lease outlasts the path's next sync, so that one reply after a listing of the directory can
// renew all of the client's statuses in it. The listing has invalidated those that changed.
func (s *Service) Grant(r inodestore.Reader, op *proto.GetStatus, p dfs.Path, n *inodestore.Inode, res *proto.Result) {
	if op.Locations || op.SyncOverride {
		return
	}

	fresh := freshFor(s.validity(p, false))
	if mount, _ := s.State.Mounts().Resolve(p); mount != nil && n.Persist != dfs.Persisted {
		fresh = max(fresh, mount.Interval()) // Such an entry is not synced, so it would never get a lease.
	}
	if fresh <= 0 {
		return
	}

	dentries, err := namespace.Dentries(r, p)
	if err != nil || !s.Table.Grant(op.StreamId, p, dentries, n.IsDir()) {
		return
	}

	lease := MaxLease
	if n.IsDir() && s.Host.Now().Sub(namespace.EntriesChanged(r, n)).Abs() < busyDirectory {
		lease = busyDirectoryTTL
	} else if n.IsDir() {
		s.Table.GrantTimes(op.StreamId, dentries[len(dentries)-1])
	}

	if fresh >= lease || s.State.Mounts().At(p) != nil { // A listing does not cover a mount point.
		res.LeaseNs = int64(min(lease, fresh))
		return
	}

	res.LeaseNs = int64(lease)
	res.FreshNs = int64(fresh)
	res.SiblingsFreshNs = int64(s.validity(p.Parent(), true).UntilRefresh)
}

// validity returns the validity of p, or of its children, under the sync interval of its mount.
func (s *Service) validity(p dfs.Path, children bool) metasync.Validity {
	mount, _ := s.State.Mounts().Resolve(p)
	if mount == nil || (!children && !mount.POSIX && s.State.DatasetSnapshots().Keeps(p)) {
		return metasync.Forever
	}
	return s.syncer.Validity(metasync.Query{Path: p, Children: children, Interval: mount.SyncInterval})
}

// freshFor returns how long a client may cache metadata. The time ends early, so that the client's
// next request tells the leader to refresh the metadata before it expires.
func freshFor(v metasync.Validity) time.Duration {
	if v.Expiring() {
		return v.Left
	}
	return v.UntilRefresh
}

// A directory whose entries changed within busyDirectory is likely to change again. A cache lease
// on such a directory does not cover its timestamps; otherwise every create in the directory would
// wait for an invalidation at every client that uses it. Instead, clients cache the directory's
// status for only busyDirectoryTTL, which bounds how stale the timestamps can be.
const (
	busyDirectory    = time.Second
	busyDirectoryTTL = 250 * time.Millisecond
)

// maxFilteredNames is the size of the largest directory that gets a name filter. Reading that many
// names blocks Apply for about a millisecond.
const maxFilteredNames = 4096

// GrantNames adds a name filter for the parent of the missing path p to res, if the caller may list
// that directory and it is not due for a sync. Call it inside the View that looked up p.
func (s *Service) GrantNames(
	r inodestore.Reader, req *namespace.Request, op *proto.GetStatus, p dfs.Path, res *proto.Result,
) {
	parent := p.Parent()
	dir, err := s.State.Status(r, req, parent)
	if err != nil || !dir.IsDir() || !namespace.MayRead(req, dir) || !op.TrustListing || op.SyncOverride ||
		op.Path != string(p) {
		return
	}

	rest := min(MaxLease, s.validity(parent, true).Left)
	if mount, _ := s.State.Mounts().Resolve(p); mount != nil && (rest <= 0 || !dir.Loaded) {
		return
	}

	names, count := new(dfs.NameFilter), 0
	names.Add(dfs.HashName(snapshot.DirName)) // It can exist without being listed.
	err = r.List(dir.ID, "", func(n *inodestore.Inode) bool {
		names.Add(dfs.HashName(n.Name))
		count++
		return count <= maxFilteredNames
	})
	if err != nil || count > maxFilteredNames {
		return
	}

	dentries, err := namespace.Dentries(r, parent)
	if err == nil && s.Table.Grant(op.StreamId, parent, dentries, true) &&
		s.Table.GrantNames(op.StreamId, op.Filter, dir.ID, names) {
		res.Names, res.LeaseNs = names[:], int64(rest)
	}
}

// Read describes which parts of the namespace the reply to a read reveals.
type Read struct {
	Path     string // the path whose status the reply reveals, or empty
	Children bool   // the reply lists the directory at Path
	Siblings bool   // the reply has a Bloom filter of the names in the parent of Path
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
	below := dfs.InodeID(0)
	if err == nil && read.Siblings {
		below = dentries[len(dentries)-1].Parent
	}
	if err != nil {
		return s.Table.All()
	}

	if read.Children {
		last := dentries[len(dentries)-1]
		if n, err := r.Child(last.Parent, last.Name); err == nil && n != nil {
			below = n.ID
		}
	}
	return s.Table.At(dentries, below)
}
