package master

import (
	"context"
	"errors"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"google.golang.org/grpc"
)

// maxRegistrations limits the workers that send their block lists concurrently, so that thousands
// of registrations after a failover do not stall reads and heartbeats.
const maxRegistrations = 16

// Register implements proto.BlocksServer. If the epoch ends, the next batch fails with NotLeader
// and the worker registers with the new leader.
func (m *Master) Register(stream grpc.BidiStreamingServer[proto.RegisterRequest, proto.RegisterResponse]) error {
	return rpc.ToStatus(m.register(stream))
}

// register receives a worker's block list and acknowledges each batch. It returns Conflict if the
// worker was declared lost or started another registration meanwhile. A stream that ends before the
// last batch invalidates the lease.
func (m *Master) register(stream grpc.BidiStreamingServer[proto.RegisterRequest, proto.RegisterResponse]) error {
	l := m.leader.Load()
	if l == nil {
		return m.notLeader("register worker")
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if first.Worker == nil || first.Worker.Id == "" || first.Worker.Address == "" {
		return dfs.Errorf(dfs.InvalidArgument, "register worker", "", "the first message must carry the worker's id and address")
	}
	if err := m.checkWorkerCall(stream.Context()); err != nil {
		return err
	}
	if err := m.workers.CheckDuplicate(first.Worker, m.h.Now()); err != nil {
		return err
	}
	id := dfs.WorkerID(first.Worker.Id)
	if m.workers.Supersede(id, first.Worker.Address, m.h.Now()) {
		l.expireWorkers()
	}
	// Start the new lease before clearing the worker's blocks, so that an older stream cannot add
	// them back. Start it before waiting for a slot, so that a waiting worker counts as live.
	lease := m.workers.Begin(first.Worker, m.h.Now())
	defer func() { m.workers.Broken(id, lease, m.h.Now()) }()
	if err := m.registering.Acquire(stream.Context(), 1); err != nil {
		return err
	}
	defer m.registering.Release(1)
	l.persist.again(id, "the worker that was writing it registered again")
	if m.blocks.Blocks(id) > 0 {
		m.blocks.RemoveWorker(id)
	}
	for msg := first; ; {
		if err := l.accept(id, lease, msg); err != nil {
			return err
		}
		if msg.Last && !m.workers.Complete(id, lease, m.h.Now()) {
			return dfs.Errorf(dfs.Conflict, "register worker", first.Worker.Id, "another registration of this worker has started: check that no second process uses its directory")
		}
		if err := stream.Send(&proto.RegisterResponse{Lease: lease, Decommissioning: m.workers.IsLeaving(id)}); err != nil || msg.Last {
			return err
		}
		if msg, err = stream.Recv(); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
	}
}

// AddRegistered adds one batch of a registration to the block map and extends the worker's lease.
func (l *leadership) accept(id dfs.WorkerID, lease uint64, msg *proto.RegisterRequest) error {
	if l.ctx.Err() != nil {
		return l.m.notLeader("register worker")
	}
	if !l.m.workers.Touch(id, lease, l.m.h.Now()) {
		return dfs.Errorf(dfs.Conflict, "register worker", string(id), "its lease has expired: register again")
	}
	return l.hold(id, msg.Files)
}

// AddReported adds a worker's blocks to the block map. For files that the worker protects from
// eviction, it resends any command that the worker missed. Stale evictable copies need no command,
// because no reader requests their version.
func (l *leadership) hold(id dfs.WorkerID, files []*proto.CachedFile) error {
	if !l.m.blocks.AddList(id, blockIDs(files)) {
		return dfs.Errorf(dfs.ResourceExhausted, "register worker", string(id), "this leader has seen more than 65,535 workers: transfer leadership to reset its worker table")
	}
	for _, f := range files {
		if f.Pinned && l.pinEnded(fileVersion(f)) {
			l.m.workers.Tell(id, &proto.WorkerCommand{Action: proto.WorkerCommand_UNPIN, Inode: f.Inode, Version: f.Version})
		}
		if !f.Unpersisted {
			continue
		}
		if action := l.reconcile(fileVersion(f)); action != proto.WorkerCommand_NONE {
			l.m.workers.Tell(id, &proto.WorkerCommand{Action: action, Inode: f.Inode, Version: f.Version})
		}
	}
	return nil
}

// pinEnded reports whether a version that a worker keeps pinned has been unpinned, replaced or
// removed. The worker misses the command if it is away, or has not reported the file yet.
func (l *leadership) pinEnded(f dfs.FileVersion) bool {
	_, n, err := l.m.machine.PathOf(f.Inode)
	if err != nil {
		return dfs.IsKind(err, dfs.NotFound) // A pinned file would have a location record.
	}
	return !n.Pinned || f.Version != n.Version && !(n.Writing && f.Version == n.LastVersion)
}

// blockIDs flattens files into a list of blocks.
func blockIDs(files []*proto.CachedFile) []dfs.BlockID {
	n := 0
	for _, f := range files {
		n += len(f.Blocks)
	}
	ids := make([]dfs.BlockID, 0, n)
	for _, f := range files {
		for _, index := range f.Blocks {
			ids = append(ids, dfs.BlockID{File: fileVersion(f), Index: index})
		}
	}
	return ids
}

func fileVersion(f *proto.CachedFile) dfs.FileVersion {
	return dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version}
}

