package master

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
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
func (l *leadership) drop(n *inodestore.Inode, d drops) {
	for _, id := range slices.Sorted(maps.Keys(d)) {
		l.m.workers.Advise(id, &proto.WorkerCommand{Action: proto.WorkerCommand_DROP, Inode: uint64(n.ID), Version: n.Version, Blocks: d[id]})
	}
}

// dropExcess reduces each block of n to ReplicationMax replicas. It keeps the replicas that readers
// try first, which they would otherwise fetch again.
func (l *leadership) dropSurplus(n *inodestore.Inode) {
	most := int(n.ReplicationMax)
	if most == 0 || n.Persist != dfs.Persisted {
		return
	}
	d := drops{}
	for index := range blocksOf(n) {
		b := dfs.BlockID{File: fileOf(n, n.Version), Index: index}
		holders := l.m.blocks.Locate(b)
		if len(holders) <= most {
			continue
		}
		version, encoded := l.m.workers.Placement()
		if ranked, err := placement.InOrderFor(version, encoded, b, holders); err == nil && len(ranked) > most {
			d.add(index, ranked[most:])
		}
	}
	l.drop(n, d)
}
