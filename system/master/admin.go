package master

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/persister"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// maxProblems limits the number of files that a report names.
const maxProblems = 100

// Report implements proto.AdminServer. A follower reports on its own disks and journal, and omits
// what only the leader knows. The report is not linearizable. The count of files waiting to be
// persisted (ToPersist) is capped at persister.MaxInFlight.
func (m *Master) Report(ctx context.Context, req *proto.ReportRequest) (*proto.ReportResponse, error) {
	j := m.journal.Status()
	store := m.state.Store()
	stats := store.Stats()
	out := &proto.ReportResponse{
		Node: m.cfg.ID, Leader: m.leaderAddress(), AppliedIndex: store.AppliedIndex(),
		FlushedIndex: store.FlushedIndex(),
		CommitIndex:  j.CommitIndex, FirstLogIndex: j.FirstLogIndex, Inodes: m.state.Inodes(),
		Sessions: int64(m.state.Sessions()),
		Blocks:   m.workers.Blocks(), StoreBytes: stats.DiskBytes, JournalBytes: j.LogBytes,
		CacheBytes: stats.CacheBytes, CacheHits: stats.CacheHits, CacheMisses: stats.CacheMisses,
		Mounts:  understore.ListMounts(m.state.Mounts(), nil, false),
		Started: m.started.UnixNano(), Version: m.cfg.Version,
		ClusterVersion: uint32(m.state.Version()), LatestVersion: uint32(namespace.LatestVersion),
		Cluster: rpc.ClusterToProto(m.state.Cluster()),
	}

	out.Problems = m.problems(ctx, req.GetProbe())
	if own := m.cfg.Security.Own; own != nil && own() != nil {
		out.Certificate = own().ToProto()
	}

	if l := m.leader.Load(); l != nil {
		out.Serving = true
		out.Workers = l.blocks.Workers.List()
		out.PurgedInodes = l.Evaluator.PurgedInodes()
		queue, err := m.state.PersistQueue(0, persister.MaxInFlight.Default)
		if err != nil {
			return nil, rpc.ToStatus(err)
		}
		out.ToPersist = int64(len(queue))
	}
	return out, nil
}

// GetActivity implements proto.AdminServer.
func (m *Master) GetActivity(context.Context, *proto.GetActivityRequest) (*proto.Activity, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("get activity"))
	}

	live := slices.DeleteFunc(m.workers.List(), func(w *proto.WorkerInfo) bool { return !w.Live })
	mounts := m.state.Mounts()
	return l.activity.Activity(m.h.Now(), live, func(f *proto.Traffic_File) string {
		if mount := mounts.ByID(dfs.MountID(f.MountId)); mount != nil && f.UfsPath != "" {
			return path.Join(string(mount.Path), f.UfsPath)
		}
		return fmt.Sprint("inode ", f.Inode)
	}), nil
}

// GetDiagnostics implements proto.AdminServer.
func (m *Master) GetDiagnostics(_ context.Context, q *proto.GetDiagnosticsRequest) (*proto.Diagnostics, error) {
	if m.cfg.Diagnostics == nil {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.UnsupportedFeature, "get diagnostics", "", "this master keeps none"))
	}
	return m.cfg.Diagnostics(q), nil
}

// leaderAddress returns the leader's client address. It returns "" if there is no leader, or if
// this master has not yet applied the entry that announces the address.
func (m *Master) leaderAddress() string {
	if m.leader.Load() != nil {
		return m.cfg.Address
	}
	if id := m.journal.Leader(); id != "" {
		return m.state.Address(id)
	}
	return ""
}

// problems describes what the leader knows to be wrong with the cluster, each with a remedy.
func (l *leader) problems() []string {
	out := l.blocks.Problems()
	for _, w := range l.decommissioner.Status(l.decommissioner.Workers()) {
		if w.Problem != "" {
			out = append(out, fmt.Sprintf("worker %s at %s cannot be decommissioned: %s", w.Id, w.Address, w.Problem))
		}
	}

	if v := l.State.Version(); v < namespace.LatestVersion {
		out = append(out, fmt.Sprintf("the cluster version is %d, but this build supports %d: "+
			"run 'forebay admin upgrade' once all masters run the new build", v, namespace.LatestVersion))
	}

	out = append(out, l.jobs.Problems()...)
	out = append(out, l.State.SnapshotProblems(maxProblems)...)
	out = append(out, l.executor.ExceededQuotas(maxProblems)...)
	return append(out, l.persister.Problems(maxProblems)...)
}

