package snapshots

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
)

// Limits of one Resolve call.
const (
	maxOperations        = 256
	concurrentOperations = 8       // each may wait for another chunk
	maxResponseBytes     = 1 << 20 // the last result may exceed it
)

// Resolve implements the Resolve RPC, for a worker that has verified the request's grant.
func (r *Resolver) Resolve(ctx context.Context, q *pb.ResolveRequest) (*pb.ResolveResponse, error) {
	if len(q.Operations) > maxOperations {
		return nil, dfs.Errorf(dfs.InvalidArgument, "resolve", "",
			"%d operations exceed the limit of %d: split the request", len(q.Operations), maxOperations)
	}

	reader, err := snapshot.NewReader(q.Grant, r.chunks.load)
	if err != nil {
		return nil, err
	}

	response := &pb.ResolveResponse{}
	responseBytes := 0
	for operations := range slices.Chunk(q.Operations, concurrentOperations) {
		results, err := r.resolveConcurrently(ctx, reader, operations)
		if err != nil {
			return nil, err
		}

		for _, result := range results {
			response.Results = append(response.Results, result)
			responseBytes += result.SizeVT()
			if responseBytes >= maxResponseBytes {
				return response, nil
			}
		}
	}
	return response, nil
}

func (r *Resolver) resolveConcurrently(
	ctx context.Context, reader *snapshot.Reader, operations []*pb.Operation,
) ([]*pb.Result, error) {
	results := make([]*pb.Result, len(operations))
	group := host.NewGroup(r.conn.Host, 0)
	for i, op := range operations {
		// Go cannot fail, because the group has no concurrency limit.
		_ = group.Go(ctx, "resolve", func() (err error) {
			results[i], err = r.resolveOne(ctx, reader, op)
			if err == nil || session.Retryable(err) || dfs.IsKind(err, dfs.Unauthenticated) {
				return err
			}

			results[i] = &pb.Result{Error: rpc.ErrorToProto(err)}
			return nil
		})
	}
	return results, group.Wait(context.WithoutCancel(ctx)) // Each goroutine returns when ctx ends.
}

func (r *Resolver) resolveOne(ctx context.Context, reader *snapshot.Reader, op *pb.Operation) (*pb.Result, error) {
	blocks := &pb.RouteRead{Count: op.GetGetStatus().GetRoute()}
	if open := op.GetRouteRead(); open != nil {
		if open.File.GetSnapshot().GetId() != idOf(reader) {
			return nil, errRemoved(open.File)
		}
		op = statusOf(open.File.GetSnapshot().GetPath())
		blocks = open
	}

	result, err := r.readIn(ctx, reader, op, snapshot.PathOf(op))
	if err != nil || blocks.Count == 0 || result.Status.Type != pb.FileType_FILE_TYPE_FILE {
		return result, err
	}

	result.Route, err = r.own.Route(ctx, rpc.StatusFromProto(result.Status), blocks.First, blocks.Count)
	return result, err
}
