package workerregistry

import (
	"bytes"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestVersion checks that the placement version changes exactly when a worker is added, is lost or
// changes its capacity.
func TestVersion(t *testing.T) {
	r := New(nil, 10*time.Second)
	now := time.Unix(1000, 0)
	last := r.Version()
	changed := func(what string, want bool) {
		t.Helper()
		if v := r.Version(); (v != last) != want {
			t.Errorf("%s: changed %v, want %v", what, v != last, want)
		}
		last = r.Version()
	}

	tiers := func(capacity, used int64, failed bool) []*proto.TierInfo {
		return []*proto.TierInfo{{Name: "SSD", CapacityBytes: capacity, UsedBytes: used, Failed: failed}}
	}
	lease := r.Begin(&proto.WorkerInfo{Id: "w", Tiers: tiers(100, 0, false)}, nil, now)
	changed("a worker registers", true)
	beat := func(t []*proto.TierInfo) {
		now = now.Add(time.Second)
		r.Heartbeat(&proto.HeartbeatRequest{Worker: "w", Lease: lease, Tiers: t}, now)
	}
	r.Complete("w", lease, now)
	changed("its registration completes", false)
	beat(tiers(100, 50, false))
	changed("its usage changes", false)
	beat(nil)
	changed("it lives", false)
	beat(tiers(80, 50, false))
	changed("its capacity shrinks", true)
	beat(tiers(80, 50, true))
	changed("its disk fails", true)
	beat(append(tiers(80, 50, true), tiers(10, 0, false)...))
	changed("it has another disk", true)
	r.Enqueue("w", &proto.WorkerCommand{})
	changed("a command is queued", false)
	r.Expire(now.Add(5 * time.Second))
	changed("no worker is lost", false)
	r.Expire(now.Add(time.Minute))
	changed("it is lost", true)
	r.Expire(now.Add(time.Minute))
	changed("it is still lost", false)
	r.Expire(now.Add(2 * forgetAfter))
	changed("it is forgotten", false)
	r.Begin(&proto.WorkerInfo{Id: "w"}, nil, now)
	changed("it registers without tiers", true)
	r.Reset()
	changed("Reset", true)
	if last == 0 {
		t.Error("the version is 0")
	}
}

// TestPlacement checks that the placement and its version depend only on the set of live workers,
// and that it is encoded again only after a change.
func TestPlacement(t *testing.T) {
	now := time.Unix(1000, 0)
	info := func(id string, capacity int64) *proto.WorkerInfo {
		return &proto.WorkerInfo{Id: id, Address: id + ":1", Tiers: []*proto.TierInfo{
			{Name: "SSD", CapacityBytes: capacity, UsedBytes: rand.Int64N(10)},
			{Name: "HDD", CapacityBytes: 7, Failed: true}}}
	}

	a, b := New(nil, 10*time.Second), New(nil, 10*time.Second)
	for _, id := range []string{"x", "y", "z"} {
		a.Begin(info(id, 100), nil, now)
	}

	for _, w := range []*proto.WorkerInfo{info("old", 5), info("z", 1)} {
		b.Touch(dfs.WorkerID(w.Id), b.Begin(w, nil, now.Add(-time.Hour)), now.Add(-time.Hour))
	}

	b.Expire(now)                                     // This declares both workers lost.
	for _, id := range []string{"z", "x", "x", "y"} { // Worker x registers twice.
		b.Begin(info(id, 100), nil, now)
	}

	version, encoded := a.Placement()
	if v, e := b.Placement(); v != version || !bytes.Equal(e, encoded) || v != a.Version() {
		t.Errorf("versions %x and %x of\n%q\n%q", version, v, encoded, e)
	}

	var p proto.Placement
	if err := gproto.Unmarshal(encoded, &p); err != nil || len(p.Workers) != 3 || p.Workers[0].Id != "x" ||
		p.Workers[0].Address != "x:1" || p.Workers[0].CapacityBytes != 100 {
		t.Errorf("%v: %v", err, p.Workers)
	}
	if _, again := a.Placement(); &again[0] != &encoded[0] {
		t.Error("nothing changed and it was encoded again")
	}

	a.Begin(info("y", 101), nil, now)
	if v, e := a.Placement(); v == version || bytes.Equal(e, encoded) {
		t.Error("a capacity changed and the placement did not")
	}
}

// TestHeartbeatInterval checks that the interval grows with the number of workers, up to a fraction
// of the loss timeout.
func TestHeartbeatInterval(t *testing.T) {
	for workers, want := range map[int]time.Duration{
		0: 0, 3: 3 * time.Millisecond, 3000: 3 * time.Second, 100_000: 5 * time.Second,
	} {
		r := New(nil, 30*time.Second)
		for i := range workers {
			r.Begin(&proto.WorkerInfo{Id: strconv.Itoa(i)}, nil, time.Unix(1000, 0))
		}
		if got := r.HeartbeatInterval(); got != want {
			t.Errorf("%d workers: %v, want %v", workers, got, want)
		}
	}
}
