package blockio

import (
	"context"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client/internal/prefetch"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/placement"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// noteRead shows a read to the client's prefetcher.
func (c *Client) noteRead(s *dfs.FileStatus, readType dfs.ReadType, length int64, cached bool, waited time.Duration) {
	if readType != dfs.ReadNoCache && s.Persist == dfs.Persisted {
		c.core.prefetcher.Read(prefetchCluster{c}, s, length, cached, waited)
	}
}

// prefetchCluster implements prefetch.Cluster and readahead.Cluster.
type prefetchCluster struct{ c *Client }

func (p prefetchCluster) Prefetch(
	ctx context.Context, file *dfs.FileStatus, offset, length, aheadBytes int64,
) (int64, error) {
	r := &pb.PrefetchRange{Offset: offset, Length: length, AheadBytes: aheadBytes}
	return p.prefetchOne(ctx, file, pb.PrefetchReason_PREFETCH_READAHEAD, r)
}

func (p prefetchCluster) PrefetchRange(ctx context.Context, file *dfs.FileStatus, offset, length int64) error {
	r := &pb.PrefetchRange{Offset: offset, Length: length}
	_, err := p.prefetchOne(ctx, file, pb.PrefetchReason_PREFETCH_SPECULATIVE, r)
	return err
}

// prefetchOne fills in r.File, and sends r to the worker of its block.
func (p prefetchCluster) prefetchOne(
	ctx context.Context, file *dfs.FileStatus, why pb.PrefetchReason, r *pb.PrefetchRange,
) (fetched int64, err error) {
	t := newContent(p.c, file)
	index, _ := t.blockAt(r.Offset)
	workers, err := t.candidates(ctx, index)
	if err != nil {
		return 0, err
	}

	r.File = t.fileRef()
	results, err := p.call(ctx, workers[0].Address, why, r)
	if err != nil {
		return 0, err
	}
	return results[0].FetchedBytes, rpc.ErrorFromProto(results[0].Error)
}

// PrefetchFiles makes one call to each worker.
func (p prefetchCluster) PrefetchFiles(ctx context.Context, files []*dfs.FileStatus) []prefetch.Result {
	results := make([]prefetch.Result, len(files))
	indexes, ranges := map[string][]int{}, map[string][]*pb.PrefetchRange{} // by address
	for i, file := range files {
		t := newContent(p.c, file)
		workers, err := t.candidates(ctx, 0)
		if err != nil {
			results[i].Err = err
			continue
		}

		address := workers[0].Address
		indexes[address] = append(indexes[address], i)
		ranges[address] = append(ranges[address], &pb.PrefetchRange{File: t.fileRef(), Length: file.Length})
	}

	calls := host.NewGroup(p.c.core.Host, 0)
	for _, address := range slices.Sorted(maps.Keys(ranges)) {
		_ = calls.Go(ctx, "prefetch-call", func() error { // A group without a limit never rejects a goroutine.
			replies, err := p.call(ctx, address, pb.PrefetchReason_PREFETCH_SPECULATIVE, ranges[address]...)
			for n, i := range indexes[address] {
				results[i].Err = err
				if err == nil {
					results[i].WasCached = replies[n].FetchedBytes == 0
					results[i].Err = rpc.ErrorFromProto(replies[n].Error)
				}
			}
			return nil
		})
	}

	_ = calls.Wait(context.WithoutCancel(ctx)) // The calls end with ctx.
	return results
}

func (p prefetchCluster) call(
	ctx context.Context, address string, why pb.PrefetchReason, ranges ...*pb.PrefetchRange,
) ([]*pb.PrefetchResult, error) {
	stub, err := p.c.DataClient(address)
	if err != nil {
		return nil, err
	}

	ctx, cancel := p.c.core.Host.WithTimeout(ctx, cacheBase)
	defer cancel()
	return callPrefetch(ctx, stub, why, ranges...)
}

func (p prefetchCluster) Children(
	ctx context.Context, dir dfs.Path, startAfter string, resumes bool, pageEntries int32,
) iter.Seq2[*dfs.FileStatus, error] {
	// In a large cluster, the leader would call a different worker for each entry. Prefetching a
	// cached file costs one such call too, and spares the leader.
	live, _ := p.c.core.workers.cached()
	small := live == nil || len(live.Workers()) <= placement.SmallCluster
	locate := small && !p.c.InSnapshot(dir)
	return p.c.List(ctx, dir, Options{
		StatOptions: session.StatOptions{Locations: locate, Bulk: true}, StartAfter: startAfter, Resumed: resumes,
		PageEntries: pageEntries,
	})
}

func (p prefetchCluster) CacheBytes() int64 { return p.c.core.workers.smallest.Load() }

// plannedBlocksPerRequest keeps an UpdatePlan request small even if paths are long.
const plannedBlocksPerRequest = 1024

// planPart is the part of a plan that one worker gets.
type planPart struct {
	address string
	request *pb.UpdatePlanRequest
}

// SendPlan implements client.Client.Prefetch for the statuses of the files.
func (c *Client) SendPlan(ctx context.Context, id uint64, files iter.Seq2[*dfs.FileStatus, error]) error {
	var parts []*planPart
	byAddress := map[string]*planPart{}

	send := func(part *planPart) error {
		q := part.request
		if len(q.Blocks) == 0 {
			return nil
		}
		part.request = &pb.UpdatePlanRequest{Plan: id, Start: q.Start + int64(len(q.Blocks))}
		_, err := c.updatePlan(ctx, part.address, q)
		return err
	}

	for s, err := range files {
		if err != nil {
			return err
		}

		t := newContent(c, s)
		for index := uint32(0); index < s.Blocks() && s.Length > 0 && s.Persist == dfs.Persisted; index++ {
			workers, err := t.candidates(ctx, index)
			if err != nil {
				return err
			}

			part := byAddress[workers[0].Address]
			if part == nil {
				part = &planPart{workers[0].Address, &pb.UpdatePlanRequest{Plan: id}}
				byAddress[part.address], parts = part, append(parts, part)
			}

			part.request.Blocks = append(part.request.Blocks, &pb.PlannedBlock{File: t.fileRef(), Index: index})
			if len(part.request.Blocks) == plannedBlocksPerRequest {
				if err := send(part); err != nil {
					return err
				}
			}
		}
	}

	for _, part := range parts {
		if err := send(part); err != nil {
			return err
		}
	}
	return nil
}

// CancelPlan implements client.Client.CancelPrefetch.
func (c *Client) CancelPlan(ctx context.Context, id uint64) (existed bool, failure error) {
	live, err := c.core.workers.get(ctx)
	if err != nil {
		return false, err
	}

	for _, w := range live.Workers() {
		had, err := c.updatePlan(ctx, w.Address, &pb.UpdatePlanRequest{Plan: id, Cancel: true})
		existed = existed || had
		if failure == nil {
			failure = err
		}
	}
	return existed, failure
}

func (c *Client) updatePlan(ctx context.Context, address string, q *pb.UpdatePlanRequest) (existed bool, err error) {
	stub, err := c.DataClient(address)
	if err != nil {
		return false, err
	}

	ctx, cancel := c.core.Host.WithTimeout(ctx, c.core.Config.Timeout)
	defer cancel()

	response, err := stub.UpdatePlan(ctx, q)
	if err = rpc.FromStatus(err); dfs.IsKind(err, dfs.Unavailable) {
		c.core.workers.suspect(address) // A repeated call then avoids this worker.
	}
	return response.GetExisted(), session.AtAddress(err, address)
}
