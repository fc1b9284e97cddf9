package master

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/mounttable"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// reader answers statuses and listings from the applied state, for the leader or for a follower.
type reader struct {
	m       *Master
	leading *leadership // nil at a follower, who is asked only what is rpc.ForAnyMaster
	pages   pages
}

// read answers a read from the applied state. sync tells that the under store must be asked before the answer counts.
// It is called inside View, after a proof of leadership, and must not wait. With sync the result is what the namespace
// knows now: readSynced falls back on it when the store is away. Kinds that are no reads give nil; isRead keeps them
// out.
func (l *leadership) read(r inodestore.Reader, req *namespace.Request, op *proto.Operation) (res *proto.Result, sync bool) {
	var err error
	switch k := op.Kind.(type) {
	case *proto.Operation_GetStatus:
		res, sync, err = l.status(r, req, k.GetStatus)
	case *proto.Operation_ListStatus:
		res, sync, err = l.list(r, req, k.ListStatus)
	case *proto.Operation_LocateBlocks:
		res, err = l.locate(r, req, k.LocateBlocks)
	case *proto.Operation_ListMounts:
		res = &proto.Result{Mounts: l.m.mounts(req, false)}
	case *proto.Operation_ListWorkers:
		res = l.listWorkers(k.ListWorkers)
	case *proto.Operation_ListLocks:
		res, err = l.listLocks(r, req, k.ListLocks)
	case *proto.Operation_NoteAccess:
		res = &proto.Result{Count: int64(l.accesses.reported(k.NoteAccess.Files, k.NoteAccess.Lost))}
	}
	if err != nil {
		res = errorResult(err)
	}
	return res, sync
}

// status answers for one path, and tells whether the answer counts only after a look at the store. It is called inside
// View, so it asks nobody.
// Cached bytes are counted only when they are asked for: it costs a look into the block map for each block.
func (rd *reader) status(r inodestore.Reader, req *namespace.Request, op *proto.GetStatus) (*proto.Result, bool, error) {
	if op.Inode != 0 {
		return rd.statusByID(r, req, dfs.InodeID(op.Inode))
	}
	p, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, false, err
	}
	n, at, err := rd.m.machine.Status(r, req, p)
	sync := rd.mustSync(at, n, err, interval(op.SyncOverride, op.SyncInterval), false)
	if op.Statahead && (sync || rd.leading == nil || rd.leading.promises.Crowded()) {
		return &proto.Result{}, false, nil
	}
	if op.Filter != 0 && op.StreamId != 0 && !sync && dfs.IsKind(err, dfs.NotFound) {
		res := errorResult(err)
		rd.leading.promiseNames(r, req, op, p, res)
		return res, false, nil
	}
	if err != nil {
		return nil, sync, err
	}
	res := &proto.Result{}
	if op.StreamId != 0 && !sync && at == p { // what is promised is a place, and the file lies at another one
		res.LeaseNs = int64(rd.leading.promise(r, op, p, n))
	}
	s := statusFor(r, req, n, at, rd.m.machine.Mounts())
	s.Path = string(p)
	if rd.leading != nil {
		s.HotReplicas = rd.leading.heat.copies(n.ID) // behind the promise, which a change of it breaks
	}
	if op.Locations && !n.IsDir() {
		s.CachedBytes = rd.leading.cachedBytes(n)
	}
	if op.Access {
		err = rd.addAccess(r, n, s)
	}
	res.Status = s
	return res, sync, err
}

// statusByID answers from the namespace alone, without a look at the under store.
func (rd *reader) statusByID(r inodestore.Reader, req *namespace.Request, id dfs.InodeID) (*proto.Result, bool, error) {
	p, err := rd.m.machine.Find(r, req, id)
	if err != nil {
		return nil, false, err
	}
	res, _, err := rd.status(r, req, &proto.GetStatus{Path: string(p)})
	return res, false, err
}

// addAccessTime sets the access time in the status of a file.
func (rd *reader) addAccess(r inodestore.Reader, n *inodestore.Inode, s *proto.FileStatus) error {
	if n.IsDir() {
		return nil
	}
	at, err := namespace.LastAccess(r, n, dfs.MountID(s.MountId))
	s.AccessTime = dfs.UnixNanos(at)
	return err
}

// statusFor returns the status of n as req may see it. Extended attributes need read permission, as
// in xattr(7).
func statusFor(r inodestore.Reader, req *namespace.Request, n *inodestore.Inode, p dfs.Path, mounts *mounttable.Table) *proto.FileStatus {
	s := namespace.ToProto(n, p, mounts)
	if n.IsDir() {
		s.Links = uint32(namespace.Links(r, n))
		if at := namespace.EntriesChanged(r, n); !at.IsZero() {
			s.ModTime, s.ChangeTime = at.UnixNano(), max(s.ChangeTime, at.UnixNano())
		}
	}
	if s.Unreadable = !namespace.MayRead(req, n); s.Unreadable {
		s.Xattr = namespace.PublicXattrs(n.Xattr)
	}
	return s
}

