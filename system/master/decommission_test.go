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

// decommission sends a Decommission request as the rig's user.
func (r *rig) decommission(cancel bool, workers ...string) ([]*proto.DecommissioningWorker, error) {
	answer, err := r.jobs().Decommission(context.Background(),
		&proto.DecommissionRequest{Identity: r.identity(), Workers: workers, Cancel: cancel})
	return answer.GetWorkers(), rpc.FromStatus(err)
}

// drainingWorker is the state that a worker reports in its heartbeats.
type drainingWorker struct {
	id     string
	lease  uint64
	closed bool
}

// runHeartbeats sends the workers' heartbeats for ten seconds, and returns the status of the first
// decommissioning worker.
func (r *rig) runHeartbeats(workers ...*drainingWorker) *proto.DecommissioningWorker {
	r.t.Helper()
	for range 20 {
		for _, w := range workers {
			r.heartbeat(&proto.HeartbeatRequest{
				Worker: w.id, Lease: w.lease, WritesStopped: w.closed, Handover: &proto.Handover{Done: true},
				Standing: r.m.workers.Summary(dfs.WorkerID(w.id), r.h.Now()).GetStanding(),
			})
		}
		r.sleep(500 * time.Millisecond)
	}

	all, err := r.decommission(false)
	if err != nil || len(all) == 0 {
		r.t.Fatalf("decommissioning workers: %v, %v", all, err)
	}
	return all[0]
}

// TestReadyToStop checks that a worker is ready to stop only while it accepts no writes and all of
// its unpersisted blocks have replicas elsewhere.
func TestReadyToStop(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.session = r.must(&proto.Operation{
			Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: 1}},
		}).Session
		r.must(opMount("/m", "mem://a", false))
		held := func(s *proto.FileStatus) []*proto.CachedFile {
			return []*proto.CachedFile{{Inode: s.Id, Version: s.Version, Blocks: []uint32{0}, Unpersisted: true}}
		}
		a := &drainingWorker{id: "a", lease: r.registerWorker("a", nil)}
		b := &drainingWorker{id: "b", lease: r.registerWorker("b", nil)}
		create := r.must(opCreate("/m/f", dfs.WriteMustCache)).Status
		r.heartbeat(&proto.HeartbeatRequest{Worker: "a", Lease: a.lease, Added: held(create)})

		if _, err := r.decommission(false, "a:1", "nobody"); !dfs.IsKind(err, dfs.NotFound) ||
			!strings.Contains(err.Error(), "nobody") {
			t.Errorf("with an unknown worker: %v", err)
		}

		r.user = "ann"
		if _, err := r.decommission(false, "a"); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("Decommission by an ordinary user: %v", err)
		}

		r.user = "root"
		if all, err := r.decommission(false, "a:1"); err != nil || len(all) != 1 || all[0].Id != "a" || all[0].Ready {
			t.Fatalf("%v, %v", all, err)
		}

		a.closed = true
		if w := r.runHeartbeats(a, b); w.Ready || w.Writing != 1 || w.Files != 0 {
			t.Errorf("while a file is written: %v", w)
		}

		r.must(opComplete(create, dfs.WriteMustCache, 4, "a"))
		if w := r.runHeartbeats(a, b); w.Ready || w.Files != 1 || w.Job == 0 {
			t.Errorf("with the only copy: %v", w)
		}

		if _, err := r.jobs().Control(context.Background(), &proto.ControlJobRequest{
			Identity: r.identity(), Id: 1, Action: proto.ControlJobRequest_CANCEL,
		}); err != nil {
			t.Error(err) // There is no executor, so the test adds the replica itself.
		}

		r.heartbeat(&proto.HeartbeatRequest{Worker: "b", Lease: b.lease, Added: held(create)})
		r.runHeartbeats(a, b)

		for range 4 { // Wait out the backoff after the canceled job.
			r.runHeartbeats(a, b)
		}

		if w := r.runHeartbeats(a, b); !w.Ready {
			t.Errorf("with another copy: %v", w)
		}
		if n := r.m.Gauges()["workers_decommissioned"](); n != 1 {
			t.Errorf("workers_decommissioned is %v, want 1", n)
		}

		a.closed = false
		a.lease = r.registerWorker("a", held(create)) // Worker a restarts, and briefly accepts writes.
		if all, _ := r.decommission(false); all[0].Ready {
			t.Error("ready, though it has just started")
		}
		if w := r.runHeartbeats(a, b); w.Ready {
			t.Errorf("ready although it still accepts writes: %v", w)
		}

		a.closed = true
		if w := r.runHeartbeats(a, b); !w.Ready {
			t.Errorf("after it stopped accepting writes again: %v", w)
		}
		if all, err := r.decommission(true, "a"); err != nil || len(all) != 0 || r.m.workers.IsDecommissioning("a") {
			t.Errorf("after canceling the decommission: %v, %v", all, err)
		}
	})
}

