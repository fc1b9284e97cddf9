package fuseclient

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/option"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// AsGateway returns a client whose identity is marked as a FUSE mount run by c's user; see
// dfs.Identity.Gateway. The new client has the same consistency level as c. It follows no symbolic
// links, because the kernel does, and a link must not lead out of the FUSE mount's root. Its calls
// count as bulk work, except for listings and StatCurrent.
func (c *Client) AsGateway() *client.Client {
	who := c.view.Identity()
	who.Gateway = who.User
	gateway := parts.NoFollow(c.client).As(who).WithConsistency(client.Consistency(c.view.Consistency()))
	parts.Of(gateway).View.Bulk = true // As has made a new View.
	return gateway
}

// StatCurrent is Stat for the lookups and opens that must see what the under store has.
func (c *Client) StatCurrent(ctx context.Context, path dfs.Path) (*dfs.FileStatus, error) {
	return c.view.StatFor(ctx, path, session.Current)
}

// StatWithinInterval is Stat as in bulk work.
func (c *Client) StatWithinInterval(ctx context.Context, path dfs.Path) (*dfs.FileStatus, error) {
	return c.view.StatFor(ctx, path, session.WithinInterval)
}

// StatAtLeader is like StatCurrent, but does not take a directory's status from the metadata cache.
func (c *Client) StatAtLeader(ctx context.Context, path dfs.Path) (*dfs.FileStatus, error) {
	return c.view.StatFor(ctx, path, session.AtLeader)
}

// ClusterPin returns the pin that binds the client to its cluster.
func (c *Client) ClusterPin() *rpc.ClusterPin { return c.view.Conn.Config.Pin }

// StatInode returns the status, with the current path, of a directory or of a file that was renamed
// recently. Most other files can be found only by their paths, so NotFound does not prove that the
// inode is gone.
func (c *Client) StatInode(ctx context.Context, id dfs.InodeID) (*dfs.FileStatus, error) {
	get := &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: &pb.GetStatus{Inode: uint64(id)}}}
	// Bypass follower reads, because only the leader records recent renames.
	result, _, err := c.view.Conn.Execute(ctx, c.view.ReadCaller, get, session.Batched)
	if err != nil {
		return nil, dfs.Wrap(err, "stat inode", "")
	}
	return session.StatusOf(result, "stat inode", "")
}

// Special creates a FIFO, socket or device. The argument what describes it in the format of
// dfs.FileStatus.Special. The only option is client.WithMode.
func (c *Client) Special(ctx context.Context, path dfs.Path, what string, opts ...client.CreateOption) error {
	if what == "" {
		return dfs.Errorf(dfs.InvalidArgument, "make a special file", string(path),
			"the type is missing: want fifo, socket, char MAJOR:MINOR or block MAJOR:MINOR")
	}
	opts = append([]client.CreateOption{client.WithWriteType(dfs.WriteMustCache)}, opts...)
	opts = append(opts, option.Func(func(o *blockio.Options) { o.Special = what }))
	_, err := c.client.CreateEmpty(ctx, string(path), opts...)
	return err
}

// Create creates a file that all clients can open at once, and returns its status and the write of
// its content. The file is empty, and only in the namespace, until that write is closed. Any other
// write of the file takes over. The write is Provisional.
func (c *Client) Create(ctx context.Context, path dfs.Path, mode uint32) (*dfs.FileStatus, *client.Writer, error) {
	w, err := c.client.Create(ctx, string(path), client.WithMode(mode), Provisional(),
		option.Func(func(o *blockio.Options) { o.Readable = true }))
	if err != nil {
		return nil, nil, err
	}

	empty := *w.Status()
	empty.Version, empty.Token = 1, ""
	return &empty, w, nil
}

// Provisional marks a write of a file that Create has made. If the client's session ends during
// that write, and the file has never had content, the file is removed.
func Provisional() client.CreateOption {
	return option.Func(func(o *blockio.Options) { o.Provisional = true })
}

// CheckOverwrite returns Incomplete if the file cannot be written, because another program has it
// open for writing in the under store.
func (c *Client) CheckOverwrite(ctx context.Context, path dfs.Path) error {
	check := &pb.Operation{Kind: &pb.Operation_CheckOverwrite{CheckOverwrite: &pb.CheckOverwrite{Path: string(path)}}}
	_, err := c.view.Mutate(ctx, "open", string(path), check, session.Unary)
	return err
}
