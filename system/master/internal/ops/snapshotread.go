package ops

import (
	"cmp"
	"slices"
	"strings"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
)

// This file serves reads of dataset snapshots, and of the virtual directory DIR/.snapshot. They get
// no cache lease. The repository in DIR is read for each listing and each unknown name, and once
// per sync interval for a known snapshot. The store may also have a real directory DIR/.snapshot.

const (
	opOpenSnapshot  = "open dataset snapshot"
	opListSnapshots = "list dataset snapshots"

	permList = namespace.PermRead | namespace.PermSearch
)

// snapshotPage is the number of records that one ListSnapshots returns at most.
var snapshotPage = host.NewLimit("ops.snapshotPage", 1000, 1)

// serve runs the handler of the read op, unless its path is virtual.
func (v *view) serve(s *spec, op *proto.Operation) (*proto.Result, error) {
	text := cmp.Or(snapshot.PathOf(op), op.GetListLocks().GetPath())
	get := op.GetGetStatus()
	if !strings.Contains(text, snapshot.DirName) || get.GetInode() != 0 {
		return s.read(v, op)
	}

	p, err := dfs.ParsePath(text)
	if err != nil {
		return nil, err
	}

	table := v.state.DatasetSnapshots()
	neverSyncs := get.GetOnlyKnown() || (get.GetSyncOverride() && dfs.NeverSyncs(time.Duration(get.SyncInterval)))
	if record := table.Containing(p); record != nil {
		v.checkSnapshotFreshness(record, !neverSyncs)
		return v.grant(record, op, p)
	}

	virtual := table.IsVirtualDirectory(p)
	dir, name, near := snapshot.Locate(p)
	answered := virtual && (get != nil || op.GetListStatus().GetStartAfter() != "")
	if name != "" { // The store may have a real directory there, as on some NFS servers.
		n, _, _, _ := v.state.PeekLocked(dir.Join(snapshot.DirName).Join(name))
		answered = n != nil
	}

	if near && !neverSyncs && !answered && v.needsSnapshots(dir, name) {
		return &proto.Result{}, nil
	}

	if virtual {
		return v.readVirtualDirectory(op, p)
	}
	return s.read(v, op)
}

// needsSnapshots sets v.sync, and reports true, unless the repository in dir has just been read.
// The read is then repeated, even if the store fails. name is that of one snapshot, or empty.
func (v *view) needsSnapshots(dir dfs.Path, name string) bool {
	mount, _ := v.state.Mounts().Resolve(dir)
	if mount == nil || (name != "" && !snapshot.ValidName(name)) {
		return false
	}

	q := understore.SnapshotQuery(mount, dir, name)
	_, err := namespace.Directory(v.reader, v.req, dir, namespace.PermSearch, opListSnapshots)
	if slices.Contains(v.synced, q.Target()) || (err != nil && !understore.IsAbsent(err)) {
		return false
	}

	v.sync = &syncRequest{Revalidation: understore.Revalidation{Query: q}, mount: mount, optional: true, repeats: true}
	return true
}

// checkSnapshotFreshness has the leader confirm that the store still has s. That happens in the
// background while s is in use. After a pause, a reader that mayWait waits for it briefly.
func (v *view) checkSnapshotFreshness(s *proto.DatasetSnapshot, mayWait bool) {
	mount, _ := v.state.Mounts().Resolve(dfs.Path(s.Directory))
	if v.leader == nil || mount == nil || mount.Interval() < 0 || !snapshot.InOwnRepository(s) {
		return
	}

	q := understore.SnapshotQuery(mount, dfs.Path(s.Directory), s.Name)
	q.Interval = max(mount.Interval(), snapshot.Lease)

	switch validity := v.leader.Stores.Syncer.Validity(q); {
	case validity.Due() && mayWait && len(v.synced) == 0:
		v.sync = &syncRequest{
			Revalidation: understore.Revalidation{Query: q}, mount: mount,
			optional: true, limit: understore.OptionalSyncLimit, repeats: true,
		}
	case validity.Expiring():
		v.expiring = &q
	}
}

