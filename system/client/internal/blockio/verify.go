package blockio

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
)

// verifyTimeout allows a worker some thousand requests to a slow store.
const verifyTimeout = 2 * time.Minute

// VerifySnapshot has a worker verify a part of a dataset snapshot. It tries others if that fails.
func (c *Client) VerifySnapshot(ctx context.Context, q *pb.VerifySnapshotRequest) (*pb.VerifySnapshotResponse, error) {
	key := snapshot.DeriveKey(q.Source.Id, 0, q.From)
	file := newContent(c, &dfs.FileStatus{ID: key.Inode, Version: key.Version, Persist: dfs.Persisted})

	retry := c.core.NewRetrier(ctx)
	for {
		workers, err := file.candidates(ctx, 0)
		for _, w := range workers {
			var part *pb.VerifySnapshotResponse
			part, err = c.verifyAt(ctx, w.Address, q)
			if !session.Retryable(err) {
				return part, err
			}
		}

		if !session.Retryable(err) || retry.Wait(ctx, err) != nil {
			return nil, err
		}
	}
}

func (c *Client) verifyAt(
	ctx context.Context, address string, q *pb.VerifySnapshotRequest,
) (*pb.VerifySnapshotResponse, error) {
	stub, err := c.core.SnapshotsClient(address)
	if err != nil {
		return nil, err
	}

	ctx, cancel := c.core.Host.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	part, err := stub.Verify(ctx, q)
	if err != nil {
		return nil, session.AtAddress(rpc.FromStatus(err), address)
	}
	return part, nil
}
