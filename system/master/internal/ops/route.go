package ops

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

// The numbers of workers that a route names for a block, besides those that hold it.
const (
	readCandidates  = 3
	writeCandidates = 16
)

func versionOf(f *proto.FileRef) dfs.FileVersion {
	return dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version}
}

func blocksOf(f *proto.FileRef) int64 {
	if f.GetLength() <= 0 || f.BlockSize <= 0 {
		return 0
	}
	return (f.Length-1)/f.BlockSize + 1
}

func (v *view) ring() (*placement.Ring, error) {
	return placement.Decode(v.leader.Blocks.Workers.Placement())
}

// appendWorkers appends workers to route, skipping those that route already lists.
func appendWorkers(route *proto.BlockRoute, workers []*placement.Worker) {
	for _, w := range workers {
		if !slices.ContainsFunc(route.Workers, func(have *proto.PlacedWorker) bool { return have.Id == string(w.ID) }) {
			route.Workers = append(route.Workers, &proto.PlacedWorker{Id: string(w.ID), Address: w.Address})
		}
	}
}

// routeBlocks returns the route for reading up to count blocks of f. The workers that the block map
// lists for a block come first. For a persisted file, they are followed by those that should fetch
// it. batch.addLocations may find further holders.
func (v *view) routeBlocks(f *proto.FileRef, first, count uint32) (*proto.Route, error) {
	ring, err := v.ring()
	if err != nil {
		return nil, err
	}

	route, blocks := &proto.Route{File: f}, blocksOf(f)
	for i := int64(first); i < min(blocks, int64(first)+int64(min(count, blockmanager.MaxLocateBlocks))); i++ {
		block, one := dfs.BlockID{File: versionOf(f), Index: uint32(i)}, &proto.BlockRoute{Index: uint32(i)}
		appendWorkers(one, ring.RankOnly(block, v.leader.Blocks.Map.Locate(block)))
		one.Holders = int32(len(one.Workers))

		if f.Persisted {
			appendWorkers(one, ring.Rank(block, readCandidates))
		}
		route.Blocks = append(route.Blocks, one)
	}
	return route, nil
}

// routeRead implements proto.RouteRead.
func routeRead(v *view, op *proto.RouteRead) (res *proto.Result, err error) {
	const what = "find a worker"
	f := op.File
	if f == nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, what, "", "the request names no file")
	}

	f.Token, err = v.renewRead(f)
	if err != nil {
		return nil, err
	}

	var n *inodestore.Inode
	if !f.Persisted { // The file may have been persisted and evicted since it was opened.
		var p dfs.Path
		n, p, _ = v.find(f)
		if n != nil && n.Version == f.Version && n.Persist == dfs.Persisted {
			f = refOf(namespace.ToProto(n, p, v.state.Mounts()))
			f.Token = v.req.Signer().Read(f)
		}
	}

	route, err := v.routeBlocks(f, op.First, op.Count)
	switch {
	case err != nil || len(route.Blocks) == 0 || len(route.Blocks[0].Workers) > 0:
		return &proto.Result{Route: route}, err
	case f.Persisted || v.leader.Blocks.Awaiting():
		err = dfs.Errorf(dfs.Unavailable, what, f.UfsPath, "no live worker can serve block %d yet: retry", op.First)
	case n == nil || n.Version != f.Version:
		err = dfs.Errorf(dfs.Stale, what, f.UfsPath, "this version was replaced or removed: open the file again")
	default:
		err = dfs.Errorf(dfs.DataLost, what, f.UfsPath, "block %d is on no live worker, and not in the under store: "+
			"start the missing workers, or write the file again", op.First)
	}

	// A replaced version leaves the block map, but may still be cached. batch.addLocations keeps
	// either the error or the route.
	res = errorResult(err)
	res.Route = route
	return res, nil
}

// routeWrite implements proto.RouteWrite.
func routeWrite(v *view, op *proto.RouteWrite) (*proto.Result, error) {
	n, s, err := v.openWrite(op.Inode, op.Version)
	if err != nil {
		return nil, err
	}

	ring, err := v.ring()
	if err != nil {
		return nil, err
	}

	route := &proto.Route{
		Header: &proto.WriteHeader{File: refOf(s)}, Replicas: 1, Blocks: []*proto.BlockRoute{{Index: op.Block}},
	}
	h := route.Header
	h.WriteType = op.WriteType
	switch dfs.WriteType(op.WriteType) {
	case dfs.WriteThrough, dfs.WriteCacheThrough:
		h.ToUfs = true
		if op.Edit {
			h.Properties = namespace.EditHeader(v.req, n, s.ObjectStore)
		}
	case dfs.WriteAsyncThrough:
		route.Replicas = max(s.ReplicationDurable, 1)
	}

	h.File.Token = writeToken(v.req.Signer(), s)
	appendWorkers(route.Blocks[0], ring.Rank(dfs.BlockID{File: versionOf(h.File), Index: op.Block}, writeCandidates))
	if len(route.Blocks[0].Workers) < int(route.Replicas) {
		return nil, dfs.Errorf(dfs.Unavailable, "find a worker", s.Path, "the write needs %d live workers: start more",
			route.Replicas)
	}
	return &proto.Result{Route: route, Status: &proto.FileStatus{Path: s.Path}}, nil
}
