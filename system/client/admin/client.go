package admin

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/client/internal/snapshots"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
	pb "github.com/forebay/forebay/system/proto"
)

// Client performs administrative operations through the leader, with the identity and connections
// of a client.Client.
type Client struct {
	view      *session.View
	data      *blockio.Client
	snapshots *snapshots.Resolver
}

// For returns the administrative interface of c. It is cheap, and needs no closing.
func For(c *client.Client) *Client {
	p := parts.Of(c)
	return &Client{p.View, p.Data, p.Snapshots}
}

// Worker describes a worker of the cluster.
type Worker = placement.Worker

// Tier describes one storage tier of a worker.
type Tier = placement.Tier

// Decommission starts draining the workers with the given IDs or addresses, and returns the
// progress of all decommissioning workers. Without arguments it only reports. Only the superuser
// may call it.
func (c *Client) Decommission(ctx context.Context, workers ...string) ([]*pb.DecommissioningWorker, error) {
	return c.decommission(ctx, &pb.DecommissionRequest{Workers: workers})
}

// Recommission cancels the decommissioning of workers. Replicas already copied elsewhere remain.
func (c *Client) Recommission(ctx context.Context, workers ...string) ([]*pb.DecommissioningWorker, error) {
	return c.decommission(ctx, &pb.DecommissionRequest{Workers: workers, Cancel: true})
}

func (c *Client) decommission(
	ctx context.Context, request *pb.DecommissionRequest,
) ([]*pb.DecommissioningWorker, error) {
	request.Identity = c.view.ReadCaller.Identity
	answer, err := session.CallJobs(ctx, c.view.Conn, "decommission", session.JobCallTimeout, func(
		ctx context.Context, jobs pb.JobsClient,
	) (*pb.DecommissionResponse, error) {
		return jobs.Decommission(ctx, request)
	})
	return answer.GetWorkers(), err
}

// Mount describes an under-store mount.
type Mount struct {
	ID       dfs.MountID
	Path     dfs.Path
	URI      string // the location of the under store
	ReadOnly bool
	Shared   bool              // accessible to every user
	Options  map[string]string // secrets are masked in listings
	// SyncInterval is how old metadata may get before it is compared with the under store. Zero
	// means on every access. It may also be dfs.SyncAuto, the CLI's default, or dfs.SyncNever.
	SyncInterval time.Duration
	// FrozenBy is the migrate job that keeps the mount read-only, or 0. Only Mounts sets it.
	FrozenBy uint64
}

// Mount mounts an under store at m.Path, ignoring m.ID. The master first checks that the store is
// reachable, and loads its metadata on demand. Only the superuser may call Mount. It returns
// AlreadyExists if m.Path is in use.
func (c *Client) Mount(ctx context.Context, m Mount) error {
	_, err := c.view.Mutate(ctx, "mount", string(m.Path), &pb.Operation{Kind: &pb.Operation_Mount{Mount: &pb.MountUfs{
		Path: string(m.Path), Uri: m.URI, ReadOnly: m.ReadOnly, Shared: m.Shared, Options: m.Options,
		SyncInterval: int64(m.SyncInterval),
	}}}, session.Unary)
	return err
}

// Unmount removes the under-store mount at path and its metadata, leaving the under store
// unchanged. It returns Conflict if a file below path is not persisted.
func (c *Client) Unmount(ctx context.Context, path dfs.Path) error {
	return c.UnmountWith(ctx, path, UnmountOptions{})
}

// UnmountOptions relax the conditions of Unmount.
type UnmountOptions struct {
	// Force does not wait for the operations in progress in the store, which fail. It is meant for
	// a store that hangs.
	Force bool
	// Discard drops the files that the store does not have, instead of returning Conflict.
	Discard bool
	// DiscardSettings drops the permissions that the store does not have, instead of returning
	// Conflict if the next mount would be more open without them.
	DiscardSettings bool
}

// UnmountWith is Unmount with options.
func (c *Client) UnmountWith(ctx context.Context, path dfs.Path, o UnmountOptions) error {
	_, err := c.view.Mutate(ctx, "unmount", string(path), &pb.Operation{Kind: &pb.Operation_Unmount{
		Unmount: &pb.UnmountUfs{
			Path: string(path), Force: o.Force, Discard: o.Discard, DiscardSettings: o.DiscardSettings,
		},
	}}, session.Unary)
	return err
}

// ChangeMount makes the under-store mount at path read-only or writable. The argument swap may be
// the path of a second mount, in which case the two mounts are also exchanged atomically. Open
// files keep reading from their original store. ChangeMount returns Conflict if files below either
// path are waiting to be persisted.
func (c *Client) ChangeMount(ctx context.Context, path dfs.Path, readOnly bool, swap dfs.Path) error {
	_, err := c.view.Mutate(ctx, "change mount", string(path), &pb.Operation{Kind: &pb.Operation_ChangeMount{
		ChangeMount: &pb.ChangeMount{Path: string(path), ReadOnly: readOnly, Swap: string(swap)},
	}}, session.Unary)
	return err
}

// MountUpdate is a change to the settings of a mount. Nil and empty fields keep their values.
type MountUpdate struct {
	SetOptions   map[string]string
	UnsetOptions []string
	SyncInterval *time.Duration // see Mount.SyncInterval
	ReadOnly     *bool
	Shared       *bool
	// AcceptStore accepts the directory that the URI now leads to as the mount's under store, even
	// if it is not the directory that was originally mounted.
	AcceptStore bool
}

// UpdateMount changes the mount at path in place, keeping its metadata and cached data. If the
// store does not work with the new options, it returns the store's error and changes nothing.
// Workers switch with their next heartbeat. Only the superuser may call it.
func (c *Client) UpdateMount(ctx context.Context, path dfs.Path, u MountUpdate) error {
	update := &pb.MountUpdate{
		SetOptions: u.SetOptions, UnsetOptions: u.UnsetOptions, SyncInterval: (*int64)(u.SyncInterval),
		ReadOnly: u.ReadOnly, Shared: u.Shared, AcceptStore: u.AcceptStore,
	}
	_, err := c.view.Mutate(ctx, "update mount", string(path), &pb.Operation{Kind: &pb.Operation_ChangeMount{
		ChangeMount: &pb.ChangeMount{Path: string(path), Update: update},
	}}, session.Unary)
	return err
}

// Mounts returns the under-store mounts that the caller may see, with secret options masked.
func (c *Client) Mounts(ctx context.Context) ([]Mount, error) {
	result, err := c.view.Read(ctx,
		&pb.Operation{Kind: &pb.Operation_ListMounts{ListMounts: &pb.ListMounts{}}}, session.Unary)
	if err != nil {
		return nil, dfs.Wrap(err, "list mounts", "")
	}

	mounts := make([]Mount, len(result.Mounts))
	for i, m := range result.Mounts {
		mounts[i] = Mount{
			ID: dfs.MountID(m.Id), Path: dfs.Path(m.Path), URI: m.Uri, ReadOnly: m.ReadOnly, Shared: m.Shared,
			Options: m.Options, SyncInterval: time.Duration(m.SyncInterval), FrozenBy: m.FrozenBy,
		}
	}
	return mounts, nil
}

// Workers returns all workers that the leader knows, including lost ones.
func (c *Client) Workers(ctx context.Context) ([]Worker, error) { return c.data.Workers(ctx) }
