package master

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// DropMisplaced implements proto.JobsServer.
// It goes by the block map and not by the caller's word: a copy goes only when the workers that are to have the block have told of it
// themselves. A file that is hot keeps the workers that serve it. Unavailable while the map is being filled.
func (s *jobsServer) DropMisplaced(ctx context.Context, r *proto.DropMisplacedRequest) (*proto.DropMisplacedResponse, error) {
	const op = "balance"
	j, err := s.here(op)
	if err != nil {
		return nil, err
	}
	p, err := dfs.ParsePath(r.Path)
	if err == nil {
		err = j.l.reads.Wait(ctx)
	}
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	n, _, err := s.m.permitted(s.m.asking(r.Identity), namespace.RightRead|namespace.RightWrite, op, p)
	switch {
	case err != nil:
		return nil, rpc.ToStatus(err)
	case n.IsDir() || n.Persist != dfs.Persisted: // INV-1 of drops
		return &proto.DropMisplacedResponse{Settled: true}, nil
	case j.l.starting():
		return nil, rpc.ToStatus(dfs.Errorf(dfs.Unavailable, op, r.Path, "workers are still telling the leader what they hold: retry"))
	}
	answer, err := j.l.shed(n, job.CapReplicas(max(r.Replicas, n.ReplicationMin, j.l.heat.copies(n.ID), 1), n.ReplicationMax))
	return answer, rpc.ToStatus(err)
}

// shed has each block that is on all of its first workers dropped by the others, and names those blocks that cannot be yet.
// A block that nobody has stays uncached, and one that is in no wrong place is left as it is, even with too few copies: balancing moves, and
// does not load. Settled says that this look found nothing to do; after drops it takes another one.
func (l *leadership) shed(n *inodestore.Inode, copies int32) (*proto.DropMisplacedResponse, error) {
	answer, d := &proto.DropMisplacedResponse{Replicas: copies}, drops{}
	version, encoded := l.m.workers.Placement()
	for index := uint32(0); index < blocksOf(n) && len(answer.Missing) < maxLocateBlocks; index++ {
		b := dfs.BlockID{File: fileOf(n, n.Version), Index: index}
		holders := l.m.blocks.Locate(b)
		if len(holders) == 0 {
			continue
		}
		first, err := placement.FirstFor(version, encoded, b, int(copies))
		if err != nil {
			return nil, err
		}
		others := slices.DeleteFunc(slices.Clone(holders), func(id dfs.WorkerID) bool { return slices.Contains(first, id) })
		if len(holders)-len(others) == int(copies) {
			d.add(index, others)
		} else if len(others) > 0 {
			answer.Missing = append(answer.Missing, index)
		}
	}
	l.drop(n, d)
	answer.Settled = len(d) == 0 && len(answer.Missing) == 0
	return answer, nil
}
