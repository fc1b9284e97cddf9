package client

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Balance brings a file one step nearer to having its cached blocks on the copies workers that readers ask first, and on no others
// (0: its own least number, or one). Blocks that those workers have are dropped elsewhere, and those that only others have are fetched
// from the under store. Call it again, after a heartbeat, until it says settled. Blocks that nobody has, and files that are not
// persisted, are left alone. turn may be nil; errors are those of Cache.
//
// It takes the rights to read and to write the file, as loading and freeing do.
func (c *Client) Balance(ctx context.Context, s *dfs.FileStatus, copies int32, turn Turn) (fetched int64, settled bool, err error) {
	const op = "balance"
	answer, err := askJobs(ctx, c.core, op, jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.DropMisplacedResponse, error) {
		return jobs.DropMisplaced(ctx, &pb.DropMisplacedRequest{Identity: c.reads.Identity, Path: string(s.Path), Replicas: copies})
	})
	if err != nil {
		return 0, false, err
	}
	t := newContent(c, s)
	t.turnToCache = turn
	for _, index := range answer.Missing {
		if index >= s.Blocks() {
			return fetched, false, dfs.Errorf(dfs.Stale, op, string(s.Path), "it has another content by now: look at it again")
		}
		n, err := t.cacheBlock(ctx, index, int(answer.Replicas), nil)
		fetched += n
		if err != nil {
			return fetched, false, dfs.Wrap(err, op, string(s.Path))
		}
	}
	return fetched, answer.Settled, nil
}
