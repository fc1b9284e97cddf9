package worker_test

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// lateInventory adds a block after the last batch of a registration has been listed.
type late struct {
	worker.Inventory
	comes bool
}

func (l *late) HeldBatch(from blockstore.Cursor, most int) (batch []blockstore.Held, next blockstore.Cursor, more bool) {
	batch, next, more = l.Inventory.HeldBatch(from, most)
	l.comes = !more
	return batch, next, more
}

func (l *late) TakeChanges() (added, removed []blockstore.Held, overflow bool) {
	added, removed, overflow = l.Inventory.TakeChanges()
	if l.comes {
		l.comes = false
		added = append(added, blockstore.Held{File: dfs.FileVersion{Inode: 7, Version: 1}, Blocks: []uint32{0}})
	}
	return added, removed, overflow
}

// TestChangeWhileRegistering checks that a block added after the listing of a registration is
// reported in the first heartbeat.
func TestChangeWhileRegistering(t *testing.T) {
	f := setup(t, 1)
	f.stop()
	f.start(func(c *worker.Config) {
		c.Inventory = func(s *blockstore.Store) worker.Inventory { return &late{Inventory: s} }
	})
	f.wait("the block to be known", func() bool { return f.masters[0].blocks() == 1 })
}