// reconcile returns the command for a version that a worker holds as unpersisted. If the file's
// state cannot be read, the worker keeps the data, because it may have the only copy.
func (l *leadership) reconcile(f dfs.FileVersion) proto.WorkerCommand_Action {
	_, n, err := l.m.machine.PathOf(f.Inode)
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		return l.reconcileUnlocated()
	case err != nil || n.Writing && f.Version == n.LastVersion:
		return proto.WorkerCommand_NONE // Keep it.
	case f.Version != n.Version || n.Persist == dfs.Persisted: // It was replaced, abandoned or persisted.
		return proto.WorkerCommand_SET_PERSISTED
	}
	return proto.WorkerCommand_NONE
}

// reconcileUnlocated: without a location the file was removed, or it was persisted. Either way its copy may be evicted
// and need not be kept; dropping it outright would lose cached data in the second case for nothing.
func (l *leadership) reconcileUnlocated() proto.WorkerCommand_Action {
	return proto.WorkerCommand_SET_PERSISTED
}

// Heartbeat implements proto.BlocksServer. Persist results are processed in the background; the
// call blocks only while too many are pending.
func (m *Master) Heartbeat(ctx context.Context, req *proto.HeartbeatRequest) (*proto.HeartbeatResponse, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("heartbeat"))
	}
	if m.checkWorkerCall(ctx) != nil { // Identify reports the reason.
		return &proto.HeartbeatResponse{Register: true}, nil
	}
	response, ok := m.workers.Heartbeat(req, m.h.Now())
	if !ok {
		return &proto.HeartbeatResponse{Register: true}, nil
	}
	id := dfs.WorkerID(req.Worker)
	if err := l.hold(id, req.Added); err != nil {
		return nil, rpc.ToStatus(err)
	}
	for _, f := range req.Removed {
		m.blocks.Remove(id, fileVersion(f), f.Blocks)
	}
	if err := l.persist.reported(ctx, req.Persisted); err != nil {
		return nil, rpc.ToStatus(err)
	}
	l.heat.reported(req.HotFiles)
	response.AccessesTaken = int32(l.accesses.reported(req.Accessed, req.AccessesLost))
	response.Position = m.historyPosition()
	response.NextNs = int64(m.workers.Patience())
	return response, nil
}

// Mounts implements proto.BlocksServer. It confirms leadership first, because a deposed leader
// could direct a worker to a store that was unmounted. The response includes secrets.
func (m *Master) Mounts(ctx context.Context, req *proto.MountsRequest) (*proto.MountsResponse, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("mounts"))
	}
	if err := m.checkWorkerCall(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	if err := l.reads.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	out := &proto.MountsResponse{}
	for _, mount := range m.mounts(nil, true) {
		if req.Id == 0 || req.Id == mount.Id {
			out.Mounts = append(out.Mounts, mount)
		}
	}
	return out, nil
}
