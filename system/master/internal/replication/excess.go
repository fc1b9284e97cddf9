package replication

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

// maxDropBlocks limits the blocks in one DROP command. The next scan finds the rest.
const maxDropBlocks = 256

// drops maps workers to the blocks of one file that they should drop. Only persisted blocks are
// dropped, which the worker checks again, so a stale command can cause a cache miss but not data
// loss.
type drops map[dfs.WorkerID][]uint32

// add adds a block to the commands for workers, up to maxDropBlocks each.
func (d drops) add(index uint32, workers []dfs.WorkerID) {
	for _, id := range workers {
		if len(d[id]) < maxDropBlocks {
			d[id] = append(d[id], index)
		}
	}
}

// sendDrops queues the DROP commands. They may be lost; the next scan repeats them.
func sendDrops(blocks *blockmanager.Manager, n *inodestore.Inode, d drops) {
	for _, id := range slices.Sorted(maps.Keys(d)) {
		blocks.Workers.EnqueueBestEffort(id, &proto.WorkerCommand{
			Action: proto.WorkerCommand_DROP, Inode: uint64(n.ID), Version: n.Version, Blocks: d[id],
		})
	}
}

// dropExcess reduces each block of n to ReplicationMax replicas. It keeps the replicas on the
// workers that readers try first, because those workers would fetch the block again at the next
// read. It reports whether there were any to drop.
func dropExcess(blocks *blockmanager.Manager, n *inodestore.Inode) bool {
	limit := int(n.ReplicationMax)
	if limit == 0 || n.Persist != dfs.Persisted {
		return false
	}

	d := drops{}
	for index := range blockmanager.BlockCount(n) {
		b := dfs.BlockID{File: blockmanager.FileVersion(n, n.Version), Index: index}
		holders := blocks.Map.Locate(b)
		if len(holders) <= limit {
			continue
		}
		version, encoded := blocks.Workers.Placement()
		if ranked, err := placement.InOrderFor(version, encoded, b, holders); err == nil && len(ranked) > limit {
			d.add(index, ranked[limit:])
		}
	}

	sendDrops(blocks, n, d)
	return len(d) > 0
}
