package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// TestProvisionalLocationsExpire checks that a block location from a writer is dropped unless the
// worker confirms it in time.
func TestProvisionalLocationsExpire(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		kept := r.writeAsync("/m/kept", "w1", 4)
		r.writeAsync("/m/lost", "w1", 4)
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Added: cachedFile(kept.Id, 1, true, 0)})

		for _, want := range []int64{2, 1, 1} {
			for range DefaultWorkerLostAfter/time.Second + 1 {
				r.sleep(time.Second)
				r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease})
			}
			if all, its := r.m.blockMap.Len(), r.m.blockMap.Blocks("w1"); all != want || its != want {
				t.Errorf("%d blocks are known, %d of the worker, want %d", all, its, want)
			}
		}

		if len(r.m.blockMap.Locate(dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(kept.Id), Version: 1}})) != 1 {
			t.Error("the confirmed block was dropped")
		}
	})
}

// TestSilentWorkerKeepsProvisionalLocations checks that a worker which stops before it has reported
// a block remains its holder until the worker is declared lost.
func TestSilentWorkerKeepsProvisionalLocations(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		r.sleep(DefaultWorkerLostAfter - 200*time.Millisecond)
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/f", "w1", 4)
		r.sleep(time.Second)
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease}) // It was delayed, and lacks the block.

		for ; r.m.workers.Live("w1"); r.sleep(50 * time.Millisecond) {
			if r.m.blockMap.Blocks("w1") != 1 {
				t.Error("the location was dropped while its worker was live")
				return
			}
		}
	})
}

// pausedHost is a host whose clock jumps forward, as if the process had been paused.
type pausedHost struct {
	host.Host
	lost *time.Duration
}

func (h pausedHost) Now() time.Time { return h.Host.Now().Add(*h.lost) }

// TestPausedLeader checks that workers are not declared lost for heartbeats that the leader missed
// while its own process was paused.
func TestPausedLeader(t *testing.T) {
	var lost time.Duration
	onVirtualTime(t, func(r *rig) {
		r.registerWorker("w1", nil)
		r.sleep(1500 * time.Millisecond)
		lost = 5 * time.Minute
		r.sleep(5 * time.Second)
		if !r.m.workers.Live("w1") {
			t.Error("a worker was declared lost because the leader was paused")
		}

		r.sleep(DefaultWorkerLostAfter)
		if r.m.workers.Live("w1") {
			t.Error("a worker that stays silent is not lost")
		}
	}, func(c *Config) { c.Host = pausedHost{c.Host, &lost} })
}

// TestClockJumpKeepsProvisionalLocations checks that a jump of the clock does not shorten the time
// that a worker has to confirm a block.
func TestClockJumpKeepsProvisionalLocations(t *testing.T) {
	var lost time.Duration
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		r.sleep(DefaultWorkerLostAfter - 200*time.Millisecond)
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/f", "w1", 4)

		lost = DefaultWorkerLostAfter
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease}) // It was delayed, and lacks the block.
		r.sleep(time.Second)
		if r.m.blockMap.Blocks("w1") != 1 {
			t.Error("the location was dropped after a second")
		}
	}, func(c *Config) { c.Host = pausedHost{c.Host, &lost} })
}
