package master

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// decommission asks as the rig's user.
func (r *rig) decommission(cancel bool, workers ...string) ([]*proto.DecommissioningWorker, error) {
	answer, err := r.jobs().Decommission(context.Background(), &proto.DecommissionRequest{Identity: r.identity(), Workers: workers, Cancel: cancel})
	return answer.GetWorkers(), rpc.FromStatus(err)
}

// leaver is a worker with what it says in its heartbeats.
type leaver struct {
	id     string
	lease  uint64
	closed bool
}

// beats lets ten seconds pass, in which the workers live, and tells how far the first one that leaves is.
func (r *rig) beats(workers ...*leaver) *proto.DecommissioningWorker {
	r.t.Helper()
	for range 20 {
		for _, w := range workers {
			r.heartbeat(&proto.HeartbeatRequest{Worker: w.id, Lease: w.lease, WritesStopped: w.closed})
		}
		r.sleep(500 * time.Millisecond)
	}
	all, err := r.decommission(false)
	if err != nil || len(all) == 0 {
		r.t.Fatalf("%v leave, %v", all, err)
	}
	return all[0]
}

// TestReadyToStop (INV-1 of leaving): a worker is ready only when it has closed, and every block that it alone has of what no under store has is
// elsewhere too; and no more when that has changed.
func TestReadyToStop(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.session = r.must(&proto.Operation{Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: 1}}}).Session
		r.must(opMount("/m", "mem://a", false))
		held := func(s *proto.FileStatus) []*proto.CachedFile {
			return []*proto.CachedFile{{Inode: s.Id, Version: s.Version, Blocks: []uint32{0}, Unpersisted: true}}
		}
		a, b := &leaver{id: "a", lease: r.join("a", nil)}, &leaver{id: "b", lease: r.join("b", nil)}
		create := r.must(opCreate("/m/f", dfs.WriteMustCache)).Status
		r.heartbeat(&proto.HeartbeatRequest{Worker: "a", Lease: a.lease, Added: held(create)})

		if _, err := r.decommission(false, "a:1", "nobody"); !dfs.IsKind(err, dfs.NotFound) || !strings.Contains(err.Error(), "nobody") {
			t.Errorf("one of two is not there: %v", err)
		}
		r.user = "ann"
		if _, err := r.decommission(false, "a"); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("ann takes a worker away: %v", err)
		}
		r.user = "root"
		if all, err := r.decommission(false, "a:1"); err != nil || len(all) != 1 || all[0].Id != "a" || all[0].Ready {
			t.Fatalf("%v, %v", all, err)
		}
		a.closed = true
		if w := r.beats(a, b); w.Ready || w.Writing != 1 || w.Files != 0 {
			t.Errorf("while a file is written: %v", w)
		}
		r.must(opComplete(create, dfs.WriteMustCache, 4, "", "a"))
		if w := r.beats(a, b); w.Ready || w.Files != 1 || w.Job == 0 {
			t.Errorf("with the only copy: %v", w)
		}
		if _, err := r.jobs().Control(context.Background(), &proto.ControlJobRequest{Identity: r.identity(), Id: 1, Action: proto.ControlJobRequest_CANCEL}); err != nil {
			t.Error(err) // nobody works here: the copy comes by hand
		}
		r.heartbeat(&proto.HeartbeatRequest{Worker: "b", Lease: b.lease, Added: held(create)})
		r.beats(a, b)
		for range 4 { // a job that has ended in vain is followed by a pause
			r.beats(a, b)
		}
		if w := r.beats(a, b); !w.Ready {
			t.Errorf("with another copy: %v", w)
		}
		if n := r.m.Gauges()["workers_to_stop"](); n != 1 {
			t.Errorf("%v workers can be stopped, say the metrics", n)
		}
		a.closed = false
		a.lease = r.join("a", held(create)) // it starts anew, and takes writes for a moment
		if all, _ := r.decommission(false); all[0].Ready {
			t.Error("ready, though it has just started")
		}
		if w := r.beats(a, b); w.Ready {
			t.Errorf("ready, though it has not closed: %v", w)
		}
		a.closed = true
		if w := r.beats(a, b); !w.Ready {
			t.Errorf("closed again: %v", w)
		}
		if all, err := r.decommission(true, "a"); err != nil || len(all) != 0 || r.m.workers.IsLeaving("a") {
			t.Errorf("it is to stay: %v, %v", all, err)
		}
	})
}

