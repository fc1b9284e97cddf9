package master

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestReplacedWorker checks that a new worker ID at a known address immediately replaces the old
// worker and its blocks.
func TestReplacedWorker(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		old := r.registerWorker("w1", nil)
		other := r.registerWorker("w2", nil)
		r.writeAsync("/m/f", "w1", 4)
		again := worker("w1-again")
		again.Address = worker("w1").Address
		s := &registration{ctx: context.Background(), requests: []*proto.RegisterRequest{{Worker: again, Last: true}}}
		if err := r.m.register(s); err != nil {
			r.t.Fatal(err)
		}

		live := map[string]bool{}
		for _, w := range r.m.workers.List() {
			live[w.Id] = w.Live
		}

		if live["w1"] || !live["w2"] || !live["w1-again"] || len(live) != 3 {
			t.Errorf("liveness by worker: %v", live)
		}
		if !r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: old}).Register ||
			r.heartbeat(&proto.HeartbeatRequest{Worker: "w2", Lease: other}).Register {
			t.Error("the replaced worker's lease is still valid, or the other worker's is not")
		}
		if n := r.m.blockMap.Blocks("w1"); n != 0 {
			t.Errorf("the replaced worker still has %d blocks", n)
		}
	})
}

// TestLostWhileRegistering checks that a worker which goes silent during its registration loses its
// blocks and cannot continue.
func TestLostWhileRegistering(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		s := &registration{ctx: context.Background(), requests: []*proto.RegisterRequest{
			{Worker: worker("w1"), Files: cachedFile(9, 1, true, 0, 1)},
			{Files: cachedFile(9, 1, true, 2), Last: true}}}
		s.before = func(i int) {
			if i == 1 {
				r.sleep(DefaultWorkerLostAfter + 5*time.Second)
			}
		}

		if err := r.m.register(s); !dfs.IsKind(err, dfs.Conflict) {
			t.Errorf("the second half: %v", err)
		}
		if n := r.m.blockMap.Len(); n != 0 {
			t.Errorf("%d blocks of a lost worker are left", n)
		}
		if r.m.RegisteredWorkers() != 0 {
			t.Error("the worker counts as registered")
		}
	})
}

// TestRegistrationErrors checks that invalid and interrupted registrations leave the worker
// unregistered, and stop counting toward the limit on concurrent registrations.
func TestRegistrationErrors(t *testing.T) {
	broken := errors.New("the connection broke")
	for name, c := range map[string]struct {
		requests []*proto.RegisterRequest
		end      error
		want     dfs.Kind
	}{
		"nothing":   {nil, broken, dfs.Unavailable},
		"no worker": {[]*proto.RegisterRequest{{}}, nil, dfs.InvalidArgument},
		"no id": {
			[]*proto.RegisterRequest{{Worker: &proto.WorkerInfo{Address: "a:1"}}}, nil, dfs.InvalidArgument,
		},
		"no address":  {[]*proto.RegisterRequest{{Worker: &proto.WorkerInfo{Id: "w"}}}, nil, dfs.InvalidArgument},
		"ends midway": {[]*proto.RegisterRequest{{Worker: worker("w"), Files: cachedFile(9, 1, true, 0)}}, nil, 0},
		"fails midway": {
			[]*proto.RegisterRequest{{Worker: worker("w"), Files: cachedFile(9, 1, true, 0)}}, broken, dfs.Unavailable,
		},
	} {
		t.Run(name, func(t *testing.T) {
			onVirtualTime(t, func(r *rig) {
				err := r.m.register(&registration{ctx: context.Background(), requests: c.requests, end: c.end})
				switch {
				case c.want == 0 && err != nil, c.want == dfs.InvalidArgument && !dfs.IsKind(err, c.want),
					c.end != nil && !errors.Is(err, broken):
					t.Errorf("%v", err)
				}

				if r.m.RegisteredWorkers() != 0 {
					t.Error("the worker counts as registered")
				}

				if len(c.requests) > 0 && c.requests[0].Worker.GetId() == "w" &&
					c.requests[0].Worker.GetAddress() != "" {
					if res := r.heartbeat(&proto.HeartbeatRequest{Worker: "w", Lease: 1}); !res.Register {
						t.Error("a heartbeat was accepted after an incomplete registration")
					}
				}

				if held := r.m.registering.Held(); held != 0 {
					t.Errorf("%d slots were leaked", held)
				}
			})
		})
	}
}

