package session

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// View executes operations as one identity. Operations of one View share batches.
type View struct {
	Conn *Conn
	// ReadCaller is the Caller for reads, which need no session.
	ReadCaller *rpc.Caller

	// NoFollow sets Operation.no_follow.
	NoFollow bool
	// Bulk sets GetStatus.bulk, except in StatFor.
	Bulk bool

	who         dfs.Identity
	identityKey func() string
	anyMaster   *rpc.Caller // for follower reads; nil if they are off

	mu        sync.Mutex
	mutations [numRoutes]*rpc.Caller // the Caller for each route's most recently used session
}

// As returns a new View with linearizable reads.
func (c *Conn) As(who dfs.Identity) *View {
	identity := rpc.IdentityToProto(who)
	key := sync.OnceValue(func() string {
		encoded, _ := identity.MarshalVT() // It cannot fail.
		return string(encoded)
	})
	return &View{
		Conn: c, Bulk: c.Config.TrustListings, who: who, identityKey: key, ReadCaller: &rpc.Caller{Identity: identity},
	}
}

// As returns a new View with linearizable reads, which has the NoFollow and Bulk of c.
func (c *View) As(who dfs.Identity) *View {
	view := c.Conn.As(who)
	view.NoFollow, view.Bulk = c.NoFollow, c.Bulk
	return view
}

// WithNoFollow returns a View that is like c and shares its cached statuses, but has NoFollow set.
func (c *View) WithNoFollow() *View {
	return &View{
		Conn: c.Conn, ReadCaller: c.ReadCaller, NoFollow: true, Bulk: c.Bulk, who: c.who,
		identityKey: c.identityKey, anyMaster: c.anyMaster,
	}
}

// Identity returns the identity of the view.
func (c *View) Identity() dfs.Identity { return c.who }

// IdentityKey returns a string that is equal for the views of one identity.
func (c *View) IdentityKey() string { return c.identityKey() }

// DataClient returns a stub for the worker at address, whose calls count toward the view's user.
func (c *View) DataClient(address string) (pb.DataClient, error) {
	return c.Conn.DataClient(address, c.who.User)
}

// Followers is the consistency level for follower reads. Other levels are values of pb.Consistency.
const Followers = -1

// WithConsistency returns a View whose reads have the given level. Cached statuses belong to a
// View, so that is c if it has the level already.
func (c *View) WithConsistency(level int) *View {
	if level == c.Consistency() {
		return c
	}

	view := c.As(c.who)
	if level == Followers {
		view.anyMaster = &rpc.Caller{Identity: view.ReadCaller.Identity, AnyMaster: true}
	} else {
		view.ReadCaller.Consistency = pb.Consistency(level)
	}
	return view
}

// Consistency returns the level of the view's reads.
func (c *View) Consistency() int {
	if c.anyMaster != nil {
		return Followers
	}
	return int(c.ReadCaller.Consistency)
}

// Rename executes a rename. It takes the Unary route, because an object store may copy the data.
func (c *View) Rename(ctx context.Context, op *pb.Rename) (*pb.Result, error) {
	return c.Mutate(ctx, "rename", op.Source, &pb.Operation{Kind: &pb.Operation_Rename{Rename: op}}, Unary)
}

// RemoveOptions has the fields of client.RemoveOptions.
type RemoveOptions struct {
	Recursive, CacheOnly, DirectoryOnly, FileOnly, Force bool
	DiscardSettings, Prune                               bool
	Only                                                 dfs.FileVersion
}

// Remove removes path and returns the master's result.
func (c *View) Remove(ctx context.Context, path string, o RemoveOptions) (*pb.Result, error) {
	route := Batched
	if o.Recursive {
		route = Unary
	}
	return c.Mutate(ctx, "remove", path, &pb.Operation{Kind: &pb.Operation_Remove{Remove: &pb.Remove{
		Path: path, Recursive: o.Recursive, CacheOnly: o.CacheOnly, Directory: o.DirectoryOnly, File: o.FileOnly,
		Force: o.Force, DiscardSettings: o.DiscardSettings, Prune: o.Prune,
		Inode: uint64(o.Only.Inode), Version: o.Only.Version,
	}}}, route)
}

// Caller returns the Caller for mutations in session s. It returns the same pointer each time, so
// that the mutations share batches.
func (c *View) Caller(s *Session, route Route) *rpc.Caller {
	c.mu.Lock()
	defer c.mu.Unlock()

	if cached := c.mutations[route]; cached != nil && cached.Session == s.ID {
		return cached
	}

	created := &rpc.Caller{Identity: c.ReadCaller.Identity, Session: s.ID, AckedBelow: s.ackedBelow}
	if route == Unary {
		created.MaxTimeout = batchedRenameTimeout // for renames that are tried in a batch first
	}

	c.mutations[route] = created
	return created
}

// Read executes a read-only operation, without a session. The caller adds the path to errors.
func (c *View) Read(ctx context.Context, operation *pb.Operation, route Route) (*pb.Result, error) {
	if c.NoFollow {
		operation = &pb.Operation{NoFollow: true, Kind: operation.Kind}
	}
	if c.Conn.Snapshots != nil {
		return c.Conn.Snapshots.Read(ctx, c, operation, route)
	}
	return c.ReadAtMaster(ctx, operation, route)
}

// InSnapshot calls Snapshots.Covers. It asks no master, so it can miss a dataset snapshot.
func (c *View) InSnapshot(path dfs.Path) bool {
	return c.Conn.Snapshots != nil && c.Conn.Snapshots.Covers(c, path)
}

// ReadAtMaster sends a read-only operation as it is. The result may be a snapshot grant.
func (c *View) ReadAtMaster(ctx context.Context, operation *pb.Operation, route Route) (*pb.Result, error) {
	if c.anyMaster != nil && rpc.ForAnyMaster(operation) && c.Conn.checkOpen() == nil {
		if result, answered, err := c.readAtFollower(ctx, operation, route); answered {
			return result, err
		}
	}
	result, _, err := c.Conn.Execute(ctx, c.ReadCaller, operation, route)
	return result, err
}
