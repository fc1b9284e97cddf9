package workerregistry

import (
	"testing"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestLeavingWorkers: a worker that leaves is told so, has a placement of its own, and counts as closed only from its own word after that. Whoever
// comes or goes meanwhile shows in moves.
func TestLeavingWorkers(t *testing.T) {
	r, now := New(10*time.Second), time.Unix(1000, 0)
	join := func(id string) uint64 {
		lease := r.Begin(&proto.WorkerInfo{Id: id, Tiers: []*proto.TierInfo{{CapacityBytes: 100}}}, now)
		r.Complete(dfs.WorkerID(id), lease, now)
		return lease
	}
	a, b := join("a"), join("b")
	before, moves := r.Version(), uint64(0)
	look := func(what string, moved bool, want ...Leaving) {
		t.Helper()
		got, m := r.LeavingNow()
		if len(got) != len(want) || len(want) > 0 && got[0] != want[0] || (m != moves) != moved {
			t.Errorf("%s: %v, moves %d after %d", what, got, m, moves)
		}
		moves = m
	}
	say := func(id string, lease uint64, closed bool) bool {
		answer, ok := r.Heartbeat(&proto.HeartbeatRequest{Worker: id, Lease: lease, WritesStopped: closed}, now)
		return ok && answer.Decommissioning
	}
	look("nobody leaves", true)
	if say("a", a, true) {
		t.Error("told to leave")
	}
	r.SetLeaving([]dfs.WorkerID{"a", "gone"})
	look("its word of before does not count", true, Leaving{ID: "a"})
	if !say("a", a, false) || say("b", b, false) || !r.IsLeaving("a") || r.IsLeaving("b") {
		t.Error("the wrong one is told to leave")
	}
	say("a", a, true)
	look("it has closed", false, Leaving{"a", true})
	var p proto.Placement
	version, encoded := r.Placement()
	if err := gproto.Unmarshal(encoded, &p); err != nil || version == before || !p.Workers[0].Decommissioning || p.Workers[0].CapacityBytes != 0 || p.Workers[1].Decommissioning {
		t.Errorf("the placement is %v, %v", &p, err)
	}
	a = join("a")
	look("it has started anew", true, Leaving{ID: "a"})
	say("a", a, true)
	r.SetLeaving([]dfs.WorkerID{"a", "b"})
	look("another one leaves too", true, Leaving{"a", true}, Leaving{ID: "b"})
	now = now.Add(time.Minute)
	say("a", a, true)
	r.Expire(now)
	look("the other one is lost", true, Leaving{"a", true})
	join("b")
	r.SetLeaving(nil)
	look("all stay", true)
	if r.Version() != before {
		t.Error("the placement is not what it was")
	}
}