// list answers a page of a directory. Only the first page asks the store: the others go on in what the first has
// loaded. A directory that was never loaded has no answer before.
// The directory's own status comes with each page, so that a client which lists need not ask twice. A file lists
// itself, at its own path. limit and the bound on bytes are Machine.List's; what they cut off begins at next, and a
// page that was bounded is no error.
func (rd *reader) list(r inodestore.Reader, req *namespace.Request, op *proto.ListStatus) (*proto.Result, bool, error) {
	p, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, false, err
	}
	every := interval(op.SyncOverride, op.SyncInterval)
	dir, at, err := rd.m.machine.Status(r, req, p)
	sync := rd.mustSync(at, dir, err, every, true) && op.StartAfter == ""
	if err != nil || sync && dir.IsDir() && !dir.Loaded {
		return &proto.Result{}, sync, err
	}
	index, key := rd.m.machine.AppliedIndex(), keyOf(req, op)
	listed, known := rd.pages.get(index, key)
	if extra := op.Locations || op.Access; !known || extra { // blocks move all the time, and few ask for accesses
		if listed, err = rd.page(r, req, p, dir, op); err != nil {
			return nil, false, err
		}
		if !extra {
			rd.pages.put(index, key, listed)
		}
	}
	s := statusFor(r, req, dir, at, rd.m.machine.Mounts())
	s.Path = string(p)
	res := &proto.Result{NextToken: listed.next, Status: s, Entries: listed.entries}
	if dir.IsDir() && s.MountId != 0 && op.StartAfter == "" {
		res.Unmappable, err = namespace.UnmappableIn(r, dir.ID)
	}
	return res, sync, err
}

// readPage reads one page of the directory dir at p. It omits hard links whose file is gone, so a
// short or empty page need not be the last.
func (rd *reader) page(r inodestore.Reader, req *namespace.Request, p dfs.Path, dir *inodestore.Inode, op *proto.ListStatus) (page, error) {
	entries, next, err := rd.m.machine.List(r, req, p, op.StartAfter, int(op.Limit))
	if err != nil {
		return page{}, err
	}
	mounts := rd.m.machine.Mounts()
	out := page{make([]*proto.FileStatus, 0, len(entries)), next}
	for _, n := range entries {
		name := p
		if dir.IsDir() {
			name = p.Join(n.Name)
		}
		n, at := rd.m.machine.Resolve(r, n, name)
		if n == nil {
			continue
		}
		s := statusFor(r, req, n, at, mounts)
		s.Path = string(name)
		if op.Locations && !n.IsDir() {
			s.CachedBytes = rd.leading.cachedBytes(n)
		}
		if op.Access {
			if err := rd.addAccess(r, n, s); err != nil {
				return page{}, err
			}
		}
		out.entries = append(out.entries, s)
	}
	return out, nil
}

// ListMounts returns the under-store mounts that req's user may see, ordered by path: all of them
// for the superuser or a nil req, and the shared ones for other users. Secret options are redacted
// unless secrets is set.
func (m *Master) mounts(req *namespace.Request, secrets bool) []*proto.Mount {
	var out []*proto.Mount
	for _, mount := range m.machine.Mounts().All() {
		if !secrets && !mount.Shared && req != nil && !req.Identity.Superuser(m.cfg.Superuser) {
			continue
		}
		options := mount.Redacted()
		if secrets {
			options = mount.Options
		}
		out = append(out, &proto.Mount{Id: uint64(mount.ID), Path: string(mount.Path), Uri: mount.URI, ReadOnly: mount.ReadOnly,
			Shared: mount.Shared, Options: options, SyncInterval: int64(mount.SyncInterval)})
	}
	return out
}

// ListWorkers returns either the details of all workers or the placement. It omits the placement if
// the caller has the current version.
func (l *leadership) listWorkers(op *proto.ListWorkers) *proto.Result {
	if !op.Placement {
		return &proto.Result{Workers: l.m.workerInfos(), WorkersVersion: l.m.workers.Version()}
	}
	version, placement := l.m.workers.Placement()
	if op.KnownVersion == version {
		placement = nil
	}
	return &proto.Result{Placement: placement, WorkersVersion: version, WorkersPartial: l.young()}
}

// inSafeStart reports whether live workers may not have found this leader yet.
func (l *leadership) young() bool { return l.m.h.Now().Sub(l.since) < l.m.cfg.SafeStart }

// PlacementVersion returns the version of the placement, or 0 during the safe start, when clients
// know more workers than the leader does.
func (l *leadership) workersVersion() uint64 {
	if l.young() {
		return 0
	}
	return l.m.workers.Version()
}

// WorkerInfos returns all workers in the registry, including lost ones, with their block counts.
func (m *Master) workerInfos() []*proto.WorkerInfo {
	infos := m.workers.List()
	for _, w := range infos {
		w.Blocks = m.blocks.Blocks(dfs.WorkerID(w.Id))
	}
	return infos
}
