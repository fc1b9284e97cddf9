package master

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/master/promise"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// StreamLease is how long a client may use its cache after a ping. When a caching client dies, the
// next change to something that it cached is delayed by up to this long, and so is a simultaneous
// failover.
const promiseLease = time.Second

// MaxLease limits a cache lease in an under-store mount without a sync interval.
const maxPromised = time.Hour

// callbacksServer implements the Callbacks service.
type watchesServer struct {
	proto.UnimplementedCallbacksServer
	m *Master
}

type watchStream = grpc.BidiStreamingServer[proto.CallbackRequest, proto.CallbackResponse]

// Watch implements proto.CallbacksServer.
func (s *watchesServer) Open(stream watchStream) error { return s.serve(stream, (*leadership).watch) }

// serve passes a stream to the current epoch, and redirects the client when the epoch ends.
func (s *watchesServer) serve(stream watchStream, how func(*leadership, watchStream) error) error {
	l := s.m.leader.Load()
	if l == nil {
		return rpc.ToStatus(s.m.notLeader("watch"))
	}
	err := how(l, stream)
	if dfs.IsKind(err, dfs.NotLeader) {
		err = s.m.notLeader("watch")
	}
	return rpc.ToStatus(err)
}

// Serve serves one client's callback stream until the client disconnects or the epoch ends.
func (l *leadership) watch(stream watchStream) error {
	ctx := stream.Context()
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	w, err := l.openWatch(ctx, dfs.SessionID(first.Session))
	if err != nil {
		return err
	}
	defer l.endWatch(w)
	l.m.h.Go("watch-requests", func() {
		l.hear(ctx, stream, w)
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

// openStream opens a session's callback stream, which the caller must pass to closeStream. The
// session is marked in the journal before it gets any lease, so that the next leader waits for it.
func (l *leadership) openWatch(ctx context.Context, id dfs.SessionID) (*promise.Stream, error) {
	if _, err := l.keepSession(ctx, namespace.Request{Session: id}); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err // The client may have opened a newer stream, which Open would close.
	}
	w := l.promises.Open(id)
	// A client empties its cache before it opens a stream.
	l.former.returned(id)
	if err := l.e.MarkCaching(ctx, id, func() bool { return true }); err != nil {
		l.endWatch(w)
		return nil, err
	}
	return w, nil
}

// closeStream closes a stream, and unmarks its session in the background once its lease has
// expired.
func (l *leadership) endWatch(w *promise.Stream) {
	l.task("end-watch", func() {
		w.Close()
		if w.WaitRemoved(l.ctx) == nil {
			// A leftover mark only delays the next failover by one lease.
			_ = l.e.MarkCaching(l.ctx, w.Session, func() bool { return l.promises.HasStream(w.Session) })
		}
	})
}

// receive processes a client's acknowledgments and pings until the stream or the epoch ends. It
// confirms leadership after receiving each ping, so the lease starts before any later leader's
// grace period does.
func (l *leadership) hear(ctx context.Context, stream watchStream, w *promise.Stream) {
	for {
		r, err := stream.Recv()
		if err != nil {
			return
		}
		w.Acknowledge(r.Acknowledged)
		if r.Ping == 0 {
			continue
		}
		if l.reads.Wait(ctx) != nil {
			return
		}
		l.heard(w.Session)
		w.Renew(r.Ping)
	}
}

// Grant grants a cache lease on n, the inode at p, and returns its duration, or 0 if it is refused.
// The lease ends when the next sync is due. Block locations cannot be leased, because they are not
// in the inode. Call Grant inside the View that read n.
func (l *leadership) promise(r inodestore.Reader, op *proto.GetStatus, p dfs.Path, n *inodestore.Inode) time.Duration {
	if op.Locations || op.SyncOverride {
		return 0
	}
	rest := maxPromised
	if mount, _ := l.m.machine.Mounts().Resolve(p); mount != nil {
		rest = min(rest, l.sync.Rest(p, false, mount.SyncInterval))
	}
	if rest <= 0 {
		return 0
	}
	way, err := namespace.Dentries(r, p)
	if err != nil || !l.promises.Grant(op.StreamId, p, way, n.IsDir()) {
		return 0
	}
	if n.IsDir() {
		if l.m.h.Now().Sub(namespace.EntriesChanged(r, n)).Abs() < busyDirectory {
			return min(rest, busyDirectoryTTL)
		}
		l.promises.GrantTimes(op.StreamId, way[len(way)-1])
	}
	return rest
}

// A directory whose entries changed within busyDirectory is likely to change again. The lease does
// not cover its times, or every create in it would wait for an invalidation at every client that
// uses it. Clients cache its status for busyDirectoryTTL instead, which bounds how stale those
// times can be.
const (
	busyDirectory    = time.Second
	busyDirectoryTTL = 250 * time.Millisecond
)

// maxFilteredNames is the size of the largest directory that gets a name filter. Reading that many
// names blocks Apply for about a millisecond.
const maxFiltered = 4096

// GrantNames adds a name filter for the parent of the missing path p to res, if the caller may list
// that directory and it is not due for a sync. Call it inside the View that looked up p.
func (l *leadership) promiseNames(r inodestore.Reader, req *namespace.Request, op *proto.GetStatus, p dfs.Path, res *proto.Result) {
	parent := p.Parent()
	dir, _, err := l.m.machine.Status(r, req, parent)
	if err != nil || !dir.IsDir() || !namespace.MayRead(req, dir) || op.SyncOverride || op.Path != string(p) {
		return
	}
	rest := maxPromised
	if mount, _ := l.m.machine.Mounts().Resolve(p); mount != nil {
		if rest = min(rest, l.sync.Rest(parent, true, mount.SyncInterval)); rest <= 0 || !dir.Loaded {
			return
		}
	}
	names, count := new(dfs.NameFilter), 0
	err = r.List(dir.ID, "", func(n *inodestore.Inode) bool {
		names.Add(dfs.HashName(n.Name))
		count++
		return count <= maxFiltered
	})
	if err != nil || count > maxFiltered {
		return
	}
	way, err := namespace.Dentries(r, parent)
	if err == nil && l.promises.Grant(op.StreamId, parent, way, true) && l.promises.GrantNames(op.StreamId, op.Filter, dir.ID, names) {
		res.Names, res.LeaseNs = names[:], int64(rest)
	}
}

// recalls are those that a read's answer has to wait for: what it shows must not be news to who was promised something else. It is called inside
// the View that the answer is made in.
// Only linearizable reads ask. When the way to the path cannot be read the answer waits for all recalls: that takes longer and is never wrong.
func (l *leadership) recalls(r inodestore.Reader, op *proto.Operation) promise.Invalidations {
	if !l.promises.Invalidating() {
		return promise.Invalidations{}
	}
	var text string
	list, filter := false, false
	switch k := op.Kind.(type) {
	case *proto.Operation_GetStatus:
		text, filter = k.GetStatus.Path, k.GetStatus.Filter != 0
	case *proto.Operation_ListStatus:
		text, list = k.ListStatus.Path, true
	default:
		return promise.Invalidations{}
	}
	if list && l.m.machine.HasHardLinks() { // it can show files that lie elsewhere
		return l.promises.All()
	}
	way, err := namespace.Dentries(r, dfs.Path(cleaned(text)))
	below := dfs.InodeID(0)
	if err == nil && filter { // it shows which names have gone, as a listing does
		below = way[len(way)-1].Parent
	}
	if err == nil && l.m.machine.HasHardLinks() {
		way, err = l.m.machine.AppendPrimaryDentries(r, way)
	}
	if err != nil {
		return l.promises.All()
	}
	if list {
		last := way[len(way)-1]
		if n, err := r.Child(last.Parent, last.Name); err == nil && n != nil {
			below = n.ID
		}
	}
	return l.promises.At(way, below)
}

// hotter breaks the promises of a file whose status tells of another number of workers now.
// The number is no part of the inode, and no change in the journal breaks a promise of it.
func (l *leadership) hotter(n *inodestore.Inode) {
	l.promises.Invalidate([]promise.Change{{Dentry: promise.Dentry{Parent: n.Parent, Name: n.Name}}})
}

// gracePeriod tracks the sessions that may still hold cache leases from an earlier leader. A new
// leader sends no replies until they have all reconnected with empty caches, or StreamLease has
// passed.
type former struct {
	over host.Event

	mu      sync.Mutex
	missing map[dfs.SessionID]bool
}

// startGracePeriod starts the grace period for the sessions marked in the journal. Afterwards it
// unmarks those that did not reconnect, so that they do not delay later failovers.
func newFormer(l *leadership) (*former, error) {
	ids, err := l.m.machine.CachingSessions()
	if err != nil {
		return nil, err
	}
	f := &former{over: l.m.h.NewEvent(), missing: map[dfs.SessionID]bool{}}
	for _, id := range ids {
		f.missing[id] = true
	}
	if len(ids) == 0 {
		f.over.Set()
		return f, nil
	}
	l.task("await-watches", func() {
		if l.m.h.Sleep(l.ctx, promiseLease) != nil {
			return
		}
		f.over.Set()
		for _, id := range ids {
			f.mu.Lock()
			missing := f.missing[id]
			f.mu.Unlock()
			if missing && l.e.MarkCaching(l.ctx, id, func() bool { return l.promises.HasStream(id) }) != nil {
				return
			}
		}
	})
	return f, nil
}

// returned records that a session has reconnected.
func (f *former) returned(id dfs.SessionID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if delete(f.missing, id); len(f.missing) == 0 {
		f.over.Set()
	}
}
