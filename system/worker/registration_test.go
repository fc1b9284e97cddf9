package worker_test

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// lateInventory adds a block after the last batch of a registration has been listed.
type lateInventory struct {
	worker.Inventory
	addBlock bool
}

func (l *lateInventory) ListBlocks(
	from blockstore.Cursor, limit int,
) (batch []blockstore.CachedFile, next blockstore.Cursor, more bool) {
	batch, next, more = l.Inventory.ListBlocks(from, limit)
	l.addBlock = !more
	return batch, next, more
}

func (l *lateInventory) TakeChanges() (added, removed []blockstore.CachedFile, overflow bool) {
	added, removed, overflow = l.Inventory.TakeChanges()
	if l.addBlock {
		l.addBlock = false
		added = append(added, blockstore.CachedFile{File: dfs.FileVersion{Inode: 7, Version: 1}, Blocks: []uint32{0}})
	}
	return added, removed, overflow
}

// TestChangeWhileRegistering checks that a block added just after a registration has listed the
// worker's blocks is reported in the first heartbeat.
func TestChangeWhileRegistering(t *testing.T) { testenv.Virtual(t, testChangeWhileRegistering) }

func testChangeWhileRegistering(t *testing.T) {
	f := setup(t, 1)
	f.stop()
	f.start(func(c *worker.Config) {
		c.Inventory = func(s *blockstore.Store) worker.Inventory { return &lateInventory{Inventory: s} }
	})
	f.wait("the block to be known", func() bool { return f.masters[0].blocks() == 1 })
}
