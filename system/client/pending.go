package client

import (
	"context"
	"iter"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// PersistStatus yields the files at or below a path that are to be persisted and are not yet, as far as this identity may list them.
// Files that nobody has asked to persist (MUST_CACHE) are not among them. They come in pages, in the order of their inodes: one that
// is written meanwhile may be missed. The error comes last, with a nil file.
//
// NotFound and PermissionDenied are about path itself. The under store is not compared for it, so it answers while that is down. Every call goes
// through the whole queue of the cluster, however little of it lies below path.
func (c *Client) PersistStatus(ctx context.Context, path dfs.Path) iter.Seq2[*pb.PendingFile, error] {
	return func(yield func(*pb.PendingFile, error) bool) {
		request := &pb.PersistStatusRequest{Identity: c.reads.Identity, Path: string(path)}
		for more := true; more; more = request.From != 0 {
			page, err := askJobs(ctx, c.core, "list what is to be persisted", jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.PersistStatusResponse, error) {
				return jobs.PersistStatus(ctx, request)
			})
			if err != nil {
				yield(nil, err)
				return
			}
			for _, f := range page.Files {
				if !yield(f, nil) {
					return
				}
			}
			request.From = page.Next
		}
	}
}
