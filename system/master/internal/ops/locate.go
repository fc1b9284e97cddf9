package ops

import (
	"math"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// locateBlocks returns the workers that hold a range of a file's blocks.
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

		n, primary, err := v.state.Status(v.reader, v.req, p)
		v.checkFreshness(primary, n, err, freshness{})
		if err != nil {
			return nil, err
		}

		if err := namespace.CheckAccess(v.req, n, namespace.PermRead, "locate blocks", p); err != nil {
			return nil, err
		}

		file = blockmanager.FileVersion(n, n.Version)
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

	res := &proto.Result{}
	for i := range count {
		res.Blocks = append(res.Blocks, v.leader.Blocks.Locate(dfs.BlockID{File: file, Index: op.First + i}))
		if b := res.Blocks[i]; len(b.Workers) == 0 && op.Path == "" && v.leader.Blocks.Awaiting() {
			return nil, dfs.Errorf(dfs.Unavailable, "locate blocks", file.String(),
				"block %d is not reported yet and workers are still registering with the new leader: retry", b.Index)
		}
	}
	return res, nil
}
