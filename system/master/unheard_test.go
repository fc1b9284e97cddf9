package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// TestClaimsNeedReports: a writer's word for where its file lies holds until the worker has had its time to say so, too. One that
// restarted between the write and its completion never does.
func TestClaimsNeedReports(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.join("w1", nil)
		kept := r.async("/m/kept", "w1", 4)
		r.async("/m/lost", "w1", 4)
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Added: held(kept.Id, 1, true, 0)})
		for _, want := range []int64{2, 1, 1} {
			for range DefaultWorkerLostAfter/time.Second + 1 {
				r.sleep(time.Second)
				r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease})
			}
			if all, its := r.m.blocks.Len(), r.m.blocks.Blocks("w1"); all != want || its != want {
				t.Errorf("%d blocks are known, %d of the worker, want %d", all, its, want)
			}
		}
		if len(r.m.blocks.Locate(dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(kept.Id), Version: 1}})) != 1 {
			t.Error("the block that was reported is forgotten")
		}
	})
}

// stoodStill is a host on which some time has passed without any task's noticing.
type stoodStill struct {
	host.Host
	lost *time.Duration
}

func (h stoodStill) Now() time.Time { return h.Host.Now().Add(*h.lost) }

// TestLeaderThatStoodStill does not blame its workers for that time, and goes on counting their silence afterwards.
func TestLeaderThatStoodStill(t *testing.T) {
	var lost time.Duration
	onVirtualTime(t, func(r *rig) {
		r.join("w1", nil)
		r.sleep(1500 * time.Millisecond)
		lost = 5 * time.Minute
		if r.sleep(5 * time.Second); !r.m.workers.Live("w1") {
			t.Error("a worker is lost for the time in which its leader heard nothing")
		}
		if r.sleep(DefaultWorkerLostAfter); r.m.workers.Live("w1") {
			t.Error("a worker that stays silent is not lost")
		}
	}, func(c *Config) { c.Host = stoodStill{c.Host, &lost} })
}
