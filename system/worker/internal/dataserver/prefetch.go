package dataserver

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// maxPrefetchRanges bounds the ranges of one Prefetch request. It is much lower than maxRanges
// because each range may be fetched by its own goroutine.
const maxPrefetchRanges = 256

// Prefetch implements proto.DataServer. Config.MaxReads limits these requests, apart from the reads.
// Each range succeeds or fails independently.
func (s *Server) Prefetch(ctx context.Context, q *proto.PrefetchRequest) (*proto.PrefetchResponse, error) {
	const op = "prefetch"
	if err := checkBatchSize(op, len(q.Ranges), maxPrefetchRanges); err != nil {
		return nil, rpc.ToStatus(err)
	}

	// The scheduler paces the work, so the request does not pass the gate, where misses would wait
	// behind it.
	file := q.Ranges[0].GetFile()
	release, err := s.ahead.Acquire(ctx, security.UserOf(ctx), dfs.MountID(file.GetMountId()), 1)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, file.GetUfsPath()))
	}
	defer release()

	results := make([]*proto.PrefetchResult, len(q.Ranges))
	prefetch := func(i int) {
		fetched, err := s.prefetch(ctx, q.Ranges[i], q.Reason)
		results[i] = &proto.PrefetchResult{FetchedBytes: fetched, Error: rpc.ErrorToProto(err)}
	}
	g := host.NewGroup(s.h, 0)
	for i := 1; i < len(results); i++ {
		// A group without a limit never rejects a goroutine.
		_ = g.Go(ctx, "keep-range", func() error { prefetch(i); return nil })
	}

	prefetch(0)
	// This wait is bounded, because each goroutine returns when ctx is canceled.
	_ = g.Wait(context.WithoutCancel(ctx))
	return &proto.PrefetchResponse{Results: results}, nil
}

var purposes = map[proto.PrefetchReason]fetch.Purpose{
	proto.PrefetchReason_PREFETCH_LOAD:        fetch.Load,
	proto.PrefetchReason_PREFETCH_READAHEAD:   fetch.Readahead,
	proto.PrefetchReason_PREFETCH_SPECULATIVE: fetch.Guess,
}

func (s *Server) prefetch(ctx context.Context, r *proto.PrefetchRange, reason proto.PrefetchReason) (int64, error) {
	ref, err := fetch.Ref(r.GetFile())
	switch {
	case err != nil:
		return 0, err
	case reason == proto.PrefetchReason_PREFETCH_READAHEAD && r.Offset >= 0 && r.Offset < ref.Length:
		s.c.Store.ProtectReadahead(ref, r.Offset+min(max(r.Length, 0), ref.Length-r.Offset), r.AheadBytes)
	}

	var copied int64
	if reason != proto.PrefetchReason_PREFETCH_SPECULATIVE {
		copied = s.copyFromHolders(ctx, r)
	}

	fetched, err := s.c.Fetcher.Prefetch(ctx,
		fetch.Range{File: r.File, Offset: r.Offset, Length: r.Length, Purpose: purposes[reason]})
	switch {
	case reason != proto.PrefetchReason_PREFETCH_LOAD:
	case err == nil && s.c.Loaded != nil:
		s.c.Loaded(ref.BlockAt(r.Offset))
	case dfs.IsKind(err, dfs.ResourceExhausted): // A job would retry that, even if it is hopeless.
		err = cmp.Or(dfs.Wrap(s.c.Store.CheckRoom(ctx), "cache", ref.Name), err)
	}
	return copied + fetched, err
}

// maxNamedHolders limits the workers that a client can have asked for one range.
const maxNamedHolders = 3

// copyFromHolders caches what it can of a range from the workers that the client has named.
func (s *Server) copyFromHolders(ctx context.Context, r *proto.PrefetchRange) (copied int64) {
	if s.c.PeerAddress == nil {
		return 0
	}

	for _, id := range r.Holders[:min(len(r.Holders), maxNamedHolders)] {
		if address := s.c.PeerAddress(ctx, dfs.WorkerID(id)); address != "" {
			from := fetch.Range{File: r.File, Offset: r.Offset, Length: r.Length, Peer: address}
			n, _ := s.c.Fetcher.Prefetch(ctx, from) // Other sources follow.
			copied += n
		}
	}
	return copied
}

// maxPlannedBlocks bounds the blocks of one UpdatePlan request.
const maxPlannedBlocks = 4096

// UpdatePlan implements proto.DataServer.
func (s *Server) UpdatePlan(ctx context.Context, q *proto.UpdatePlanRequest) (*proto.UpdatePlanResponse, error) {
	const op = "plan"
	if err := checkBatchSize(op, len(q.Blocks), maxPlannedBlocks); err != nil && !q.Cancel {
		return nil, rpc.ToStatus(err)
	}

	for _, b := range q.Blocks {
		ref, err := fetch.Ref(b.GetFile())
		if err == nil && (ref.Length == 0 || int64(b.Index) > (ref.Length-1)/ref.BlockSize) {
			err = dfs.Errorf(dfs.InvalidArgument, op, ref.Name, "the file has no block %d", b.Index)
		}
		if err != nil {
			return nil, rpc.ToStatus(err)
		}
	}

	existed, err := s.planner.Update(security.UserOf(ctx), q)
	return &proto.UpdatePlanResponse{Existed: existed}, rpc.ToStatus(err)
}

// checkBatchSize returns InvalidArgument unless a batch has between 1 and limit entries.
func checkBatchSize(op string, size, limit int) error {
	if size == 0 || size > limit {
		return dfs.Errorf(dfs.InvalidArgument, op, "", "the request has %d entries: send 1 to %d", size, limit)
	}
	return nil
}