// rootProblems describes differences between the configured root under store and the mounted one.
func (m *Master) rootProblems() []string {
	root := m.state.Mounts().At(dfs.Root)
	configured := m.cfg.RootURI
	if !m.RootMounted() {
		return []string{
			fmt.Sprintf("the configured under store of / (%s) is not mounted: see the leader's log", configured),
		}
	}

	if root != nil && configured != "" && understore.AddressWithoutEndpoint(root) != ufs.Location(configured, nil) {
		return []string{fmt.Sprintf("master.root.uri is %s, but %s is mounted at /: the setting "+
			"applies only to a new cluster, so change it back", configured, root.URI)}
	}
	return nil
}

// Checkpoint implements proto.AdminServer. Each master takes its own Raft snapshots, so a follower
// accepts the request too. The response has the index of the newest one.
func (m *Master) Checkpoint(ctx context.Context, _ *proto.CheckpointRequest) (*proto.CheckpointResponse, error) {
	index, err := m.journal.Snapshot(ctx)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, "checkpoint", m.cfg.ID))
	}
	return &proto.CheckpointResponse{Index: index}, nil
}

// backupChunkBytes keeps a message well below gRPC's size limit.
const backupChunkBytes = 256 << 10

// Backup implements proto.AdminServer. The leader confirms its leadership first, so the backup
// includes every mutation acknowledged before the call.
func (m *Master) Backup(req *proto.BackupRequest, stream proto.Admin_BackupServer) error {
	const op = "back up"
	ctx := stream.Context()
	if l := m.leader.Load(); l != nil {
		if err := l.ReadIndex.Wait(ctx); err != nil {
			return rpc.ToStatus(err)
		}
	} else if !req.Any {
		return rpc.ToStatus(m.notLeader(op))
	}

	taker, ok := m.journal.(journal.BackupTaker)
	if !ok {
		return rpc.ToStatus(dfs.Errorf(dfs.UnsupportedFeature, op, m.cfg.ID,
			"this master's journal is in memory and cannot be backed up"))
	}

	// The store's files may have secrets that were replaced, or stored before there was a key.
	if err := inodestore.Scrub(ctx, m.state.Store(), inodestore.TableMount, inodestore.TableGateway); err != nil {
		return rpc.ToStatus(dfs.Wrap(err, op, m.cfg.ID))
	}

	backup, err := taker.Backup(ctx)
	if err != nil {
		return rpc.ToStatus(dfs.Wrap(err, op, m.cfg.ID))
	}
	defer backup.Close()

	for {
		buf := make([]byte, backupChunkBytes) // Send retains the buffer.
		n, err := io.ReadFull(backup, buf)
		if n > 0 {
			if err := stream.Send(&proto.BackupChunk{
				Index: backup.Index, TotalBytes: backup.Size, Data: buf[:n],
			}); err != nil {
				return err
			}
		}

		switch err {
		case nil:
		case io.EOF, io.ErrUnexpectedEOF:
			return nil
		default:
			return rpc.ToStatus(dfs.Wrap(err, op, m.cfg.ID))
		}
	}
}

// CheckStores implements proto.AdminServer.
func (m *Master) CheckStores(ctx context.Context, _ *proto.CheckStoresRequest) (*proto.CheckStoresResponse, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("check under stores"))
	}

	out := l.stores.Check(ctx)
	out.Problems = append(out.Problems, m.backgroundProblems(ctx, l)...)
	out.Problems = append(out.Problems, l.review.Problems(ctx)...)
	out.Problems = append(out.Problems, l.validator.SnapshotProblems(ctx, l.jobs, out.HealthyMounts)...)
	out.Problems = append(out.Problems, l.executor.RenameProblems()...)
	out.Problems = append(out.Problems, l.blocks.LostFiles(ctx)...)
	out.Problems = append(out.Problems, m.unmappableProblems()...)
	if check := m.localCheck.Load(); check != nil {
		out.Problems = append(out.Problems, (*check)()...)
	}
	return out, nil
}

