package worker

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// maxResolves limits the concurrent Resolve calls of one user in one under store. They do not count
// as reads, because each may wait for a read of a chunk at this same worker.
const maxResolves = 64

// snapshotService implements proto.DatasetSnapshotsServer. The guard has checked the tokens.
type snapshotService struct {
	proto.UnimplementedDatasetSnapshotsServer
	w        *Worker
	resolves *overload.NestedBulkhead[dfs.MountID]
}

func newSnapshotService(w *Worker) *snapshotService {
	return &snapshotService{w: w, resolves: overload.NewNestedBulkhead[dfs.MountID](w.h, maxResolves)}
}

// ReadManifest implements proto.DatasetSnapshotsServer.
func (s *snapshotService) ReadManifest(
	ctx context.Context, q *proto.ReadManifestRequest,
) (*proto.ReadManifestResponse, error) {
	chunk, err := s.w.data.ReadChunk(ctx, q)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	if s.w.c.Security.Peer == nil {
		return &proto.ReadManifestResponse{Data: chunk.Bytes()}, nil
	}

	prover, err := s.w.authority.keys.Load().Prover(q.Token)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	return &proto.ReadManifestResponse{Data: chunk.Bytes(), Proofs: proveRecords(prover, q.Source, chunk)}, nil
}

// proveRecords returns the membership proofs of a chunk's records. An entry that is not a file gets
// zeros.
func proveRecords(prover security.Prover, source *proto.SnapshotSource, chunk *manifest.Chunk) []byte {
	proofs := make([]byte, 0, chunk.Len()*security.ProofBytes)
	if !chunk.IsLeaf() {
		for _, child := range chunk.Children() {
			proofs = prover.AppendChunk(proofs, source, child)
		}
		return proofs
	}

	for i := range chunk.Len() {
		if e := chunk.Entry(i); e.Type == proto.FileType_FILE_TYPE_FILE {
			proofs = prover.AppendFile(proofs, snapshot.FileRef(source, e))
		} else {
			proofs = append(proofs, make([]byte, security.ProofBytes)...)
		}
	}
	return proofs
}

// Resolve implements proto.DatasetSnapshotsServer.
func (s *snapshotService) Resolve(ctx context.Context, q *proto.ResolveRequest) (*proto.ResolveResponse, error) {
	const op = "resolve in dataset snapshot"
	if s.w.c.Resolve == nil {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.UnsupportedFeature, op, "", "this worker has no client"))
	}

	mount := dfs.MountID(q.Grant.GetSnapshot().GetSource().GetRepositoryMount())
	release, err := s.resolves.Acquire(ctx, security.UserOf(ctx), mount, 1)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, ""))
	}
	defer release()

	result, err := s.w.c.Resolve(ctx, q)
	return result, rpc.ToStatus(err)
}

// verifyWeight is the number of Resolve calls as which a Verify call counts.
const verifyWeight = 8

// Verify implements proto.DatasetSnapshotsServer.
func (s *snapshotService) Verify(
	ctx context.Context, q *proto.VerifySnapshotRequest,
) (*proto.VerifySnapshotResponse, error) {
	const op = "verify dataset snapshot"
	if !manifest.ValidRef(q.Source.GetRoot()) {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, op, "", "the request names no manifest"))
	}

	mount := dfs.MountID(q.Source.RepositoryMount)
	release, err := s.resolves.Acquire(ctx, security.UserOf(ctx), mount, verifyWeight)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, ""))
	}
	defer release()

	store, err := s.w.mounts.get(ctx, mount)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}

	repo := &repository.Repository{Host: s.w.h, Store: store, Dir: q.Source.RepositoryDir}
	part, err := repo.Verify(ctx, q.Source, q.From, func() (ufs.Store, error) {
		return s.w.mounts.get(ctx, dfs.MountID(q.Source.DataMount))
	})
	return part, rpc.ToStatus(err)
}
