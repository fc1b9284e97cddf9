package activity

import (
	"math"
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

var start = time.Unix(1_000_000, 0)

func pathOf(f *proto.Traffic_File) string { return f.UfsPath }

// TestSteadyRate checks that the history shows a steady load as steady, although the heartbeats do
// not line up with its steps, and that it is bounded.
func TestSteadyRate(t *testing.T) {
	const interval = 1300 * time.Millisecond
	r := New(start)
	now := start
	for now.Sub(start) < time.Hour {
		now = now.Add(interval)
		r.AddTraffic(now, "w", &proto.Traffic{IntervalNs: int64(interval), CacheBytes: 1300, WriteBytes: 130})
	}

	a := r.Activity(now, []*proto.WorkerInfo{{Id: "w"}}, pathOf)
	if n := len(a.History); n < 175 || n > 180 {
		t.Errorf("the history has %d steps", n)
	}

	for i, rates := range append(a.History, a.Now) {
		if math.Abs(rates.CacheBytes-1000) > 0.01 || math.Abs(rates.WriteBytes-100) > 0.01 {
			t.Fatalf("step %d: %v", i, rates)
		}
	}

	for _, rates := range r.Activity(now.Add(time.Hour), nil, pathOf).History {
		if rates.CacheBytes != 0 {
			t.Fatalf("an hour later: %v", rates)
		}
	}
}

// TestCurrentRates checks that files are added up over the workers, and that idle and lost workers
// do not count.
func TestCurrentRates(t *testing.T) {
	r := New(start)
	now := start.Add(time.Minute)
	for _, id := range []string{"a", "b", "idle", "lost"} {
		r.AddTraffic(now, id, &proto.Traffic{IntervalNs: int64(2 * time.Second), StoreBytes: 60,
			Files: []*proto.Traffic_File{{UfsPath: id, Bytes: 36}, {UfsPath: "shared", Bytes: 24}}})
	}

	r.AddTraffic(now, "idle", nil)
	r.AddOperations(now.Add(-time.Second), 7)
	a := r.Activity(now, []*proto.WorkerInfo{{Id: "a"}, {Id: "b"}, {Id: "idle"}}, pathOf)
	if a.Now.StoreBytes != 60 || a.Now.Operations != 7 || len(a.Workers) != 3 || len(a.Files) != 3 ||
		a.Files[0].Path != "shared" || a.Files[0].BytesPerSecond != 24 {
		t.Errorf("got %v, %v", a.Now, a.Files)
	}
}
