package cluster

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// syntheticInventory lists the blocks of a worker's store, followed by synthetic blocks that the
// worker does not hold and no client reads. This simulates 3,000 full workers without the memory
// that 100 million real blocks would need.
//
// Each synthetic file is an ordinary cached file of one block, so it must cost the leader nothing.
// The files are assigned to the workers round-robin and never change.
type syntheticInventory struct {
	*blockstore.Store
	blocks  int
	worker  int
	workers int
}

// firstSyntheticInode is larger than any inode ID that a run allocates.
const firstSyntheticInode = dfs.InodeID(1) << 40

// inventory returns the inventory constructor for the i-th worker, or nil if there are no synthetic
// blocks.
func (c *Cluster) inventory(i int) func(*blockstore.Store) worker.Inventory {
	if c.cfg.SyntheticBlocks == 0 {
		return nil
	}
	return func(s *blockstore.Store) worker.Inventory {
		return &syntheticInventory{s, c.cfg.SyntheticBlocks, i, c.cfg.Workers}
	}
}

// ListBlocks implements worker.Inventory.
func (l *syntheticInventory) ListBlocks(
	from blockstore.Cursor, limit int,
) (batch []blockstore.CachedFile, next blockstore.Cursor, more bool) {
	if from.File.Inode < firstSyntheticInode {
		batch, next, more = l.Store.ListBlocks(from, limit)
		if more {
			return batch, next, more
		}
	}

	for _, f := range batch {
		limit -= len(f.Blocks)
	}

	at := 0
	if from.File.Inode >= firstSyntheticInode {
		at = int(from.File.Inode-firstSyntheticInode) / l.workers
	}

	end := min(at+limit, l.blocks)
	for ; at < end; at++ {
		batch = append(batch, blockstore.CachedFile{File: l.file(at), Blocks: firstBlock})
	}
	return batch, blockstore.Cursor{File: l.file(end)}, end < l.blocks
}

// NumBlocks implements worker.Inventory.
func (l *syntheticInventory) NumBlocks() int { return l.Store.NumBlocks() + l.blocks }

// firstBlock is the block list of every synthetic file. It must not be modified.
var firstBlock = []uint32{0}

// file returns this worker's synthetic file with index at.
func (l *syntheticInventory) file(at int) dfs.FileVersion {
	return dfs.FileVersion{Inode: firstSyntheticInode + dfs.InodeID(at*l.workers+l.worker), Version: 1}
}
