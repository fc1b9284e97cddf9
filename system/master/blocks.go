package master

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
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
// worker was declared lost or started another registration meanwhile. If the stream ends before the
// last batch, the worker must register again from the start.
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
		return dfs.Errorf(dfs.InvalidArgument, "register worker", "",
			"the first message must carry the worker's id and address")
	}

	longest := max(len(first.Worker.Id), len(first.Worker.Address), len(first.Worker.Machine), len(first.Worker.Zone))
	if err := dfs.CheckSize("the worker's ID, address, machine or zone", longest, dfs.MaxWorkerNameBytes); err != nil {
		return err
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

	// Give the worker its new registration lease before clearing its blocks, so that an older
	// Register stream cannot add them back. Do so before waiting on the semaphore that limits
	// concurrent registrations, so that a waiting worker counts as live.
	lease := m.workers.Begin(first.Worker, first.Standing, m.h.Now())
	defer func() { m.workers.Abort(id, lease, m.h.Now()) }()

	if err := m.registering.Acquire(stream.Context(), 1); err != nil {
		return err
	}
	defer m.registering.Release(1)

	l.persister.Requeue(id, "the worker that was writing it registered again")
	if m.blockMap.Blocks(id) > 0 {
		m.blockMap.RemoveWorker(id)
	}

	for msg := first; ; {
		if err := l.blocks.AddRegistered(id, lease, msg); err != nil {
			return err
		}

		corrections, err := l.blocks.Corrections(msg.Files)
		if err != nil {
			return err
		}

		if msg.Last && !m.workers.Complete(id, lease, m.h.Now()) {
			return dfs.Errorf(dfs.Conflict, "register worker", first.Worker.Id,
				"another registration of this worker has started: check that no second process uses its directory")
		}

		response := &proto.RegisterResponse{
			Lease: lease, Commands: corrections, Decommissioning: m.workers.IsDecommissioning(id),
			Members: m.workers.Summary(id, m.h.Now()),
		}
		if msg == first {
			response.Shares = l.blocks.ShareTable()
			response.Filter = l.blocks.Filter()
			response.Masters = l.masters.Load()
		}

		if err := stream.Send(response); err != nil || msg.Last {
			return err
		}

		msg, err = stream.Recv()
		if err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
	}
}

// Heartbeat implements proto.BlocksServer. Persist results are processed in the background; the
// call blocks only while too many are pending.
func (m *Master) Heartbeat(ctx context.Context, req *proto.HeartbeatRequest) (*proto.HeartbeatResponse, error) {
	l := m.awaitLeader(ctx)
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("heartbeat"))
	}

	if m.checkWorkerCall(ctx) != nil { // The worker will call Identify, which returns the reason.
		return &proto.HeartbeatResponse{Register: true}, nil
	}

	response, ok := m.workers.Heartbeat(req, m.h.Now())
	if !ok {
		return &proto.HeartbeatResponse{Register: true}, nil
	}

	id := dfs.WorkerID(req.Worker)
	if err := l.blocks.AddReported(id, req.Added); err != nil {
		return nil, rpc.ToStatus(err)
	}

	corrections, err := l.blocks.Corrections(req.Added)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}

	response.Commands = append(response.Commands, corrections...)
	for _, f := range req.Removed {
		m.blockMap.Remove(id, dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version}, f.Blocks)
	}

	l.blocks.ReportShares(id, req.Shares)
	if table := l.blocks.ShareTable(); table.GetVersion() != req.SharesVersion {
		response.Shares = table
	}

	// Read the filter after the commands, so that it matches the files that they name.
	if filter := l.blocks.Filter(); filter.Version != req.FilterVersion {
		response.Filter = filter
	}

	l.persister.Report(req.Persisted)
	l.activity.AddTraffic(m.h.Now(), req.Worker, req.Traffic)
	response.AccessesTaken = int32(l.accesses.Report(req.Accessed, req.AccessesLost))
	response.Masters = l.mastersUnless(req.MastersVersion)
	response.Position = m.historyPosition()
	response.KeysVersion = m.authority.KeysVersion()
	response.Now = m.h.Now().UnixNano()
	response.NextNs = int64(m.workers.HeartbeatInterval())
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
	if err := l.ReadIndex.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}

	out := &proto.MountsResponse{}
	for _, mount := range understore.ListMounts(m.state.Mounts(), nil, true) {
		if req.Id != 0 && req.Id != mount.Id {
			continue
		}
		var err error
		mount.Options, err = m.cfg.openOptions(mount.Options)
		if err == nil {
			out.Mounts = append(out.Mounts, mount)
		} else if req.Id != 0 { // One such mount must not keep workers from refreshing the others.
			return nil, rpc.ToStatus(dfs.Wrap(err, "open the under store of mount", mount.Path))
		}
	}
	return out, nil
}

// GetMembers implements proto.BlocksServer.
func (m *Master) GetMembers(ctx context.Context, _ *proto.GetMembersRequest) (*proto.Members, error) {
	if m.leader.Load() == nil {
		return nil, rpc.ToStatus(m.notLeader("list members"))
	}
	if err := m.checkWorkerCall(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	return m.workers.Members(), nil
}
