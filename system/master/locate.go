package master

import (
	"math"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// MaxLocateBlocks limits the blocks in one request or response.
const maxLocateBlocks = 16_384

// CachedBytes returns how many bytes of n are on some worker. Its cost is proportional to the
// number of blocks.
func (l *leadership) cachedBytes(n *inodestore.Inode) int64 {
	total := int64(0)
	for i := range blocksOf(n) {
		if len(l.m.blocks.Locate(dfs.BlockID{File: fileOf(n, n.Version), Index: i})) > 0 {
			total += min(n.BlockSize, n.Length-int64(i)*n.BlockSize)
		}
	}
	return total
}

// locateBlocks returns the workers that hold a range of a file's blocks.
//
// A request by path needs read permission and is clipped to the file's length; a count of 0 means
// the rest of the file. A request by inode and version is not checked. It returns Unavailable for a
// block without replicas while workers may still report one.
func (l *leadership) locate(r inodestore.Reader, req *namespace.Request, op *proto.LocateBlocks) (*proto.Result, error) {
	file := dfs.FileVersion{Inode: dfs.InodeID(op.Inode), Version: op.Version}
	count := op.Count
	if op.Path != "" {
		p, err := dfs.ParsePath(op.Path)
		if err != nil {
			return nil, err
		}
		n, _, err := l.m.machine.Status(r, req, p)
		if err != nil {
			return nil, err
		}
		if err := namespace.CheckAccess(req, n, namespace.PermRead, "locate blocks", p); err != nil {
			return nil, err
		}
		file = fileOf(n, n.Version)
		if total := blocksOf(n); count == 0 || uint64(op.First)+uint64(count) > uint64(total) {
			count = total - min(op.First, total)
		}
	}
	if uint64(op.First)+uint64(count) > math.MaxUint32 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "locate blocks", op.Path, "the range from block %d with %d blocks is out of bounds", op.First, count)
	}
	if count > maxLocateBlocks {
		return nil, dfs.Errorf(dfs.InvalidArgument, "locate blocks", op.Path, "%d blocks exceed the limit of %d: split the request", count, maxLocateBlocks)
	}
	res := &proto.Result{}
	for i := range count {
		res.Blocks = append(res.Blocks, l.locateBlock(dfs.BlockID{File: file, Index: op.First + i}))
		if b := res.Blocks[i]; len(b.Workers) == 0 && op.Path == "" && l.awaiting() {
			return nil, dfs.Errorf(dfs.Unavailable, "locate blocks", file.String(),
				"block %d is not reported yet and workers are still registering with the new leader: retry", b.Index)
		}
	}
	return res, nil
}

// Locate returns the live workers that hold b, in the order in which they reported it.
func (l *leadership) locateBlock(b dfs.BlockID) *proto.BlockLocations {
	out := &proto.BlockLocations{Index: b.Index}
	for _, w := range l.m.blocks.Locate(b) {
		out.Workers = append(out.Workers, string(w))
	}
	return out
}

// Starting reports whether the block map is still incomplete, because the epoch is younger than
// SafeStart or a live worker is still registering.
func (l *leadership) starting() bool {
	return l.young() || !l.m.workers.Settled()
}

// Awaiting reports whether it is too early to declare a block lost. An unknown worker gets
// AwaitWorkers to register, measured from the start of the epoch or from the last write that named
// such a worker.
func (l *leadership) awaiting() bool {
	return l.starting() || l.m.h.Now().Sub(l.since) < time.Duration(l.awaitedFrom.Load())+l.m.cfg.awaitWorkers
}
