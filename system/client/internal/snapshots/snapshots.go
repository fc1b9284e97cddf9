// Package snapshots executes a client's metadata reads in dataset snapshots, without the masters.
//
// A master answers the first read in a snapshot with a grant. The client keeps the grant for its
// identity, and confirms it in the background while it is in use (grant.go). Reads then need only
// manifest chunks, which come from workers and are cached for all identities (chunks.go).
package snapshots

import (
	"cmp"
	"context"
	"sync"

	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
)

// maxGrants limits the grants that a client keeps. Losing one costs a request to a master.
var maxGrants = host.NewLimit("snapshots.maxGrants", 8192, 2)

// Resolver implements session.Snapshots. It is safe for concurrent use.
type Resolver struct {
	conn   *session.Conn
	own    *blockio.Client // acts as the connection's own identity
	chunks *chunkCache

	mu     sync.Mutex
	grants flow.RecentMap[grantKey, *grant]
	// latest has the last grant of each snapshot, by ID. Its token serves all identities, because a
	// token belongs to the connection's principal.
	latest flow.RecentMap[uint64, *snapshot.Reader]
}

// New returns a Resolver and installs it in the connection of data.
func New(data *blockio.Client) *Resolver {
	chunkBytes := int(min(maxChunkBytes, host.MemoryBytes(data.Conn.Host)/chunkMemoryShare))
	r := &Resolver{conn: data.Conn, own: data, chunks: newChunkCache(data.Conn.Host, chunkBytes, data.ReadManifest)}
	r.grants.Limit = maxGrants.On(data.Conn.Host)
	r.latest.Limit = maxGrants.On(data.Conn.Host)
	data.Conn.Snapshots = r
	return r
}

// Read implements session.Snapshots.
func (r *Resolver) Read(
	ctx context.Context, view *session.View, op *pb.Operation, route session.Route,
) (*pb.Result, error) {
	path := dfs.Path(snapshot.PathOf(op))
	if held := r.usable(view, path); held != nil {
		result, err := r.readLocated(ctx, view, held, op, string(path))
		if !dfs.IsKind(err, dfs.Unauthenticated) { // Otherwise the token has expired, or its key is gone.
			return result, err
		}
	}

	referral, reader, err := r.askMaster(ctx, view, op, route)
	if reader == nil {
		return referral, err
	}

	result, err := r.readLocated(ctx, view, reader, op, cmp.Or(referral.Resolved.GetPath(), string(path)))
	if err == nil && result.Resolved == nil {
		result.Resolved = referral.Resolved
	}
	return result, err
}

func (r *Resolver) readIn(
	ctx context.Context, reader *snapshot.Reader, op *pb.Operation, path string,
) (*pb.Result, error) {
	if err := r.conn.Err(ctx); err != nil {
		return nil, err
	}

	p, err := dfs.ParsePath(path)
	if err != nil {
		return nil, err
	}
	return reader.Read(ctx, op, p)
}

// Open asks a master for the snapshot that contains path. The Reader works until its token expires.
func (r *Resolver) Open(ctx context.Context, view *session.View, path dfs.Path) (*snapshot.Reader, error) {
	const op = "open dataset snapshot"
	result, reader, err := r.askMaster(ctx, view, statusOf(string(path)), session.Batched)
	switch {
	case err != nil || reader != nil:
		return reader, dfs.Wrap(err, op, string(path))
	case result.Status.GetSnapshot() != nil:
		return nil, dfs.Errorf(dfs.PermissionDenied, op, string(path), "you may not read it: ask its owner, %s",
			result.Status.Owner)
	}
	return nil, dfs.Errorf(dfs.NotFound, op, string(path), "there is none: see 'forebay snapshot ls'")
}

// statusOf returns a GetStatus that needs no under store, even if its snapshot has been removed.
func statusOf(path string) *pb.Operation {
	get := &pb.GetStatus{Path: path, SyncOverride: true, SyncInterval: int64(dfs.SyncNever)}
	return &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: get}}
}

// Token implements session.Snapshots.
func (r *Resolver) Token(ctx context.Context, f *pb.FileRef, refused []byte) ([]byte, error) {
	r.mu.Lock()
	reader := r.latest.Get(f.Snapshot.Id)
	r.mu.Unlock()

	if reader == nil && refused == nil && len(f.Token) > 0 {
		return f.Token, nil
	}

	if reader != nil && !security.SameSnapshotToken(reader.Grant.Token, refused) {
		token, err := r.tokenFrom(ctx, reader, f)
		if !dfs.IsKind(err, dfs.Unauthenticated) {
			return token, err
		}
	}

	reader, err := r.Open(ctx, r.own.View, dfs.Path(f.Snapshot.Path))
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && idOf(reader) != f.Snapshot.Id) {
		return nil, errRemoved(f)
	} else if err != nil {
		return nil, err
	}
	return r.tokenFrom(ctx, reader, f)
}

// tokenFrom combines the token of reader with a membership proof of f.
func (r *Resolver) tokenFrom(ctx context.Context, reader *snapshot.Reader, f *pb.FileRef) ([]byte, error) {
	if security.KeyID(f.Token) == security.KeyID(reader.Grant.Token) {
		return security.WithProof(reader.Grant.Token, security.ProofIn(f.Token)), nil
	}

	result, err := r.readIn(ctx, reader, statusOf(f.Snapshot.Path), f.Snapshot.Path)
	return result.GetStatus().GetToken(), err
}

func idOf(r *snapshot.Reader) uint64 { return r.Grant.Snapshot.Source.Id }

func errRemoved(f *pb.FileRef) error {
	return dfs.Errorf(dfs.Stale, "read", f.GetSnapshot().GetPath(), "its dataset snapshot has been removed")
}
