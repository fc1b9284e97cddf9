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

// TestRegistrationStorm checks a failover after which all workers re-register at once. The new
// leader must serve requests while it rebuilds the block map, and must count workers that wait to
// register as live. The rebuild must use the CPU time that the cost model predicts.
func TestRegistrationStorm(t *testing.T) {
	const workers, blocks, slow = 100, 4000, 20
	w := world.New(3)
	defer w.Close()

	w.CPU = func(method string, bytes int) time.Duration { return slow * world.DefaultCPU(method, bytes) }
	c := New(w, Config{Masters: 3, Workers: workers, Racks: 4, SyntheticBlocks: blocks})
	until := func(what string, limit time.Duration, done func(leader int) bool) time.Duration {
		t.Helper()
		for begin := w.Sched.Elapsed(); w.Sched.Elapsed() < begin+limit; {
			if err := w.Sched.Run(w.Sched.Elapsed() + 10*time.Millisecond); err != nil {
				t.Fatal(err)
			}
			if l := c.Leader(); l >= 0 && done(l) {
				return w.Sched.Elapsed() - begin
			}
		}

		t.Fatalf("%s: not within %v", what, limit)
		return 0
	}

	gauge := func(leader int, name string) int { return int(c.Master(leader).Gauges()[name]()) }
	whole := func(l int) bool { return gauge(l, "blocks") == workers*blocks }
	until("initial block map", 20*time.Second, whole)
	old := c.Leader()
	c.CrashMaster(old)
	used := c.Masters[(old+1)%3].CPUTime() + c.Masters[(old+2)%3].CPUTime()
	partial, waiting := 0, false
	took := until("block map after failover", 20*time.Second, func(l int) bool {
		if n := gauge(l, "blocks"); n > 0 && n < workers*blocks {
			partial++
			waiting = waiting || gauge(l, "workers") > c.Master(l).RegisteredWorkers()+16
		}
		return whole(l)
	})

	used = c.Masters[(old+1)%3].CPUTime() + c.Masters[(old+2)%3].CPUTime() - used
	if lowest := slow * workers * blocks * 14 / 1024 * 50 * time.Microsecond; used < lowest || used > 2*lowest {
		t.Errorf("the new leader used %v of CPU, want about %v", used, lowest)
	}

	if partial == 0 || !waiting || c.Master(c.Leader()).RegisteredWorkers() != workers {
		t.Errorf(
			"after %v: %d workers registered; partial block map seen %d times; workers were waiting to register: %v",
			took, c.Master(c.Leader()).RegisteredWorkers(), partial, waiting)
	}
}
