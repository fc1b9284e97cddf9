package master

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

// maxDropBlocks bounds the blocks that one command names. The next look finds the rest.
const maxDropBlocks = 256

// drops are the blocks of one file that each worker is to give up.
//
// INV-1: only what the under store has is dropped, which the worker checks again. So a command that is late, or goes by a block map that is,
// costs a fetch and never data.
type drops map[dfs.WorkerID][]uint32

// add has workers give up a block, as far as their commands have room.
func (d drops) add(index uint32, workers []dfs.WorkerID) {
	for _, id := range workers {
		if len(d[id]) < maxDropBlocks {
			d[id] = append(d[id], index)
		}
	}
}

// drop tells the workers. Nothing is remembered of it: who needs the copies gone looks at the block map again.
func (l *leadership) drop(n *inodestore.Inode, d drops) {
	for _, id := range slices.Sorted(maps.Keys(d)) {
		l.m.workers.Advise(id, &proto.WorkerCommand{Action: proto.WorkerCommand_DROP, Inode: uint64(n.ID), Version: n.Version, Blocks: d[id]})
	}
}

// dropSurplus brings each block of a file down to the most copies that it may have, which the namespace keeps at or above the least.
// Those stay that readers ask first, who would else fetch them again; workers that leave are asked last.
func (l *leadership) dropSurplus(n *inodestore.Inode) {
	most := int(n.ReplicationMax)
	if most == 0 || n.Persist != dfs.Persisted { // INV-1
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