// TestSecondProcessWithOneID checks that the later of two concurrent registrations with the same
// worker ID succeeds, and the earlier one fails with Conflict.
func TestSecondProcessWithOneID(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		s := &registration{ctx: context.Background(), requests: []*proto.RegisterRequest{
			{Worker: worker("w1"), Files: cachedFile(9, 1, true, 0)}, {Files: cachedFile(9, 1, true, 1), Last: true}}}
		s.before = func(i int) {
			if i == 1 {
				r.registerWorker("w1", cachedFile(9, 1, true, 5))
			}
		}

		if err := r.m.register(s); !dfs.IsKind(err, dfs.Conflict) {
			t.Errorf("the first process: %v", err)
		}
		if r.m.blockMap.Len() != 1 || r.m.RegisteredWorkers() != 1 {
			t.Errorf("%d blocks, %d workers; want the second's alone", r.m.blockMap.Len(), r.m.RegisteredWorkers())
		}
	})
}

// TestReconcileStates checks, for each state of a file, whether a registering worker may evict its
// unpersisted data.
func TestReconcileStates(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		put := func(p string, w dfs.WriteType) *proto.FileStatus {
			op := opCreate(p, w)
			op.GetCreateFile().Overwrite = true
			s := r.must(op).Status
			return r.must(opComplete(s, w, 4, "")).Status
		}

		replaced := put("/replaced", dfs.WriteMustCache)
		put("/replaced", dfs.WriteMustCache)
		writing := r.must(opCreate("/writing", dfs.WriteMustCache)).Status
		removed := put("/removed", dfs.WriteMustCache)
		r.must(opRemove("/removed", false))
		waits := put("/m/waits", dfs.WriteAsyncThrough)
		kept := put("/kept", dfs.WriteMustCache)
		over := put("/over", dfs.WriteMustCache)
		again := opCreate("/over", dfs.WriteMustCache)
		again.GetCreateFile().Overwrite = true
		r.must(again)

		var files []*proto.CachedFile
		for _, f := range []*proto.FileStatus{replaced, writing, removed, waits, kept, over} {
			files = append(files, cachedFile(f.Id, 1, true, 0)...)
		}

		files = append(files, cachedFile(over.Id, 2, true, 0)...)
		if _, err := r.put("/m/through", "THROUGH"); err != nil {
			t.Error(err)
		}

		again = opCreate("/m/through", dfs.WriteAsyncThrough)
		again.GetCreateFile().Overwrite = true
		newer := r.must(again).Status
		files = append(files, cachedFile(newer.Id, 2, true, 0)...)
		abandoned := put("/abandoned", dfs.WriteMustCache)
		again = opCreate("/abandoned", dfs.WriteMustCache)
		again.GetCreateFile().Overwrite = true
		next := r.must(again).Status
		r.must(&proto.Operation{
			Kind: &proto.Operation_AbandonFile{AbandonFile: &proto.AbandonFile{Inode: next.Id, Version: next.Version}},
		})

		files = append(files, cachedFile(next.Id, 2, true, 0)...)
		got := map[uint64]int{}
		for _, inode := range r.corrections(files, proto.WorkerCommand_SET_PERSISTED) {
			got[inode]++
		}

		for _, c := range []struct {
			what string
			file *proto.FileStatus
			want int
		}{{"replaced", replaced, 1}, {"being written", writing, 0}, {"removed", removed, 1}, {"waiting", waits, 0},
			{"kept", kept, 0},
			{"being overwritten", over, 0}, {"the next version of a persisted one", newer, 0},
			{"the next version, which was abandoned", abandoned, 1}} {
			if got[c.file.Id] != c.want {
				t.Errorf("%s: %d SET_PERSISTED commands, want %d", c.what, got[c.file.Id], c.want)
			}
		}
	})
}
