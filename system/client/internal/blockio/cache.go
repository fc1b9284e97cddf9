package blockio

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Limits for caching a file.
const (
	cachedAtOnce = 64              // blocks per file that wait for the workers' schedulers
	maxSources   = 3               // holders from which a worker may copy a block
	cacheBase    = 2 * time.Minute // base timeout for one block
	// cacheBytesPerSecond is the slowest expected fetch rate. The time to fetch the data at this
	// rate, and all that the client has asked for before, is added to cacheBase.
	cacheBytesPerSecond = 1 << 20
)

// PacedBytes is the most that Cache fetches per call of its Throttle. It equals the size of the
// requests that a worker sends to an under store.
const PacedBytes = 8 << 20

// Throttle blocks until the given number of bytes may be fetched. After a successful fetch, the
// caller calls the returned function spent with the number of bytes that actually came from the
// under store. An error from a Throttle ends the operation.
type Throttle func(ctx context.Context, bytes int64) (spent func(fetched int64), err error)

// Cache implements jobclient.Client.Cache. If throttle is not nil, it is called, possibly
// concurrently, before each piece is fetched.
func (c *Client) Cache(
	ctx context.Context, s *dfs.FileStatus, replicas int, throttle Throttle,
) (fetched int64, err error) {
	const op = "cache"
	switch {
	case s.IsDir():
		return 0, dfs.Errorf(dfs.IsDirectory, op, string(s.Path), "its files are cached one by one")
	case !s.Completed:
		return 0, dfs.Errorf(dfs.Incomplete, op, string(s.Path), "it is still being written")
	case s.Unreadable:
		return 0, dfs.Errorf(dfs.PermissionDenied, op, string(s.Path), "you may not read it (mode %04o, owner %s:%s)",
			s.Mode, s.Owner, s.Group)
	}

	t := newContent(c, s)
	t.throttle = throttle

	step := uint32(locateAtOnce.On(c.Conn.Host))
	for first := uint32(0); first < s.Blocks() && err == nil; first += step {
		var n int64
		n, err = t.cacheBlocks(ctx, first, min(step, s.Blocks()-first), max(replicas, 1))
		fetched += n
	}
	return fetched, dfs.Wrap(err, op, string(s.Path))
}

// cacheBlocks caches count blocks concurrently, starting at block first. It requests their current
// locations only to skip or copy blocks that are already cached, so stale locations are harmless.
func (t *content) cacheBlocks(ctx context.Context, first, count uint32, replicas int) (int64, error) {
	holders := map[uint32][]dfs.WorkerID{}
	s := t.status
	mayBeCached := !s.Located || s.CachedBytes > 0

	// For a small file, asking its worker to fetch it is cheaper than a lookup, unless the
	// file has replicas to copy from.
	worthSkipping := t.throttle != nil || s.Length > maxBatchedPrefetchBytes || s.ReplicationMin > 1
	if (mayBeCached && worthSkipping) || s.Persist != dfs.Persisted {
		known, err := t.c.Locate(ctx, &pb.LocateBlocks{Path: string(s.Path), First: first, Count: count})
		if err != nil {
			return 0, err
		}
		for _, b := range known {
			holders[b.Index] = b.Workers
		}
	}

	if !t.fileRef().Persisted {
		return 0, t.checkReplicas(holders, first, count, replicas)
	}
	if count == 1 { // Most files have one block and need no goroutines.
		return t.cacheBlock(ctx, first, replicas, holders[first])
	}

	g := host.NewGroup(t.c.core.Host, cachedAtOnce)
	fetched := make([]int64, count)
	for i := range count {
		if err := g.Go(ctx, "cache-block", func() (err error) {
			fetched[i], err = t.cacheBlock(ctx, first+i, replicas, holders[first+i])
			return err
		}); err != nil {
			break // ctx has ended
		}
	}

	err := g.Wait(context.WithoutCancel(ctx))
	var total int64
	for _, n := range fetched {
		total += n
	}

	if err == nil {
		err = ctx.Err()
	}
	return total, err
}

// checkReplicas returns an error unless every block of an unpersisted file is on enough workers.
// Cache cannot add replicas of such a file, because the under store does not have it; only
// Replicate can.
func (t *content) checkReplicas(holders map[uint32][]dfs.WorkerID, first, count uint32, replicas int) error {
	for i := range count {
		if n := len(holders[first+i]); n < replicas {
			return dfs.Errorf(dfs.Incomplete, "cache", string(t.status.Path),
				"block %d is on %d workers of %d, and the under store does not have it yet: persist it first",
				first+i, n, replicas)
		}
	}
	return nil
}

