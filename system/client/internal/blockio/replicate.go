package blockio

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// inService returns ranked without the decommissioning workers, which are always last.
func inService(ranked []*Worker) []*Worker {
	if i := slices.IndexFunc(ranked, func(w *Worker) bool { return w.Decommissioning }); i >= 0 {
		return ranked[:i]
	}
	return ranked
}

// Replicate implements jobclient.Client.Replicate.
func (c *Client) Replicate(ctx context.Context, s *dfs.FileStatus, replicas int) (copied int64, err error) {
	const op = "replicate"
	if s.IsDir() || !s.Completed {
		return 0, dfs.Errorf(dfs.InvalidArgument, op, string(s.Path), "it is not a complete file")
	}

	t := newContent(c, s)
	step := uint32(locateAtOnce.On(c.Conn.Host))
	for first := uint32(0); first < s.Blocks(); first += step {
		count := min(step, s.Blocks()-first)
		// Locate by inode rather than by path, because the master then waits for workers that are
		// still registering their blocks.
		known, err := c.Locate(ctx,
			&pb.LocateBlocks{Inode: uint64(s.File().Inode), Version: s.File().Version, First: first, Count: count})
		if err != nil {
			return copied, dfs.Wrap(err, op, string(s.Path))
		}

		for _, b := range known {
			if t.fileRef().Persisted {
				// Reading an earlier block revealed that the file has been persisted, so it needs
				// no more replicas.
				return copied, nil
			}
			n, err := t.replicateBlock(ctx, b.Index, b.Workers, replicas)
			copied += n
			if err != nil {
				return copied, dfs.Wrap(err, op, string(s.Path))
			}
		}
	}
	return copied, nil
}

// replicateBlock copies a block until enough in-service workers hold it. It reads the block again
// for each replica rather than buffering it.
func (t *content) replicateBlock(
	ctx context.Context, index uint32, holders []dfs.WorkerID, replicas int,
) (copied int64, err error) {
	p, err := t.c.core.newReplicaPicker(ctx, t.block(index))
	if err != nil {
		return 0, err
	}

	have, others := 0, 0
	for i := range p.live.Workers() {
		switch w := &p.live.Workers()[i]; {
		case w.Decommissioning:
		case slices.Contains(holders, w.ID):
			have++
			p.inUse = append(p.inUse, w)
		default:
			others++
		}
	}

	for want := min(replicas, have+others); have < want; have++ {
		n, err := t.copyBlock(ctx, index, p)
		copied += n
		if dfs.IsKind(err, dfs.ResourceExhausted) || dfs.IsKind(err, dfs.NoSpace) {
			err = dfs.Errorf(dfs.NoSpace, "copy block", string(t.status.Path),
				"no other worker has room for %s: start more workers, or persist files and free some", t.status.Path)
		}
		if err != nil {
			return copied, err
		}
	}

	if have < replicas {
		return copied, dfs.Errorf(dfs.InvalidArgument, "copy block", string(t.status.Path),
			"%d replicas are needed, but only %d workers are in service: start more workers, or "+
				"persist the file", replicas, have)
	}
	return copied, nil
}

// copyBlock copies a block to one more worker, which retains it until the file is persisted.
func (t *content) copyBlock(ctx context.Context, index uint32, p *replicaPicker) (copied int64, err error) {
	offset := int64(index) * t.status.BlockSize
	end := min(offset+t.status.BlockSize, t.status.Length)
	r := t.newRangeReader(ctx, offset, end, dfs.ReadNoCache)
	defer r.close()

	u := &upload{c: t.c.core, user: t.c.Identity().User, ctx: ctx, path: t.status.Path, picker: p, replayable: true,
		header: &pb.WriteHeader{File: t.fileRef(), WriteType: pb.WriteType(dfs.WriteAsyncThrough)}}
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
