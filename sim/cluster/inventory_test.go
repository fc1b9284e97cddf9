package cluster

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// TestSyntheticInventory checks that, for any batch size, each synthetic block is reported exactly
// once and by exactly one worker.
func TestSyntheticInventory(t *testing.T) {
	for _, limit := range []int{1, 7, 99, 100, 101, 1000} {
		reported := map[dfs.BlockID]int{}
		for i := range 3 {
			l := &syntheticInventory{Store: emptyStore(t), blocks: 100, worker: i, workers: 3}
			var from blockstore.Cursor
			for more := true; more; {
				var batch []blockstore.CachedFile
				batch, from, more = l.ListBlocks(from, limit)
				n := 0
				for _, f := range batch {
					for _, index := range f.Blocks {
						reported[dfs.BlockID{File: f.File, Index: index}]++
						n++
					}
				}

				if n > limit {
					t.Fatalf("%d blocks in a batch limited to %d", n, limit)
				}
			}
		}

		for b, n := range reported {
			if n != 1 {
				t.Fatalf("%v reported %d times", b, n)
			}
		}

		if len(reported) != 300 {
			t.Errorf("batch size %d: %d blocks reported, want 300", limit, len(reported))
		}
	}
}

// emptyStore returns the block store of a newly started worker.
func emptyStore(t *testing.T) *blockstore.Store {
	w := world.New(1)
	t.Cleanup(w.Close)
	c := New(w, Config{})
	if err := w.Sched.Run(time.Second); err != nil {
		t.Fatal(err)
	}
	return c.Worker(0).Store()
}