// cacheBlock makes the workers that rank highest for a block fetch it, unless they are among its
// holders. It avoids workers that have failed recently or are decommissioning. Replicas on
// lower-ranked workers do not count, because readers would not look for them there.
func (t *content) cacheBlock(
	ctx context.Context, index uint32, replicas int, holders []dfs.WorkerID,
) (fetched int64, err error) {
	workers := t.c.core.workers
	live, err := workers.get(ctx)
	if err != nil {
		return 0, err
	}

	ranked := workers.preferred(inService(live.Rank(t.block(index), replicas+workers.suspectedCount())))
	if len(ranked) < replicas {
		return 0, dfs.Errorf(dfs.ResourceExhausted, "cache", string(t.status.Path),
			"%d replicas are wanted, but there are %d live workers: start more", replicas, len(ranked))
	}

	var sources []string
	for _, w := range live.RankOnly(t.block(index), holders) {
		if len(sources) < maxSources && !workers.suspected(w.Address) {
			sources = append(sources, string(w.ID))
		}
	}

	for _, w := range ranked[:replicas] {
		if slices.Contains(holders, w.ID) {
			continue
		}
		n, err := t.prefetchBlock(ctx, w, index, sources)
		fetched += n
		if err != nil {
			return fetched, err
		}
	}
	return fetched, nil
}

// prefetchBlock makes one worker cache one block, in pieces if there is a throttle. sources are the
// IDs of workers that have it.
func (t *content) prefetchBlock(
	ctx context.Context, w *Worker, index uint32, sources []string,
) (fetched int64, err error) {
	offset := int64(index) * t.status.BlockSize
	end := min(offset+t.status.BlockSize, t.status.Length)
	if t.throttle == nil {
		return t.prefetchRange(ctx, w, offset, end-offset, sources)
	}

	for ; offset < end && err == nil; offset += PacedBytes {
		length := min(PacedBytes, end-offset)
		spent, refused := t.throttle(ctx, length)
		if refused != nil {
			return fetched, refused
		}

		var n int64
		n, err = t.prefetchRange(ctx, w, offset, length, sources)
		if err == nil {
			spent(n)
		}
		fetched += n
	}
	return fetched, err
}

// prefetchRange makes one worker cache part of a block. Small ranges are batched. If the worker is
// unreachable, it is marked as recently failed, so that a retry uses another worker.
func (t *content) prefetchRange(ctx context.Context, w *Worker, offset, length int64, sources []string) (int64, error) {
	core := t.c.core
	stub, err := t.c.DataClient(w.Address)
	if err != nil {
		return 0, err
	}

	request := &pb.PrefetchRange{File: t.fileRef(), Offset: offset, Length: length, Holders: sources}
	fetched, err := int64(0), errRetryUnbatched
	if length <= maxBatchedPrefetchBytes {
		var result *pb.PrefetchResult
		result, err = core.prefetches.do(ctx, stub, batchKey{address: w.Address, mount: t.status.MountID}, request)
		if err == nil {
			fetched, err = result.FetchedBytes, rpc.ErrorFromProto(result.Error)
		}
	}

	if err == errRetryUnbatched {
		defer core.loadingBytes.Add(-length)
		bounded, cancel := core.Host.WithTimeout(ctx, cacheBase+cachingTime(core.loadingBytes.Add(length)))
		defer cancel()
		var results []*pb.PrefetchResult
		results, err = callPrefetch(bounded, stub, pb.PrefetchReason_PREFETCH_LOAD, request)
		if err == nil {
			fetched, err = results[0].FetchedBytes, rpc.ErrorFromProto(results[0].Error)
		}
	}

	if err == nil {
		core.workers.clearSuspicion(w.Address)
		return fetched, nil
	}
	if ctx.Err() == nil && (dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded)) {
		core.workers.suspect(w.Address)
		err = dfs.Errorf(dfs.Unavailable, "call worker", w.Address, "%v", err)
	}
	return fetched, session.AtAddress(err, w.Address)
}

// cachingTime returns the part of a timeout that depends on the number of bytes.
func cachingTime(bytes int64) time.Duration {
	return time.Duration(bytes/cacheBytesPerSecond) * time.Second
}

// maxBatchedPrefetchBytes is the length of the longest range that shares a Prefetch call.
const maxBatchedPrefetchBytes = 256 << 10

// callLoad is the batchCall for ranges that a user has asked to be cached.
func callLoad(
	ctx context.Context, stub pb.DataClient, _ batchKey, ranges []*pb.PrefetchRange,
) ([]*pb.PrefetchResult, error) {
	return callPrefetch(ctx, stub, pb.PrefetchReason_PREFETCH_LOAD, ranges...)
}

// callPrefetch calls the Prefetch RPC. Unless the call fails, it returns one result for each range.
func callPrefetch(
	ctx context.Context, stub pb.DataClient, why pb.PrefetchReason, ranges ...*pb.PrefetchRange,
) ([]*pb.PrefetchResult, error) {
	response, err := stub.Prefetch(ctx, &pb.PrefetchRequest{Ranges: ranges, Reason: why})
	if err != nil {
		return nil, rpc.FromStatus(err)
	}
	if len(response.Results) != len(ranges) {
		return nil, dfs.Errorf(dfs.Corrupted, "prefetch", "", "the worker returned %d results for %d ranges",
			len(response.Results), len(ranges))
	}
	return response.Results, nil
}
