package jobclient

import (
	"context"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Page is a part of a directory's listing.
type Page struct {
	Dir        *dfs.FileStatus // the directory at the time of the listing
	Entries    []*dfs.FileStatus
	Unmappable dfs.Unmappable // on the first page
	Next       string         // empty after the last page
}

// ListPage returns the first entries of dir that follow a name, without syncing the directory. It
// returns NotDirectory for a file.
func (c *Client) ListPage(ctx context.Context, dir dfs.Path, after string) (*Page, error) {
	list := &pb.ListStatus{Path: string(dir), StartAfter: after, SyncOverride: true, SyncInterval: int64(dfs.SyncNever)}
	result, err := c.view.Read(ctx, &pb.Operation{Kind: &pb.Operation_ListStatus{ListStatus: list}}, session.Unary)
	if err != nil {
		return nil, dfs.Wrap(err, "list", string(dir))
	}
	if result.Status.GetType() != pb.FileType_FILE_TYPE_DIRECTORY {
		return nil, dfs.Errorf(dfs.NotDirectory, "list", string(dir), "it is no longer a directory")
	}

	entries := session.EntriesOf(result, dir)
	page := &Page{Dir: rpc.StatusFromProto(result.Status), Entries: entries, Next: result.NextToken}
	if result.Unmappable != nil {
		page.Unmappable = rpc.UnmappableFromProto(dir, result.Unmappable)
	}
	return page, nil
}

// AddSnapshot publishes a dataset snapshot. It is idempotent.
func (c *Client) AddSnapshot(ctx context.Context, s *pb.DatasetSnapshot) error {
	_, err := c.view.Mutate(ctx, "add dataset snapshot", s.Directory,
		&pb.Operation{Kind: &pb.Operation_AddSnapshot{AddSnapshot: &pb.AddSnapshot{Snapshot: s}}}, session.Unary)
	return err
}

// RemoveSnapshot marks a dataset snapshot as removed and returns its record, or forgets it.
func (c *Client) RemoveSnapshot(ctx context.Context, op *pb.RemoveSnapshot) (*pb.DatasetSnapshot, error) {
	const what = "remove dataset snapshot"
	result, err := c.view.Mutate(ctx, what, op.Path,
		&pb.Operation{Kind: &pb.Operation_RemoveSnapshot{RemoveSnapshot: op}}, session.Unary)
	if err != nil || op.Forget {
		return nil, err
	}
	if len(result.Snapshots) != 1 || result.Snapshots[0].Source.GetId() != op.Id {
		return nil, dfs.Errorf(dfs.Unavailable, what, op.Path, "the reply lacks the record: retry")
	}
	return result.Snapshots[0], nil
}

// Mount returns an under-store mount with its secrets. It needs a worker's credential.
func (c *Client) Mount(ctx context.Context, id dfs.MountID) (*pb.Mount, error) {
	const op = "find mount"
	response, err := session.CallLeader(ctx, c.view.Conn, op, session.JobCallTimeout, func(
		ctx context.Context, conn grpc.ClientConnInterface,
	) (*pb.MountsResponse, error) {
		return pb.NewBlocksClient(conn).Mounts(ctx, &pb.MountsRequest{Id: uint64(id)})
	})
	if err != nil {
		return nil, err
	}

	for _, m := range response.Mounts {
		if m.Id == uint64(id) {
			return m, nil
		}
	}
	return nil, dfs.Errorf(dfs.NotFound, op, "", "mount %d is not in the mount table: it was unmounted", id)
}

// CachedStatus returns the status of p with its CachedBytes. It asks no under store, and returns
// NotFound for a file that the namespace has not loaded.
func (c *Client) CachedStatus(ctx context.Context, p dfs.Path) (*dfs.FileStatus, error) {
	get := &pb.GetStatus{Path: string(p), OnlyKnown: true, Locations: true}
	op := &pb.Operation{NoFollow: true, Kind: &pb.Operation_GetStatus{GetStatus: get}}
	result, err := c.view.Read(ctx, op, session.Batched)
	if err != nil {
		return nil, dfs.Wrap(err, "stat", string(p))
	}
	return session.StatusOf(result, "stat", p)
}
