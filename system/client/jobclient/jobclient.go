// Package jobclient exposes the client features that only the job executor needs: leasing tasks,
// moving replicas, and comparing the cache with the under store.
package jobclient

import (
	"context"
	"iter"
	"slices"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Client extends a client.Client.
type Client struct {
	client *client.Client
	view   *session.View
	data   *blockio.Client
}

// For returns the job executor's interface of c. It is cheap, and needs no closing.
func For(c *client.Client) *Client {
	p := parts.Of(c)
	return &Client{c, p.View, p.Data}
}

// Throttle is called before a worker fetches data, and may block to limit the rate.
type Throttle = blockio.Throttle

// PacedBytes is the most that a worker fetches per call of a Throttle.
const PacedBytes = blockio.PacedBytes

// Cache makes workers cache the whole file with the given number of replicas, and returns the
// number of bytes that they fetched from the under store, even on error. The data does not pass
// through the client. throttle may be nil.
//
// It returns Stale if the file has changed, ResourceExhausted if there are too few workers or too
// little space, and Incomplete if the file is not persisted and has fewer replicas than requested.
func (c *Client) Cache(ctx context.Context, s *dfs.FileStatus, replicas int, throttle Throttle) (int64, error) {
	return c.data.Cache(ctx, s, replicas, throttle)
}

// ChangeMount takes a step of a migration; see pb.ChangeMount.
func (c *Client) ChangeMount(ctx context.Context, op *pb.ChangeMount) error {
	_, err := c.view.Mutate(ctx, "migrate", op.Path, &pb.Operation{Kind: &pb.Operation_ChangeMount{ChangeMount: op}},
		session.Unary)
	return err
}

// Replicate copies the blocks of an unpersisted file, through this client, until each is on the
// given number of workers that are not decommissioning.
//
// If there are too few such workers, it copies to all of them and returns InvalidArgument. It
// returns NoSpace if they are full, and Stale if the file has changed.
func (c *Client) Replicate(ctx context.Context, s *dfs.FileStatus, replicas int) (copied int64, err error) {
	return c.data.Replicate(ctx, s, replicas)
}

// Holders returns the workers that hold any block of a file version. It waits while workers are
// still registering with a new leader.
func (c *Client) Holders(ctx context.Context, s *dfs.FileStatus) ([]dfs.WorkerID, error) {
	return c.data.Holders(ctx, s)
}

// CompareCached makes each holder of a persisted file compare its blocks with the under store. It
// returns the bytes compared, even on error, and the addresses of workers whose data differs. With
// drop, those workers discard the file. It returns Stale if the under store's file has changed.
func (c *Client) CompareCached(
	ctx context.Context, s *dfs.FileStatus, drop bool,
) (compared int64, wrong []string, err error) {
	return c.data.CompareCached(ctx, s, drop)
}

// StoreEntries yields the entries of dir in its under store, sorted by name, bypassing the
// namespace and its permissions. A missing directory is empty. An error ends the sequence.
func (c *Client) StoreEntries(ctx context.Context, dir *dfs.FileStatus) iter.Seq2[*pb.UnderStoreEntry, error] {
	return c.data.StoreEntries(ctx, dir)
}

// StoreEntry returns the under store's entry at s.MountID and s.UfsPath, or nil if there is none.
func (c *Client) StoreEntry(ctx context.Context, s *dfs.FileStatus) (*pb.UnderStoreEntry, error) {
	return c.data.StoreEntry(ctx, s)
}

// OpenStored is like OpenStatus, but reads a persisted file from the under store, bypassing the
// cache. Reads return Stale if the under store's content differs from s. The client needs the role
// worker or admin.
func (c *Client) OpenStored(ctx context.Context, s *dfs.FileStatus, opts ...client.ReadOption) (*client.File, error) {
	uncached := *s
	if s.Persist == dfs.Persisted && s.Snapshot == nil {
		uncached.SharedKey = dfs.FileVersion{}
		uncached.Version = dfs.UncachedVersion
		uncached.Token = ""
	}
	opts = append(slices.Clip(opts), client.WithReadType(dfs.ReadNoCache), client.WithThisVersion())
	return c.client.OpenStatus(ctx, &uncached, opts...)
}

// SetAttributeStep has the leader work on a recursive change for a few seconds. It returns the
// number of inodes changed, and the cursor for the next step, which is empty after the last.
func (c *Client) SetAttributeStep(ctx context.Context, op *pb.SetAttribute) (changed int64, cursor []byte, err error) {
	result, err := c.view.SetAttribute(ctx, op, session.Unary)
	return result.GetFilesAffected(), result.GetCursor(), err
}

// SetPolicySettings replaces the pin and the minimum replication that policies give to s, and
// returns s with the values in force. It returns Stale if another file has taken the path of s.
func (c *Client) SetPolicySettings(
	ctx context.Context, s *dfs.FileStatus, pin bool, replicas int32,
) (*dfs.FileStatus, error) {
	result, err := c.view.SetAttribute(ctx, &pb.SetAttribute{
		Path: string(s.Path), IfInode: uint64(s.ID), ByPolicy: true, Pinned: &pin, ReplicationMin: &replicas,
	}, session.Batched)
	if err != nil {
		return nil, err
	}

	now := *s
	now.Pinned = result.Status.GetPinned()
	now.PinnedByPolicy = result.Status.GetPinnedByPolicy()
	now.ReplicationMin = result.Status.GetReplicationMin()
	now.PolicyReplicas = result.Status.GetPolicyReplicas()
	return &now, nil
}

// StatIn returns the status of p without a sync. Unless parent is 0, it returns Stale if p is in
// another directory.
func (c *Client) StatIn(ctx context.Context, parent dfs.InodeID, p dfs.Path) (*dfs.FileStatus, error) {
	get := &pb.GetStatus{
		Path: string(p), IfParent: uint64(parent), SyncOverride: true, SyncInterval: int64(dfs.SyncNever),
	}
	result, err := c.view.Read(ctx, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: get}}, session.Batched)
	if err != nil {
		return nil, dfs.Wrap(err, "stat", string(p))
	}
	return session.StatusOf(result, "stat", p)
}

// Rename is like client.Client.Rename, with all conditions of op.
func (c *Client) Rename(ctx context.Context, op *pb.Rename) error {
	_, err := c.view.Rename(ctx, op)
	return err
}
