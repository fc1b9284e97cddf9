package client

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Locate returns the workers that cache each block of the named file. The result may be out of
// date, because workers evict blocks independently. It requires read permission.
func (c *Client) Locate(ctx context.Context, name string) ([]dfs.BlockLocation, error) {
	return c.p.View.Locate(ctx, &pb.LocateBlocks{Path: name})
}

// FreeOptions controls Free.
type FreeOptions struct {
	Force bool // evict the file even if it is pinned
}

// Free evicts the cached data of the named file. It returns 1, or 0 if the file must stay cached
// because it is not persisted. It waits for the workers, but one that does not answer within two
// seconds drops its copies later. To free a tree, submit a job; see package admin.
func (c *Client) Free(ctx context.Context, name string, o FreeOptions) (int64, error) {
	result, err := c.p.View.Free(ctx, &pb.Free{Path: name, Force: o.Force})
	return result.GetFilesAffected(), err
}

// Persist queues the named file to be written to the under store. It returns 1, or 0 if the file is
// persisted or was queued already. It does not wait; FileStatus.Persist shows the progress. If the
// file is still being written, Persist returns Incomplete. To persist a tree, submit a job; see
// package admin.
func (c *Client) Persist(ctx context.Context, name string) (int64, error) {
	op := &pb.Operation{Kind: &pb.Operation_Persist{Persist: &pb.Persist{Path: name}}}
	result, err := c.p.View.Mutate(ctx, "persist", name, op, session.Unary)
	return result.GetFilesAffected(), err
}

// LoadMetadata syncs name and its children, or all of its descendants, with the under stores. It
// returns the number of files that they listed. Entries loaded before an error remain. If a
// directory cannot be listed, it loads the others and then returns the reason.
func (c *Client) LoadMetadata(ctx context.Context, name string, recursive bool) (files int64, err error) {
	var skipped error
	for op := (&pb.Load{Path: name, Recursive: recursive}); ; {
		result, err := c.p.View.Mutate(ctx, "load metadata of", name,
			&pb.Operation{Kind: &pb.Operation_Load{Load: op}}, session.Unary)
		if err != nil {
			return files, err
		}

		files += result.FilesListed
		if skipped == nil && len(result.Skipped) > 0 {
			skipped = rpc.ErrorFromProto(result.Skipped[0])
		}
		if len(result.Cursor) == 0 {
			return files, skipped
		}
		op = &pb.Load{Path: cmp.Or(result.Resolved.GetPath(), op.Path), Recursive: recursive, Cursor: result.Cursor}
	}
}
