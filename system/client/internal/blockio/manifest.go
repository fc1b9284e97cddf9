package blockio

import (
	"context"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
)

// ReadManifest is a snapshot.ChunkLoader. It chooses workers, and fails over, as for a small file.
func (c *Client) ReadManifest(ctx context.Context, q *pb.ReadManifestRequest) (*manifest.Chunk, error) {
	ref := snapshot.ChunkRef(q.Source, q.Chunk)
	key := dfs.FileVersion{Inode: dfs.InodeID(ref.Inode), Version: ref.Version}
	file := newContent(c, &dfs.FileStatus{
		Type: dfs.TypeFile, Persist: dfs.Persisted, SharedKey: key, Snapshot: &dfs.SnapshotEntry{},
	})

	retry := c.core.NewRetrier(ctx)
	for {
		workers, err := file.candidates(ctx, 0)
		for _, w := range workers {
			var chunk *manifest.Chunk
			chunk, err = c.readManifestFrom(ctx, w.Address, q)
			if !session.Retryable(err) {
				return chunk, err
			}
			if ctx.Err() != nil || retry.Expired() {
				break
			}
		}

		if !session.Retryable(err) {
			return nil, err
		}
		if ended := retry.Wait(ctx, err); ended != nil {
			return nil, dfs.Wrap(session.GaveUp(ended, err), "read manifest", "")
		}
	}
}

func (c *Client) readManifestFrom(
	ctx context.Context, address string, q *pb.ReadManifestRequest,
) (*manifest.Chunk, error) {
	stub, err := c.core.SnapshotsClient(address)
	if err != nil {
		return nil, err
	}

	attempt, cancel := c.core.Host.WithTimeout(ctx, c.core.Config.Timeout/3)
	defer cancel()

	response, err := stub.ReadManifest(attempt, q)
	err = rpc.FromStatus(err)
	if ctx.Err() == nil && (dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded)) {
		c.core.workers.suspect(address)
	}
	if err != nil {
		return nil, session.AtAddress(err, address)
	}

	chunk, err := manifest.Verify(q.Chunk, response.Data)
	if err != nil { // The worker has verified it too, so another one may do better.
		return nil, dfs.Errorf(dfs.Unavailable, "read from worker", address, "it has sent a damaged manifest chunk")
	}

	chunk.Proofs = response.Proofs
	return chunk, nil
}

// maxRouteBlocks limits the blocks of one Route, as the protocol specifies for RouteRead.
const maxRouteBlocks = 16384

// Route returns what the Java and Python clients need to read some blocks of a persisted file.
func (c *Client) Route(ctx context.Context, s *dfs.FileStatus, first, count uint32) (*pb.Route, error) {
	file := newContent(c, s)
	route := &pb.Route{File: file.fileRef()}
	for index := first; index < s.Blocks() && index-first < min(count, maxRouteBlocks); index++ {
		workers, err := file.candidates(ctx, index)
		if err != nil {
			return nil, err
		}

		block := &pb.BlockRoute{Index: index}
		for _, w := range workers {
			block.Workers = append(block.Workers, &pb.PlacedWorker{Id: string(w.ID), Address: w.Address})
		}
		route.Blocks = append(route.Blocks, block)
	}
	return route, nil
}
