package ops

import (
	"math"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// locateBlocks returns a range of a file's blocks, whose workers batch.addLocations fills in.
//
// A request by path needs read permission and is clipped to the file's length; a count of 0 means
// the rest of the file. A request by inode and version has no permission check. It fails with
// Unavailable if a block has no known replica while workers may still report one.
func locateBlocks(v *view, op *proto.LocateBlocks) (*proto.Result, error) {
	file := dfs.FileVersion{Inode: dfs.InodeID(op.Inode), Version: op.Version}
	count := op.Count
	if op.Path != "" {
		p, err := dfs.ParsePath(op.Path)
		if err != nil {
			return nil, err
		}

		n, err := v.state.Status(v.reader, v.req, p)
		v.checkFreshness(p, n, err, freshness{bulk: true})
		if err != nil {
			return nil, err
		}

		if err := namespace.CheckAccess(v.req, n, namespace.PermRead, "locate blocks", p); err != nil {
			return nil, err
		}

		file = namespace.CacheKey(n)
		if total := blockmanager.BlockCount(n); count == 0 || uint64(op.First)+uint64(count) > uint64(total) {
			count = total - min(op.First, total)
		}
	}

	if uint64(op.First)+uint64(count) > math.MaxUint32 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "locate blocks", op.Path,
			"the range from block %d with %d blocks is out of bounds", op.First, count)
	}
	if count > blockmanager.MaxLocateBlocks {
		return nil, dfs.Errorf(dfs.InvalidArgument, "locate blocks", op.Path,
			"%d blocks exceed the limit of %d: split the request", count, blockmanager.MaxLocateBlocks)
	}

	res := &proto.Result{Status: &proto.FileStatus{Id: uint64(file.Inode), Version: file.Version}}
	for i := range count {
		res.Blocks = append(res.Blocks, &proto.BlockLocations{Index: op.First + i})
	}
	return res, nil
}

// locator collects the lookups of a batch.
type locator struct {
	*Executor
	lookups []*blockmanager.Lookup
	finish  []func() // each copies the outcome of a lookup into a result
}

// addLocations completes the results that need the locations of blocks. Read handlers cannot,
// because it may wait for workers.
func (b *batch) addLocations() {
	loc := locator{Executor: b.Executor}
	for _, i := range b.reads {
		op, res := b.ops[i], b.results[i]
		wanted := op.GetGetStatus().GetLocations()
		if len(res.GetRoute().GetBlocks()) > 0 && op.GetRouteWrite() == nil {
			loc.addRoute(res, wanted)
		}

		switch {
		case op.GetListStatus().GetLocations(), op.GetLocateFiles() != nil:
			for _, s := range res.GetEntries() {
				loc.addStatus(s)
			}
		case res.GetStatus() == nil:
		case wanted:
			loc.addStatus(res.Status)
		case op.GetLocateBlocks() != nil:
			loc.addBlocks(op.GetLocateBlocks(), res)
		}
	}

	b.Blocks.Find(b.ctx, loc.lookups...)
	for _, finish := range loc.finish {
		finish()
	}
}

func (loc *locator) add(l *blockmanager.Lookup, finish func()) {
	loc.lookups = append(loc.lookups, l)
	loc.finish = append(loc.finish, finish)
}

// addStatus queues a lookup that fills in the cached bytes of s.
func (loc *locator) addStatus(s *proto.FileStatus) {
	if s.Type != proto.FileType_FILE_TYPE_FILE || s.Length <= 0 || s.BlockSize <= 0 {
		return
	}

	l := &blockmanager.Lookup{
		File:  rpc.CacheKey(s),
		Count: uint32(min((s.Length-1)/s.BlockSize+1, namespace.MaxFileBlocks)), Ranks: blockmanager.ReaderRanks,
		AnyHolder: true,
	}
	loc.add(l, func() {
		s.CachedBytes = l.CachedBytes(s.Length, s.BlockSize)
		s.CachedUncertain = l.Uncertain && s.CachedBytes < s.Length
	})
}

// addBlocks queues a lookup that fills in the result of locateBlocks.
func (loc *locator) addBlocks(op *proto.LocateBlocks, res *proto.Result) {
	l := &blockmanager.Lookup{
		File:  dfs.FileVersion{Inode: dfs.InodeID(res.Status.Id), Version: res.Status.Version},
		First: op.First, Count: uint32(len(res.Blocks)), Ranks: blockmanager.MisplacedRanks, AnyHolder: op.AnyHolder,
	}
	res.Status = nil // It only carried the file version from locateBlocks, and is not for the client.

	awaiting := op.Path == "" && !op.Persisted && loc.Blocks.Awaiting() // The period may end during the lookup.

	loc.add(l, func() {
		if awaiting && len(l.Holders) < len(res.Blocks) {
			res.Blocks = nil
			res.Error = rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "locate blocks", l.File.String(),
				"a block is not reported yet and workers are still registering with the new leader: retry"))
		}

		for _, b := range res.Blocks {
			b.Uncertain = l.Uncertain
			for _, id := range l.Holders[b.Index] {
				b.Workers = append(b.Workers, string(id))
			}
		}
	})
}

// addRoute queues a lookup that moves the holders of each block to the front of res.Route. Hashing
// finds a persisted file of one block, so workers are asked about it only on request. It does not
// find the further blocks of a write-through from Java or Python.
func (loc *locator) addRoute(res *proto.Result, requested bool) {
	x := loc.Executor
	f, blocks := res.Route.File, res.Route.Blocks
	hashed := f.Persisted && f.Length <= f.BlockSize && !requested && res.Error == nil
	if hashed || !slices.ContainsFunc(blocks, func(b *proto.BlockRoute) bool { return b.Holders == 0 }) {
		return
	}

	l := &blockmanager.Lookup{
		File: versionOf(f), First: blocks[0].Index, Count: uint32(len(blocks)), Ranks: blockmanager.ReaderRanks,
		AnyHolder: !requested, // Schedulers want to know all replicas.
	}

	loc.add(l, func() {
		ring, err := placement.Decode(x.Blocks.Workers.Placement())
		for i := 0; err == nil && i < len(blocks); i++ {
			b := blocks[i]
			putHoldersFirst(b, ring.RankOnly(dfs.BlockID{File: l.File, Index: b.Index}, l.Holders[b.Index]))
		}

		if len(blocks[0].Workers) > 0 {
			res.Error = nil
		} else if res.Error != nil {
			res.Route = nil
			if l.Uncertain && dfs.IsKind(rpc.ErrorFromProto(res.Error), dfs.Stale) {
				res.Error = rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "find a worker", f.UfsPath,
					"a worker that may hold block %d did not answer: retry", l.First))
			}
		}
	})
}

func putHoldersFirst(route *proto.BlockRoute, holders []*placement.Worker) {
	others := slices.DeleteFunc(route.Workers, func(w *proto.PlacedWorker) bool {
		return slices.ContainsFunc(holders, func(h *placement.Worker) bool { return string(h.ID) == w.Id })
	})

	route.Workers = nil
	appendWorkers(route, holders)
	route.Holders = int32(len(route.Workers))
	route.Workers = append(route.Workers, others...)
}