// grant answers a read of the path p in s.
func (v *view) grant(s *proto.DatasetSnapshot, op *proto.Operation, p dfs.Path) (*proto.Result, error) {
	dir := dfs.Path(s.Directory)
	v.reveals = coherence.Read{Path: s.Directory}
	n, err := namespace.Directory(v.reader, v.req, dir, namespace.PermSearch, opOpenSnapshot)
	if err != nil {
		return nil, err
	}
	if s.Removing {
		return nil, namespace.ErrNoSnapshot(opOpenSnapshot, dir, s.Name)
	}

	denied := namespace.CheckSnapshotReader(v.req, s)
	switch {
	case denied != nil && op.GetGetStatus() != nil && p == snapshot.Root(s):
		return &proto.Result{Status: v.rootStatus(s)}, nil
	case denied != nil:
		return nil, denied
	case op.GetListLocks() != nil:
		return &proto.Result{}, nil
	}

	return &proto.Result{SnapshotGrant: &proto.SnapshotGrant{
		Snapshot: s, Token: v.req.Signer().Snapshot(s.Source), LeaseNs: int64(snapshot.Lease),
		ObjectStore: v.statusFor(n, dir).ObjectStore,
	}}, nil
}

func (v *view) rootStatus(s *proto.DatasetSnapshot) *proto.FileStatus {
	status := snapshot.RootStatus(s)
	status.Unreadable = namespace.CheckSnapshotReader(v.req, s) != nil
	return status
}

// readVirtualDirectory answers a read of DIR/.snapshot, which needs the permissions that the same
// read of DIR's entries would.
func (v *view) readVirtualDirectory(op *proto.Operation, p dfs.Path) (*proto.Result, error) {
	perm := uint32(permList)
	if op.GetGetStatus() != nil {
		perm = namespace.PermSearch
	}

	v.reveals = coherence.Read{Path: string(p.Parent())}
	dir, err := namespace.Directory(v.reader, v.req, p.Parent(), perm, opListSnapshots)
	if err != nil {
		return nil, err
	}

	status, err := v.virtualStatus(dir, p)
	switch {
	case err != nil:
		return nil, err
	case op.GetGetStatus() != nil:
		return &proto.Result{Status: status}, nil
	case op.GetListStatus() != nil:
		return v.listVirtualDirectory(op.GetListStatus(), status)
	case op.GetGetUsage() != nil:
		return v.virtualUsage(status)
	}
	return &proto.Result{}, nil // It has neither blocks nor locks.
}

// virtualStatus returns the status of the virtual directory p in dir. It shows the permissions of a
// real directory, so that a copy of that protects its files as well.
func (v *view) virtualStatus(dir *inodestore.Inode, p dfs.Path) (*proto.FileStatus, error) {
	status := &proto.FileStatus{
		Id: uint64(snapshot.DeriveKey(0, uint64(dir.ID), snapshot.DirName).Inode), Path: string(p),
		Type: proto.FileType_FILE_TYPE_DIRECTORY, Mode: 0o555, Owner: dir.Owner, Group: dir.Group,
		Completed: true, Persist: proto.PersistState_PERSIST_STATE_PERSISTED,
		Unreadable: !namespace.MayRead(v.req, dir) || !v.inScope(p),
	}
	for _, s := range v.state.DatasetSnapshots().Of(p.Parent()) {
		status.ModTime = max(status.ModTime, s.Created)
	}

	n, err := v.reader.Child(dir.ID, snapshot.DirName)
	if n != nil && n.IsDir() {
		status.Mode &= namespace.StoreMode(n, n.Mode)
		status.Owner, status.Group = n.Owner, n.Group
	}
	return status, err
}

// lacksRealDirectory reports whether a read of the real DIR/.snapshot has failed only because there
// is none for the caller.
func lacksRealDirectory(err error) bool {
	return understore.IsAbsent(err) || dfs.IsKind(err, dfs.PermissionDenied)
}

// virtualUsage returns the totals of the entries that the caller can read in a virtual directory.
func (v *view) virtualUsage(status *proto.FileStatus) (*proto.Result, error) {
	p := dfs.Path(status.Path)
	u, err := v.usage(p)
	if err != nil && !lacksRealDirectory(err) {
		return nil, err
	}
	if !u.GetDirectory() {
		u = &proto.Usage{Path: status.Path, Directory: true}
	}

	u.Inode = status.Id
	for _, s := range v.state.DatasetSnapshots().Of(p.Parent()) {
		if !s.Removing && namespace.CheckSnapshotReader(v.req, s) == nil {
			u.Files += s.Source.Root.Files
			u.Directories += s.Source.Root.Directories + 1
			u.Bytes += s.Source.Root.Bytes
		}
	}
	return &proto.Result{Usage: []*proto.Usage{u}}, nil
}