// TestLeavingTogether (INV-1 of leaving): copies on workers that leave too are none; nor does what was removed, written anew or persisted hold anybody up.
func TestLeavingTogether(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.session = r.must(&proto.Operation{Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: 1}}}).Session
		r.must(opMount("/m", "mem://a", false))
		all := []*leaver{{id: "a"}, {id: "b"}, {id: "c"}}
		for _, w := range all {
			w.lease = r.join(w.id, nil)
		}
		holds := func(s *proto.FileStatus, workers ...*leaver) {
			for _, w := range workers {
				r.heartbeat(&proto.HeartbeatRequest{Worker: w.id, Lease: w.lease,
					Added: []*proto.CachedFile{{Inode: s.Id, Version: s.Version, Blocks: []uint32{0}, Unpersisted: true}}})
			}
		}
		var both *proto.FileStatus
		for _, p := range []string{"/m/removed", "/m/both"} {
			both = r.must(opCreate(p, dfs.WriteMustCache)).Status
			holds(both, all[0], all[1])
			r.must(opComplete(both, dfs.WriteMustCache, 4, "", "a"))
		}
		r.mustPut("/m/stored", "THROUGH")
		holds(r.must(opStat("/m/stored")).Status, all[0])
		if _, err := r.decommission(false, "a", "b"); err != nil {
			t.Fatal(err)
		}
		all[0].closed, all[1].closed = true, true
		told := func(what string, ready bool, files int64, then func()) {
			t.Helper()
			r.beats(all...)
			workers, err := r.decommission(false)
			if err != nil || len(workers) != 2 {
				t.Fatalf("%s: %v leave, %v", what, workers, err)
			}
			for _, w := range workers {
				if w.Ready != ready || w.Files != files {
					t.Errorf("%s: %v", what, w)
				}
			}
			then()
			if id := workers[0].Job; id != 0 { // nobody works here: copies come by hand
				if _, err := r.jobs().Control(context.Background(), &proto.ControlJobRequest{Identity: r.identity(), Id: id, Action: proto.ControlJobRequest_CANCEL}); err != nil {
					t.Error(err)
				}
				for range 6 { // a job that has ended in vain is followed by a pause
					r.beats(all...)
				}
			}
		}
		told("both have the only copies", false, 2, func() { r.must(opRemove("/m/removed", false)) }) // of which the workers have not heard
		told("one was removed", false, 1, func() { holds(both, all[2]) })
		told("one that stays has the other", true, 0, func() {})
		if _, err := r.decommission(false, "c"); err != nil {
			t.Error(err)
		}
		if workers, _ := r.decommission(false); len(workers) != 3 || workers[0].Ready || workers[1].Ready {
			t.Errorf("the one that had it leaves too, and still: %v", workers)
		}
	})
}

// TestWhoIsMeant: of several workers that had one address the live one is told to leave; one that is long gone is found as long as it is in the list, so
// that it can be taken out.
func TestWhoIsMeant(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		join := func(id string) {
			info := &proto.WorkerInfo{Id: id, Address: "host:1"}
			if err := r.m.register(&registration{ctx: context.Background(), requests: []*proto.RegisterRequest{{Worker: info, Last: true}}}); err != nil {
				t.Fatal(err)
			}
		}
		leaves := func(what string, cancel bool, name string, want ...string) {
			t.Helper()
			all, err := r.decommission(cancel, name)
			if err != nil || !slices.Equal(idsOf(all), want) {
				t.Errorf("%s: %v leave, %v", what, idsOf(all), err)
			}
		}
		join("z")
		leaves("the first", false, "host:1", "z")
		r.sleep(time.Hour)
		join("a")
		leaves("its successor", false, "host:1", "z", "a")
		leaves("its successor again", false, "host:1", "z", "a")
		leaves("the first is forgotten", true, "z", "a")
		leaves("the other one stays", true, "host:1")
	})
}
