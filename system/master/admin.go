package master

import (
	"context"
	"fmt"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxProblems limits the number of files that a report names.
const maxProblems = 100

// Report implements proto.AdminServer. A follower reports on its own disks and journal, and omits
// what only the leader knows. The report is not linearizable. File is capped at
// persister.MaxInFlight.
func (m *Master) Report(ctx context.Context, req *proto.ReportRequest) (*proto.ReportResponse, error) {
	j, store := m.journal.Status(), m.machine.Store()
	stats := store.Stats()
	out := &proto.ReportResponse{
		Node: m.cfg.ID, Leader: m.leaderAddress(), AppliedIndex: store.AppliedIndex(), FlushedIndex: store.FlushedIndex(),
		CommitIndex: j.CommitIndex, FirstLogIndex: j.FirstLogIndex, Inodes: stats.Inodes, Sessions: int64(m.machine.Sessions()),
		Blocks: m.blocks.Len(), StoreBytes: stats.DiskBytes, JournalBytes: j.LogBytes, CacheBytes: stats.CacheBytes,
		CacheHits: stats.CacheHits, CacheMisses: stats.CacheMisses, Mounts: m.mounts(nil, false),
		Started: m.started.UnixNano(), Version: m.cfg.Version,
		ClusterVersion: uint32(m.machine.Version()), LatestVersion: uint32(namespace.LatestVersion),
		Cluster: rpc.ClusterToProto(m.machine.Cluster()),
	}
	out.Problems = m.journalProblems(ctx, j, req.GetProbe())
	if l := m.leader.Load(); l != nil {
		out.Serving, out.Workers = true, m.workerInfos()
		queue, err := m.machine.PersistQueue(0, maxPersisting)
		if err != nil {
			return nil, rpc.ToStatus(err)
		}
		out.ToPersist = int64(len(queue))
		out.Problems = append(append(out.Problems, l.problems()...), l.persist.problems(maxProblems)...)
	} else if out.Leader == "" {
		out.Problems = append(out.Problems, "no leader is known: check that a majority of the masters are running and reachable")
	}
	return out, nil
}

// leaderAddress returns the leader's client address. It returns "" if there is no leader, or if
// this master has not yet applied the entry that announces the address.
func (m *Master) leaderAddress() string {
	if m.leader.Load() != nil {
		return m.cfg.Address
	}
	if id := m.journal.Leader(); id != "" {
		return m.machine.Address(id)
	}
	return ""
}

// Problems describes lost, registering, refused and failing workers, each with a remedy.
func (l *leadership) problems() []string {
	var out []string
	workers := l.m.workers.List()
	live := 0
	for _, w := range workers {
		if !w.Live && w.Decommissioning { // It was stopped on purpose.
			continue
		}
		if !w.Live {
			out = append(out, fmt.Sprintf("worker %s at %s was lost: restart it, or decommission it if it was removed on purpose", w.Id, w.Address))
			continue
		}
		live++
		if !w.Registered {
			out = append(out, fmt.Sprintf("worker %s at %s is still registering: its blocks are not all known yet", w.Id, w.Address))
		}
		for _, t := range w.Tiers {
			if t.Failed {
				out = append(out, fmt.Sprintf("worker %s: its %s tier has failed: replace the disk and restart the worker", w.Id, t.Name))
			}
		}
	}
	out = append(out, l.rosterProblems(workers)...)
	out = append(out, l.m.workers.Refusals(l.m.h.Now())...)
	for _, w := range l.leaving.tell(l.leaving.all()) {
		if w.Problem != "" {
			out = append(out, fmt.Sprintf("worker %s at %s cannot be decommissioned: %s", w.Id, w.Address, w.Problem))
		}
	}
	if v := l.m.machine.Version(); v < namespace.LatestVersion {
		out = append(out, fmt.Sprintf("the cluster version is %d, but this build supports %d: run 'forebay admin upgrade' once all masters run the new build", v, namespace.LatestVersion))
	}
	if live == 0 {
		out = append(out, "no worker is live: data cannot be read or written; start 'forebay worker'")
	}
	return out
}

// Checkpoint implements proto.AdminServer. Each master takes its own snapshots, so a follower
// accepts the request too. The response has the index of the newest snapshot.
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
		if err := l.reads.Wait(ctx); err != nil {
			return rpc.ToStatus(err)
		}
	} else if !req.Any {
		return rpc.ToStatus(m.notLeader(op))
	}
	taker, ok := m.journal.(journal.BackupTaker)
	if !ok {
		return rpc.ToStatus(dfs.Errorf(dfs.UnsupportedFeature, op, m.cfg.ID, "this master's journal is in memory and cannot be backed up"))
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
			if err := stream.Send(&proto.BackupChunk{Index: backup.Index, TotalBytes: backup.Size, Data: buf[:n]}); err != nil {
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
