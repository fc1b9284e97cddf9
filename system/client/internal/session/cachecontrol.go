package session

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// A master refuses SetAttribute and Free in a dataset snapshot, whose files it does not know. The
// client then pins or frees them with the help of the manifest.

// SetAttribute executes set, or one step of it if the result has a cursor.
func (c *View) SetAttribute(ctx context.Context, set *pb.SetAttribute, route Route) (*pb.Result, error) {
	op := &pb.Operation{Kind: &pb.Operation_SetAttribute{SetAttribute: set}}
	result, err := c.Mutate(ctx, "set attributes of", set.Path, op, route)
	if !dfs.IsKind(err, dfs.ReadOnly) || !snapshot.OnlyPins(set) {
		return result, err
	}

	top, err := c.snapshotEntry(ctx, set.Path, err)
	if err != nil {
		return nil, err
	}
	return c.Conn.Snapshots.Pin(ctx, c, top, set)
}

// Free executes free.
func (c *View) Free(ctx context.Context, free *pb.Free) (*pb.Result, error) {
	result, err := c.Mutate(ctx, "free", free.Path, &pb.Operation{Kind: &pb.Operation_Free{Free: free}}, Unary)
	if !dfs.IsKind(err, dfs.ReadOnly) {
		return result, err
	}

	top, err := c.snapshotEntry(ctx, free.Path, err)
	if err != nil {
		return nil, err
	}
	return c.Conn.Snapshots.Free(ctx, c, top, free)
}

// snapshotEntry returns the entry of a dataset snapshot to which path leads, or else refusal.
func (c *View) snapshotEntry(ctx context.Context, path string, refusal error) (*dfs.FileStatus, error) {
	s, err := c.getStatus(ctx, nil, &pb.GetStatus{Path: path, Bulk: true, Follow: !c.NoFollow})
	if err == nil && (s.Snapshot == nil || c.Conn.Snapshots == nil) {
		return nil, refusal
	}
	return s, err
}