// listVirtualDirectory merges a page of the real directory with the snapshots in its range.
func (v *view) listVirtualDirectory(op *proto.ListStatus, status *proto.FileStatus) (*proto.Result, error) {
	res, err := v.list(op, v.readPage)
	if err != nil && !lacksRealDirectory(err) {
		return nil, err
	}
	if err != nil && v.sync != nil {
		v.sync.optional = true // Snapshots can be listed during an outage.
	}
	if res.GetStatus().GetType() != proto.FileType_FILE_TYPE_DIRECTORY {
		res = &proto.Result{}
	}

	table := v.state.DatasetSnapshots()
	res.Status = status
	res.Entries = slices.DeleteFunc(slices.Clone(res.Entries), func(e *proto.FileStatus) bool {
		return table.Containing(dfs.Path(e.Path)) != nil
	})
	for _, s := range table.Of(dfs.Path(status.Path).Parent()) {
		if !s.Removing && s.Name > op.StartAfter && (res.NextToken == "" || s.Name <= res.NextToken) {
			res.Entries = append(res.Entries, v.rootStatus(s))
		}
	}

	slices.SortFunc(res.Entries, func(a, b *proto.FileStatus) int { return cmp.Compare(a.Path, b.Path) })
	trimPage(res, cmp.Or(max(int(op.Limit), 0), namespace.DefaultListEntries))
	return res, nil
}

// trimPage cuts a listing to limit entries, and to the bytes of one page.
func trimPage(res *proto.Result, limit int) {
	bytes := 0
	for i, e := range res.Entries {
		if i == limit || bytes >= rpc.MaxListBytes {
			res.NextToken = dfs.Path(res.Entries[i-1].Path).Name()
			res.Entries = res.Entries[:i]
			return
		}
		bytes += e.SizeVT()
	}
}

// listSnapshots implements proto.ListSnapshots.
func listSnapshots(v *view, op *proto.ListSnapshots) (*proto.Result, error) {
	p, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}

	perm := uint32(permList)
	if op.Name != "" {
		perm = namespace.PermSearch
	}
	if !op.OnlyKnown && op.StartAfter == "" && v.needsSnapshots(p, op.Name) {
		// An error is better than an empty list that may be wrong.
		v.sync.optional = len(v.state.DatasetSnapshots().Of(p)) > 0
		return &proto.Result{}, nil
	}

	if _, err := namespace.Directory(v.reader, v.req, p, perm, opListSnapshots); err != nil {
		v.checkFreshness(p, nil, err, freshness{bulk: true})
		return nil, err
	}

	if op.Name == "" {
		return v.readSnapshotPage(p, op)
	}

	s := v.state.DatasetSnapshots().Get(p, op.Name)
	if s == nil {
		return nil, namespace.ErrNoSnapshot(opOpenSnapshot, p, op.Name)
	}
	return &proto.Result{Snapshots: []*proto.DatasetSnapshot{recordFor(v.req, s)}}, nil
}

func (v *view) readSnapshotPage(p dfs.Path, op *proto.ListSnapshots) (_ *proto.Result, err error) {
	var after dfs.Path
	if op.StartAfter != "" {
		after, err = dfs.ParsePath(op.StartAfter)
		if err != nil {
			return nil, err
		}
	}

	res := &proto.Result{}
	bytes := 0
	listable := map[dfs.Path]bool{p: true}
	for _, s := range v.state.DatasetSnapshots().List(p, op.Recursive, after) {
		if n := len(res.Snapshots); n == snapshotPage.On(v.host) || bytes >= rpc.MaxListBytes {
			res.NextToken = string(snapshot.Root(res.Snapshots[n-1]))
			break
		}

		if err := v.findListable(listable, dfs.Path(s.Directory)); err != nil {
			return nil, err
		}
		if listable[dfs.Path(s.Directory)] {
			res.Snapshots = append(res.Snapshots, recordFor(v.req, s))
			bytes += s.SizeVT()
		}
	}
	return res, nil
}

// findListable records whether the caller's recursive listing would reach the entries of dir.
// listable has the directory at which that listing starts.
func (v *view) findListable(listable map[dfs.Path]bool, dir dfs.Path) error {
	if _, known := listable[dir]; known {
		return nil
	}
	if err := v.findListable(listable, dir.Parent()); err != nil {
		return err
	}

	_, err := namespace.Directory(v.reader, v.req, dir, permList, opListSnapshots)
	listable[dir] = err == nil && listable[dir.Parent()]
	if dfs.IsKind(err, dfs.PermissionDenied) {
		return nil
	}
	return err
}

// recordFor returns s as r may see it.
func recordFor(r *namespace.Request, s *proto.DatasetSnapshot) *proto.DatasetSnapshot {
	if namespace.CheckSnapshotReader(r, s) == nil {
		return s
	}

	s = protobuf.CloneOf(s)
	s.Source = nil
	s.Pinned = nil
	return s
}
