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

// promiseLease is for how long a client that keeps statuses may do so without a word from the leader. A change of what a dead one was
// promised takes so much longer, once; and so does a failover, if such a client dies with the leader.
const promiseLease = time.Second

// maxPromised bounds a promise whose mount sets no bound.
const maxPromised = time.Hour

// watchesServer is the master as the Watches service.
// Clients of former versions do not know it, and ask for each status; masters of former versions answer UnsupportedFeature, and clients do the same.
type watchesServer struct {
	proto.UnimplementedCallbacksServer
	m *Master
}

type watchStream = grpc.BidiStreamingServer[proto.CallbackRequest, proto.CallbackResponse]

// Watch implements proto.CallbacksServer.
func (s *watchesServer) Open(stream watchStream) error { return s.serve(stream, (*leadership).watch) }

// serve has the leadership of this moment serve a stream, and names the next leader when that ends.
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

// watch serves one client until it goes or the leadership ends.
// The client counts on three things: the first response has the watch's id and the length of a lease; everything that a response breaks was true until
// then; and the end of the stream is the end of all promises, whatever the reason.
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

// openWatch begins a session's watch; endWatch must follow. The session is marked before anything is promised in it, and for as long as the
// client may go by that.
func (l *leadership) openWatch(ctx context.Context, id dfs.SessionID) (*promise.Watch, error) {
	if _, err := l.keepSession(ctx, namespace.Request{Session: id}); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err // its client may have another by now, which this one would end
	}
	w := l.promises.Open(id)
	// A client that opens a watch has forgotten everything of the one before, also of one with another leader.
	l.former.returned(id)
	if err := l.e.Watched(ctx, id, func() bool { return true }); err != nil {
		l.endWatch(w)
		return nil, err
	}
	return w, nil
}

// endWatch does not wait.
func (l *leadership) endWatch(w *promise.Watch) {
	l.task("end-watch", func() {
		w.Close()
		if w.Gone(l.ctx) == nil {
			_ = l.e.Watched(l.ctx, w.Session, func() bool { return l.promises.Watched(w.Session) }) // a mark that stays costs the next failover a lease
		}
	})
}

// hear takes in what a client acknowledges, and answers its pings. It returns when the stream ends, or leadership cannot be proved.
// The proof comes after the ping was received, so that the lease begins at a moment at which this master led. A later leader waits for one lease from
// its beginning on, which covers it.
func (l *leadership) hear(ctx context.Context, stream watchStream, w *promise.Watch) {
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

// promise promises a watch the status of n, which is at p, and tells for how long: until the under store has to be asked again. It is called
// inside View, after the status was found to need no look there.
// Not promised is what is not in the table of inodes: where a file is cached, and what the store would say now.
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
	way, err := namespace.Way(r, p)
	if err != nil || !l.promises.Promise(op.StreamId, p, way, n.IsDir()) {
		return 0
	}
	if n.IsDir() {
		if l.m.h.Now().Sub(namespace.EntriesChanged(r, n)).Abs() < busyDirectory {
			return min(rest, busyDirectoryTTL)
		}
		l.promises.PromiseTimes(op.StreamId, way[len(way)-1])
	}
	return rest
}

// A directory whose entries changed within busyDirectory is likely to change again. Its times are
// not promised, or every create in it would wait for an invalidation at every client that uses it.
// Clients cache its status for busyDirectoryTTL instead, which bounds how stale those times can be.
const (
	busyDirectory    = time.Second
	busyDirectoryTTL = 250 * time.Millisecond
)

// maxFiltered is how many names a directory may have whose filter is given: they are read while nothing can be applied, in about a millisecond.
const maxFiltered = 4096

// promiseNames adds the filter of the directory in which p is not to an answer, if the watch can be promised that. It is called as promise is. Only who may list
// a directory gets it, and only until the directory is due to be compared with its under store.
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
	way, err := namespace.Way(r, parent)
	if err == nil && l.promises.Promise(op.StreamId, parent, way, true) && l.promises.PromiseNames(op.StreamId, op.Filter, dir.ID, names) {
		res.Names, res.LeaseNs = names[:], int64(rest)
	}
}

// recalls are those that a read's answer has to wait for: what it shows must not be news to who was promised something else. It is called inside
// the View that the answer is made in.
// Only linearizable reads ask. When the way to the path cannot be read the answer waits for all recalls: that takes longer and is never wrong.
func (l *leadership) recalls(r inodestore.Reader, op *proto.Operation) promise.Recalls {
	if !l.promises.Recalling() {
		return promise.Recalls{}
	}
	var text string
	list, filter := false, false
	switch k := op.Kind.(type) {
	case *proto.Operation_GetStatus:
		text, filter = k.GetStatus.Path, k.GetStatus.Filter != 0
	case *proto.Operation_ListStatus:
		text, list = k.ListStatus.Path, true
	default:
		return promise.Recalls{}
	}
	if list && l.m.machine.Linked() { // it can show files that lie elsewhere
		return l.promises.All()
	}
	way, err := namespace.Way(r, dfs.Path(cleaned(text)))
	below := dfs.InodeID(0)
	if err == nil && filter { // it shows which names have gone, as a listing does
		below = way[len(way)-1].Parent
	}
	if err == nil && l.m.machine.Linked() {
		way, err = l.m.machine.WayToFile(r, way)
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
	l.promises.Changed([]promise.Change{{Place: promise.Place{Parent: n.Parent, Name: n.Name}}})
}

// former are the sessions that may still go by what an earlier leader promised them. Until all have come back, which they do without
// what they knew, or their leases have ended, nobody is answered: it would be news to them.
// It is why a failover is as fast as ever in clusters without such clients, and takes up to promiseLease longer when one of them has died with the
// leader.
type former struct {
	over host.Event

	mu      sync.Mutex
	missing map[dfs.SessionID]bool
}

// newFormer takes the marks of the state. A new leader that finds none answers at once.
// Marks of sessions that did not come back are taken away after the wait, so that they cost no further failover anything.
func newFormer(l *leadership) (*former, error) {
	ids, err := l.m.machine.WatchedSessions()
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
			if missing && l.e.Watched(l.ctx, id, func() bool { return l.promises.Watched(id) }) != nil {
				return
			}
		}
	})
	return f, nil
}

// returned notes that a session watches here, and has nothing left of before.
func (f *former) returned(id dfs.SessionID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if delete(f.missing, id); len(f.missing) == 0 {
		f.over.Set()
	}
}
