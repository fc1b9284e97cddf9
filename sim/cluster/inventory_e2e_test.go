//go:build e2e

package cluster

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
)

// TestFailoverWithFullCaches checks that cached blocks cost a new leader neither CPU time nor
// entries, and that it still knows their number.
func TestFailoverWithFullCaches(t *testing.T) {
	const workers = 20
	failOver := func(blocks int) (cpu time.Duration) {
		w := world.New(3)
		defer w.Close()

		w.CPU = world.DefaultCPU
		c := New(w, Config{Masters: 3, Workers: workers, SyntheticBlocks: blocks})
		if err := w.Sched.Run(10 * time.Second); err != nil {
			t.Fatal(err)
		}
		c.CrashMaster(c.Leader())
		if err := w.Sched.Run(20 * time.Second); err != nil {
			t.Fatal(err)
		}

		leader := c.Master(c.Leader())
		counted, tracked := leader.Gauges()["block_replicas"](), leader.Gauges()["tracked_blocks"]()
		if int(counted) != workers*blocks || tracked != 0 || leader.RegisteredWorkers() != workers {
			t.Errorf("%v blocks counted and %v tracked on %d workers", counted, tracked, leader.RegisteredWorkers())
		}
		return c.Masters[c.Leader()].CPUTime()
	}

	if empty, full := failOver(0), failOver(65_000); full > 2*empty {
		t.Errorf("the new leader used %v of CPU with full caches, and %v with empty ones", full, empty)
	}
}