// TestDecommissionTogether checks that replicas on other decommissioning workers do not make a
// worker safe to stop, and that blocks of removed or persisted files do not delay decommissioning.
func TestDecommissionTogether(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.session = r.must(&proto.Operation{
			Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: 1}},
		}).Session
		r.must(opMount("/m", "mem://a", false))

		all := []*drainingWorker{{id: "a"}, {id: "b"}, {id: "c"}}
		for _, w := range all {
			w.lease = r.registerWorker(w.id, nil)
		}

		holds := func(s *proto.FileStatus, workers ...*drainingWorker) {
			for _, w := range workers {
				r.heartbeat(&proto.HeartbeatRequest{Worker: w.id, Lease: w.lease,
					Added: []*proto.CachedFile{
						{Inode: s.Id, Version: s.Version, Blocks: []uint32{0}, Unpersisted: true},
					}})
			}
		}

		var both *proto.FileStatus
		for _, p := range []string{"/m/removed", "/m/both"} {
			both = r.must(opCreate(p, dfs.WriteMustCache)).Status
			holds(both, all[0], all[1])
			r.must(opComplete(both, dfs.WriteMustCache, 4, "a"))
		}

		r.mustPut("/m/stored", "THROUGH")
		holds(r.must(opStat("/m/stored")).Status, all[0])
		if _, err := r.decommission(false, "a", "b"); err != nil {
			t.Fatal(err)
		}

		all[0].closed, all[1].closed = true, true
		check := func(what string, ready bool, files int64, then func()) {
			t.Helper()
			r.runHeartbeats(all...)
			workers, err := r.decommission(false)
			if err != nil || len(workers) != 2 {
				t.Fatalf("%s: decommissioning workers: %v, %v", what, workers, err)
			}

			for _, w := range workers {
				if w.Ready != ready || w.Files != files {
					t.Errorf("%s: %v", what, w)
				}
			}

			then()
			if id := workers[0].Job; id != 0 { // There is no executor, so the test adds replicas itself.
				if _, err := r.jobs().Control(context.Background(), &proto.ControlJobRequest{
					Identity: r.identity(), Id: id, Action: proto.ControlJobRequest_CANCEL,
				}); err != nil {
					t.Error(err)
				}
				for range 6 { // Wait out the backoff after the canceled job.
					r.runHeartbeats(all...)
				}
			}
		}

		// The workers keep the blocks of /m/removed after the file is removed.
		check("only decommissioning workers have replicas", false, 2, func() { r.must(opRemove("/m/removed", false)) })
		check("one file was removed", false, 1, func() { holds(both, all[2]) })
		check("a remaining worker has a replica", true, 0, func() {})
		if _, err := r.decommission(false, "c"); err != nil {
			t.Error(err)
		}
		if workers, _ := r.decommission(false); len(workers) != 3 || workers[0].Ready || workers[1].Ready {
			t.Errorf("ready although the last holder is decommissioning too: %v", workers)
		}
	})
}

// TestDecommissionByAddress checks that an address selects the live worker, and that a long-dead
// worker can still be removed from the list by its ID.
func TestDecommissionByAddress(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		join := func(id string) {
			info := &proto.WorkerInfo{Id: id, Address: "host:1"}
			if err := r.m.register(&registration{
				ctx: context.Background(), requests: []*proto.RegisterRequest{{Worker: info, Last: true}},
			}); err != nil {
				t.Fatal(err)
			}
		}

		wantList := func(what string, cancel bool, name string, want ...string) {
			t.Helper()
			all, err := r.decommission(cancel, name)
			if err != nil || !slices.Equal(idsOf(all), want) {
				t.Errorf("%s: decommissioning workers: %v, %v", what, idsOf(all), err)
			}
		}

		join("z")
		wantList("first worker", false, "host:1", "z")
		r.sleep(time.Hour)
		join("a")
		wantList("its successor", false, "host:1", "z", "a")
		wantList("its successor again", false, "host:1", "z", "a")
		wantList("cancel the first by ID", true, "z", "a")
		wantList("cancel the second by address", true, "host:1")
	})
}