// SetLocalCheck makes CheckStores report the problems of the program that embeds this master.
func (m *Master) SetLocalCheck(check func() []string) { m.localCheck.Store(&check) }

// CheckAccess revalidates the whole namespace for a program that embeds this master, and has given
// it other credentials for its stores. Afterwards, what those may not list is gone, and what they
// may not read is not cached. The exception is the returned dataset snapshots, which the caller
// must free. No client may be using the namespace.
func (m *Master) CheckAccess(ctx context.Context) (refusedSnapshots []dfs.Path, _ error) {
	l := m.leader.Load()
	if l == nil {
		return nil, m.notLeader("check access")
	}

	if err := l.executor.Stores.CheckAccess(ctx, dfs.Root); err != nil {
		return nil, err
	}
	return l.executor.Stores.CheckSnapshotAccess(ctx)
}

// HasRestrictions reports whether an entry would be open to more users in a new cluster with the
// same mounts. It is for a program that embeds this master.
func (m *Master) HasRestrictions(ctx context.Context) (bool, error) {
	l := m.leader.Load()
	if l == nil {
		return false, m.notLeader("find restrictions")
	}

	_, n, err := l.executor.FindRestricted(ctx, dfs.Root)
	return n != nil, err
}

// unmappableProblems describes the first under-store entries whose names are not valid in a path,
// and counts the rest.
func (m *Master) unmappableProblems() (problems []string) {
	unnamed := int64(0)
	err := m.state.EachUnmappable(func(dir dfs.Path, list *proto.Unmappable) {
		u := rpc.UnmappableFromProto(dir, list)
		u.Entries = u.Entries[:min(len(u.Entries), maxProblems-len(problems))]
		unnamed += u.Count - int64(len(u.Entries))
		u.Count = int64(len(u.Entries))
		for _, err := range u.Errors() {
			problems = append(problems, err.Error())
		}
	})
	if err != nil {
		return append(problems, "cannot read the list of unmappable entries: "+err.Error())
	}

	if unnamed > 0 {
		problems = append(problems,
			fmt.Sprintf("%d more under-store entries have no path: 'forebay fs ls -R' names them", unnamed))
	}
	return problems
}

// unmappableEntries returns the number of under-store entries that are hidden from the namespace
// because their names are not valid in a path. Only directories that have been listed are counted.
func (m *Master) unmappableEntries() (count int64) {
	// The error is ignored here because 'forebay admin doctor' reports it.
	_ = m.state.EachUnmappable(func(_ dfs.Path, u *proto.Unmappable) { count += u.Count })
	return count
}

// Upgrade implements proto.AdminServer. It raises the cluster version to the latest one that the
// leader supports, and is idempotent. Every master, including non-voters, must report that same
// latest version. The client collects those versions and passes them in req, because the leader
// does not know the RPC address of a master that has never led.
func (m *Master) Upgrade(ctx context.Context, req *proto.UpgradeRequest) (*proto.UpgradeResponse, error) {
	const op = "upgrade the cluster"
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader(op))
	}

	members, err := m.journal.Members(ctx)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, ""))
	}

	answer := &proto.UpgradeResponse{From: uint32(m.state.Version()), To: uint32(namespace.LatestVersion)}
	for _, member := range members {
		switch latest, reported := req.LatestVersions[member.ID]; {
		case !reported:
			return nil, rpc.ToStatus(dfs.Errorf(dfs.Unavailable, op, "",
				"master %s did not respond: list all masters with -m, and start this one or remove it from "+
					"the cluster", member.ID))
		case latest != answer.To:
			return nil, rpc.ToStatus(dfs.Errorf(dfs.UnsupportedFeature, op, "",
				"master %s supports cluster versions up to %d, but the leader %s up to %d: restart all masters with "+
					"the new build first",
				member.ID, latest, m.cfg.ID, answer.To))
		}
	}
	return answer, rpc.ToStatus(dfs.Wrap(l.Evaluator.Upgrade(ctx), op, ""))
}

// HeldOrders implements proto.AdminServer.
func (m *Master) HeldOrders(ctx context.Context, req *proto.HeldOrdersRequest) (*proto.HeldOrdersResponse, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("review held orders"))
	}

	page, err := l.review.Page(ctx, req)
	return page, rpc.ToStatus(err)
}
