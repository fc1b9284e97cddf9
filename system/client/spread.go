package client

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// staying is the beginning of a rank without the workers that leave, which are its last.
func staying(ranked []*Worker) []*Worker {
	if i := slices.IndexFunc(ranked, func(w *Worker) bool { return w.Decommissioning }); i >= 0 {
		return ranked[:i]
	}
	return ranked
}

// Spread has each block of a file that only workers have on at least so many workers that do not leave. The bytes pass through this client,
// and no copy is taken away. It tells how many bytes were copied: 0 when all was as it should be, or when the under store has the file by now.
//
// InvalidArgument: the workers that stay are fewer than the copies; each of them has one by then. NoSpace: they are full. Stale: the file has another content by now.
func (c *Client) Spread(ctx context.Context, s *dfs.FileStatus, copies int) (copied int64, err error) {
	const op = "spread"
	if s.IsDir() || !s.Completed {
		return 0, dfs.Errorf(dfs.InvalidArgument, op, string(s.Path), "want a whole file")
	}
	t := newContent(c, s)
	for first := uint32(0); first < s.Blocks(); first += locateAtOnce {
		count := min(locateAtOnce, s.Blocks()-first)
		// By version: the answer never says of a new leader's gaps that nobody has a block.
		known, err := c.locate(ctx, &pb.LocateBlocks{Inode: uint64(s.ID), Version: s.Version, First: first, Count: count})
		if err != nil {
			return copied, dfs.Wrap(err, op, string(s.Path))
		}
		for _, b := range known {
			if t.fileRef().Persisted { // found out by a read
				return copied, nil
			}
			n, err := t.spreadBlock(ctx, b.Index, b.Workers, copies)
			copied += n
			if err != nil {
				return copied, dfs.Wrap(err, op, string(s.Path))
			}
		}
	}
	return copied, nil
}

// spreadBlock copies one block to workers that have none, until enough of those that stay have one.
// Each copy is read anew: a block may be larger than what a client should hold, and mostly one copy is missing.
func (t *content) spreadBlock(ctx context.Context, index uint32, holders []dfs.WorkerID, copies int) (copied int64, err error) {
	p, err := t.c.core.newPlaces(ctx, t.block(index))
	if err != nil {
		return 0, err
	}
	have, others := 0, 0
	for i := range p.live.Workers() {
		switch w := &p.live.Workers()[i]; {
		case w.Decommissioning:
		case slices.Contains(holders, w.ID):
			have++
			p.inUse[w.ID] = true
		default:
			others++
		}
	}
	for most := min(copies, have+others); have < most; have++ {
		n, err := t.copyBlock(ctx, index, p)
		copied += n
		if dfs.IsKind(err, dfs.ResourceExhausted) {
			err = dfs.Errorf(dfs.NoSpace, "copy block", string(t.status.Path), "no other worker has room for %s: start more workers, or persist files and free some", t.status.Path)
		}
		if err != nil {
			return copied, err
		}
	}
	if have < copies {
		return copied, dfs.Errorf(dfs.InvalidArgument, "copy block", string(t.status.Path),
			"%d copies are to be on workers that stay, and there are %d of those: start more workers, or persist the file", copies, have)
	}
	return copied, nil
}

// copyBlock copies a block to one more worker, which keeps it as its writer's workers do: until the under store has the file. If it
// has it already, the master tells the worker so when it reports the block.
func (t *content) copyBlock(ctx context.Context, index uint32, p *places) (copied int64, err error) {
	offset := int64(index) * t.status.BlockSize
	end := min(offset+t.status.BlockSize, t.status.Length)
	r := t.newRangeReader(ctx, offset, end, dfs.ReadNoCache, 0)
	defer r.close()
	u := &upload{c: t.c.core, ctx: ctx, path: t.status.Path, places: p, replayable: true,
		header: &pb.WriteHeader{File: t.fileRef(), WriteType: pb.WriteType(dfs.WriteAsyncThrough), Mode: t.status.PlainMode()}}
	defer u.close()
	for at := offset; at < end; {
		page := rpc.NewPageBuffer(int(min(dfs.PageSizeBytes, end-at)))
		n, err := r.readFull(page.Bytes())
		if err == nil {
			err = u.send(newChunk(at, page))
		}
		page.Free()
		if err != nil {
			return copied, err
		}
		at += int64(n)
		copied += int64(n)
	}
	if err := u.finish(); err != nil {
		return copied, err
	}
	_, err = u.result()
	return copied, err
}

// Decommission has workers, by id or address, take nothing new and give up what only they have, so that they can be stopped for good. It
// returns at once with all workers that leave and how far each of them is; without any named it changes nothing. Only the superuser may.
func (c *Client) Decommission(ctx context.Context, workers ...string) ([]*pb.DecommissioningWorker, error) {
	return c.decommission(ctx, &pb.DecommissionRequest{Workers: workers})
}

// Recommission has workers stay that were to leave. What others have got of theirs stays there.
func (c *Client) Recommission(ctx context.Context, workers ...string) ([]*pb.DecommissioningWorker, error) {
	return c.decommission(ctx, &pb.DecommissionRequest{Workers: workers, Cancel: true})
}

// decommission serves the forms that ask, begin and cancel. All of them are answered with the workers that are leaving.
func (c *Client) decommission(ctx context.Context, request *pb.DecommissionRequest) ([]*pb.DecommissioningWorker, error) {
	request.Identity = c.reads.Identity
	answer, err := askJobs(ctx, c.core, "decommission", jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.DecommissionResponse, error) {
		return jobs.Decommission(ctx, request)
	})
	return answer.GetWorkers(), err
}
