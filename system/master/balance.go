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

// DropMisplaced implements proto.JobsServer. It trusts the block map, not the caller: a replica is
// dropped only after the block's preferred workers have reported it. A hot file keeps its extra
// replicas. It returns Unavailable while workers are registering.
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
	n, _, err := s.m.permitted(s.m.asking(r.Identity), namespace.PermRead|namespace.PermWrite, op, p)
	switch {
	case err != nil:
		return nil, rpc.ToStatus(err)
	case n.IsDir() || n.Persist != dfs.Persisted: // Only persisted data may be dropped.
		return &proto.DropMisplacedResponse{Settled: true}, nil
	case j.l.starting():
		return nil, rpc.ToStatus(dfs.Errorf(dfs.Unavailable, op, r.Path, "workers are still registering with the leader: retry"))
	}
	answer, err := j.l.shed(n, job.CapReplicas(max(r.Replicas, n.ReplicationMin, j.l.heat.copies(n.ID), 1), n.ReplicationMax))
	return answer, rpc.ToStatus(err)
}

// DropMisplaced drops the extra replicas of each block of n that all of its preferred workers hold,
// and lists the misplaced blocks that those workers still lack. It ignores blocks that are uncached
// or merely under-replicated. The response is Settled only if there was nothing to do.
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
