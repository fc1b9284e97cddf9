package workerregistry

import (
	"testing"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestDecommissioning checks that a decommissioning worker is notified and marked in the worker
// list for clients. It also checks that WritesStopped counts only if the worker reports it after
// decommissioning began, and that membership changes advance the generation number.
func TestDecommissioning(t *testing.T) {
	r := New(nil, 10*time.Second)
	now := time.Unix(1000, 0)
	join := func(id string) uint64 {
		lease := r.Begin(&proto.WorkerInfo{Id: id, Tiers: []*proto.TierInfo{{CapacityBytes: 100}}}, nil, now)
		r.Complete(dfs.WorkerID(id), lease, now)
		return lease
	}

	a, b := join("a"), join("b")
	before := r.Version()
	generation := uint64(0)
	check := func(what string, moved bool, want ...DecommissionStatus) {
		t.Helper()
		got, m := r.Decommissioning()
		if len(got) != len(want) || (len(want) > 0 && got[0] != want[0]) || (m != generation) != moved {
			t.Errorf("%s: %v, generation %d after %d", what, got, m, generation)
		}
		generation = m
	}

	heartbeat := func(id string, lease uint64, closed bool) bool {
		answer, ok := r.Heartbeat(&proto.HeartbeatRequest{Worker: id, Lease: lease, WritesStopped: closed}, now)
		return ok && answer.Decommissioning
	}
	check("no worker is decommissioning", true)
	if heartbeat("a", a, true) {
		t.Error("an in-service worker was asked to decommission")
	}

	r.SetDecommissioning([]dfs.WorkerID{"a", "gone"})
	check("an earlier WritesStopped does not count", true, DecommissionStatus{ID: "a"})
	if !heartbeat("a", a, false) || heartbeat("b", b, false) || !r.IsDecommissioning("a") || r.IsDecommissioning("b") {
		t.Error("the wrong worker was asked to decommission")
	}

	heartbeat("a", a, true)
	check("writes have stopped", false, DecommissionStatus{"a", true})
	var p proto.Placement
	version, encoded := r.Placement()
	if err := gproto.Unmarshal(encoded, &p); err != nil || version == before || !p.Workers[0].Decommissioning ||
		p.Workers[0].CapacityBytes != 0 || p.Workers[1].Decommissioning {
		t.Errorf("the placement is %v, %v", &p, err)
	}

	a = join("a")
	check("after a restart", true, DecommissionStatus{ID: "a"})
	heartbeat("a", a, true)
	r.SetDecommissioning([]dfs.WorkerID{"a", "b"})
	check("a second worker is decommissioning", true, DecommissionStatus{"a", true}, DecommissionStatus{ID: "b"})
	now = now.Add(time.Minute)
	heartbeat("a", a, true)
	r.Expire(now)
	check("the other one is lost", true, DecommissionStatus{"a", true})
	join("b")
	r.SetDecommissioning(nil)
	check("decommissioning is canceled", true)
	if r.Version() != before {
		t.Error("the placement is not what it was")
	}
}
