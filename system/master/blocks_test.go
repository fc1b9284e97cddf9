package master

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// fakeWorker plays a worker that calls the Blocks service over gRPC.
type fakeWorker struct {
	t            *testing.T
	c            proto.BlocksClient
	id           string
	lease        uint64
	lastSequence uint64
}

func (r *rig) serve(t *testing.T) host.Conn {
	t.Helper()
	s, err := r.h.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	r.m.RegisterServices(s)
	s.Serve()
	conn, err := r.h.Dial(s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = conn.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		s.Stop(ctx)
	})
	return conn
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func (s *fakeWorker) register(batches ...[]*proto.CachedFile) {
	s.t.Helper()
	stream, err := s.c.Register(testContext(s.t))
	if err != nil {
		s.t.Fatal(err)
	}

	for i, files := range batches {
		req := &proto.RegisterRequest{Files: files, Last: i == len(batches)-1}
		if i == 0 {
			req.Worker = &proto.WorkerInfo{Id: s.id, Address: s.id + ":1"}
		}
		if err := stream.Send(req); err != nil && !errors.Is(err, io.EOF) {
			s.t.Fatal(err)
		}

		res, err := stream.Recv()
		if err != nil {
			s.t.Fatal(rpc.FromStatus(err))
		}
		s.lease, s.lastSequence = res.Lease, 0
	}
}

func (s *fakeWorker) heartbeat(req *proto.HeartbeatRequest) *proto.HeartbeatResponse {
	s.t.Helper()
	req.Worker = s.id
	req.Lease = s.lease
	req.AckedSequence = s.lastSequence
	res, err := s.c.Heartbeat(testContext(s.t), req)
	if err != nil {
		s.t.Fatal(rpc.FromStatus(err))
	}
	s.lastSequence = res.Sequence
	return res
}

// await sends heartbeats until it receives a command with the given action.
func (s *fakeWorker) await(r *rig, action proto.WorkerCommand_Action) *proto.WorkerCommand {
	s.t.Helper()
	var found *proto.WorkerCommand
	r.until("the worker receives "+action.String(), func() bool {
		for _, c := range s.heartbeat(&proto.HeartbeatRequest{}).Commands {
			if c.Action == action {
				found = c
			}
		}
		return found != nil
	})
	return found
}

func cachedFile(inode uint64, version uint64, unpersisted bool, blocks ...uint32) []*proto.CachedFile {
	return []*proto.CachedFile{{Inode: inode, Version: version, Blocks: blocks, Unpersisted: unpersisted}}
}

func opLocate(inode uint64, version uint64, count uint32) *proto.Operation {
	return &proto.Operation{
		Kind: &proto.Operation_LocateBlocks{
			LocateBlocks: &proto.LocateBlocks{Inode: inode, Version: version, Count: count},
		},
	}
}

func TestRegistrationAndReports(t *testing.T) { testenv.Virtual(t, testRegistrationAndReports) }

func testRegistrationAndReports(t *testing.T) {
	r := newRig(t)
	w := &fakeWorker{t: t, c: proto.NewBlocksClient(r.serve(t)), id: "w1"}
	if !w.heartbeat(&proto.HeartbeatRequest{}).Register {
		t.Error("an unknown worker was not asked to register")
	}

	w.register(cachedFile(9, 1, true, 0, 1), cachedFile(9, 1, true, 2))
	r.until("safe start is over", func() bool { return r.batch(opLocate(9, 1, 4))[0].Error == nil })

	res := r.must(opLocate(9, 1, 4))
	for i, want := range []int{1, 1, 1, 0} {
		if got := res.Blocks[i].Workers; len(got) != want {
			t.Errorf("block %d is at %v, want %d holders", i, got, want)
		}
	}

	w.heartbeat(&proto.HeartbeatRequest{
		Removed: cachedFile(9, 1, true, 1), Added: cachedFile(9, 1, true, 3), Blocks: 3,
	})
	res = r.must(opLocate(9, 1, 4))
	if len(res.Blocks[1].Workers) != 0 || len(res.Blocks[3].Workers) != 1 {
		t.Errorf("after a report: %v", res.Blocks)
	}

	workers := r.must(&proto.Operation{Kind: &proto.Operation_ListWorkers{ListWorkers: &proto.ListWorkers{}}}).Workers
	if len(workers) != 1 || workers[0].Blocks != 3 || !workers[0].Registered {
		t.Errorf("workers %v", workers)
	}

	w.register(cachedFile(9, 1, true, 0)) // The worker returns with fewer blocks.
	res = r.must(opLocate(9, 1, 4))
	if len(res.Blocks[0].Workers) != 1 || len(res.Blocks[2].Workers) != 0 {
		t.Errorf("after registering again: %v", res.Blocks)
	}
}

// TestRegistrationsQueue checks that a worker stays live while the limit on concurrent
// registrations blocks it, and is admitted when another registration ends.
func TestRegistrationsQueue(t *testing.T) { testenv.Virtual(t, testRegistrationsQueue) }

func testRegistrationsQueue(t *testing.T) {
	r := newRig(t, func(c *Config) { c.WorkerLostAfter = 50 * time.Millisecond })
	c := proto.NewBlocksClient(r.serve(t))
	hello := func(id string) proto.Blocks_RegisterClient {
		stream, err := c.Register(testContext(t))
		if err != nil ||
			stream.Send(&proto.RegisterRequest{Worker: &proto.WorkerInfo{Id: id, Address: id + ":1"}}) != nil {
			t.Fatal(err)
		}
		return stream
	}

	for r.m.registering.TryAcquire(1) { // Exhaust the limit on concurrent registrations.
	}

	waiting := hello("w1")
	r.until("the worker is live", func() bool { return r.m.workers.Live("w1") })
	time.Sleep(150 * time.Millisecond) // Three times WorkerLostAfter; this rig uses the real clock.
	if !r.m.workers.Live("w1") || r.m.workers.AllReported() {
		t.Error("a worker waiting for a slot is lost, or counts as registered")
	}

	r.m.registering.Release(1)
	answer, err := waiting.Recv()
	if err != nil || answer.Lease == 0 {
		t.Fatalf("admitted: %v, %v", answer, err)
	}

	if err := waiting.Send(&proto.RegisterRequest{Files: cachedFile(9, 1, true, 0), Last: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := waiting.Recv(); err != nil || r.m.blockMap.Len() != 1 {
		t.Errorf("registered: %v, %d blocks", err, r.m.blockMap.Len())
	}
}

func TestRegistrationWithoutNameIsRefused(t *testing.T) {
	testenv.Virtual(t, testRegistrationWithoutNameIsRefused)
}

func testRegistrationWithoutNameIsRefused(t *testing.T) {
	r := newRig(t)
	stream, err := proto.NewBlocksClient(r.serve(t)).Register(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.Send(&proto.RegisterRequest{})
	if _, err := stream.Recv(); !dfs.IsKind(rpc.FromStatus(err), dfs.InvalidArgument) {
		t.Errorf("error %v", err)
	}
}

// TestAsyncPersist checks that a worker holding a file gets a PERSIST command, and that its result
// marks the file persisted.
func TestAsyncPersist(t *testing.T) { testenv.Virtual(t, testAsyncPersist) }

func testAsyncPersist(t *testing.T) {
	r := newRig(t)
	r.must(opMount("/m", "mem://a", false))
	w := &fakeWorker{t: t, c: proto.NewBlocksClient(r.serve(t)), id: "w1"}
	w.register(nil)
	s := r.must(opCreate("/m/f", dfs.WriteAsyncThrough)).Status
	r.must(opComplete(s, dfs.WriteAsyncThrough, 4, "w1"))
	c := w.await(r, proto.WorkerCommand_PERSIST)
	if c.Inode != s.Id || c.UfsPath != "f" || c.Length != 4 {
		t.Fatalf("command %v", c)
	}

	// The first attempt fails, so the command is repeated.
	w.heartbeat(&proto.HeartbeatRequest{
		Persisted: []*proto.PersistResult{{Inode: c.Inode, Version: c.Version, MountId: c.MountId, UfsPath: c.UfsPath,
			Error: rpc.ErrorToProto(dfs.Errorf(dfs.NoSpace, "persist", "f", "the store is full"))}},
	})
	r.until("the failure is reported", func() bool {
		rep, err := r.m.Report(context.Background(), nil)
		return err == nil && rep.ToPersist == 1 && len(rep.Problems) > 0
	})
	w.await(r, proto.WorkerCommand_PERSIST)
	w.heartbeat(&proto.HeartbeatRequest{Persisted: r.runPersist(c, "data")})
	if set := w.await(r, proto.WorkerCommand_SET_PERSISTED); set.Inode != s.Id {
		t.Errorf("command %v", set)
	}

	e, err := r.space.Open(r.h, "a").Stat(context.Background(), "f")
	if st := r.must(opStat("/m/f")).Status; err != nil || dfs.PersistState(st.Persist) != dfs.Persisted ||
		st.Fingerprint != e.Fingerprint {
		t.Errorf("status %v; the store has %v, %v", st, e, err)
	}
}

// TestReconcile checks that a reporting worker may evict the unpersisted data of a removed file,
// but not of an existing one.
func TestReconcile(t *testing.T) { testenv.Virtual(t, testReconcile) }

func testReconcile(t *testing.T) {
	r := newRig(t)
	r.must(opMount("/m", "mem://a", false))
	w := &fakeWorker{t: t, c: proto.NewBlocksClient(r.serve(t)), id: "w1"}
	kept := r.must(opCreate("/kept", dfs.WriteMustCache)).Status
	r.must(opComplete(kept, dfs.WriteMustCache, 4, ""))
	files := append(cachedFile(kept.Id, 1, true, 0), cachedFile(4711, 1, true, 0)...)
	w.register(nil)
	got := w.heartbeat(&proto.HeartbeatRequest{Added: files}).Commands
	if len(got) != 1 || got[0].Action != proto.WorkerCommand_SET_PERSISTED || got[0].Inode != 4711 {
		t.Errorf("got %v, want SET_PERSISTED for the removed file only", got)
	}
}

func TestPinAndFreeReachHolders(t *testing.T) { testenv.Virtual(t, testPinAndFreeReachHolders) }

func testPinAndFreeReachHolders(t *testing.T) {
	r := newRig(t)
	r.must(opMount("/m", "mem://a", false))
	w := &fakeWorker{t: t, c: proto.NewBlocksClient(r.serve(t)), id: "w1"}
	if _, err := r.store("f", "data"); err != nil {
		t.Fatal(err)
	}

	s := r.must(opStat("/m/f")).Status
	w.register(cachedFile(s.Id, 1, false, 0))
	pinned := true
	r.must(&proto.Operation{
		Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: "/m/f", Pinned: &pinned}},
	})
	if c := w.await(r, proto.WorkerCommand_PIN); c.Inode != s.Id {
		t.Errorf("command %v", c)
	}

	free := &proto.Operation{Kind: &proto.Operation_Free{Free: &proto.Free{Path: "/m/f"}}}
	if _, err := r.do(free); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("freeing a pinned file: %v", err)
	}

	free.GetFree().Force = true
	r.must(free)
	w.await(r, proto.WorkerCommand_FREE)
}

func TestLostWorker(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		lease := r.registerWorker("w1", cachedFile(9, 1, true, 0))
		r.until("the worker is lost", func() bool { return r.m.blockMap.Len() == 0 })
		rep, err := r.m.Report(context.Background(), nil)
		if err != nil || len(rep.Problems) < 2 {
			t.Errorf("problems %v, %v", rep.GetProblems(), err)
		}

		if !r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease}).Register {
			t.Error("a lost worker was not asked to register")
		}
	}, func(c *Config) { c.WorkerLostAfter = 50 * time.Millisecond })
}

func TestListMountsRedactsSecrets(t *testing.T) { testenv.Virtual(t, testListMountsRedactsSecrets) }

func testListMountsRedactsSecrets(t *testing.T) {
	r := newRig(t)
	r.must(opMount("/m", "mem://a", false))
	shown := r.must(&proto.Operation{Kind: &proto.Operation_ListMounts{ListMounts: &proto.ListMounts{}}}).Mounts
	if len(shown) != 1 || shown[0].Options["secret_key"] != "***" {
		t.Errorf("mounts %v", shown)
	}

	c := proto.NewBlocksClient(r.serve(t))
	given, err := c.Mounts(testContext(t), &proto.MountsRequest{})
	if err != nil || len(given.Mounts) != 1 || given.Mounts[0].Options["secret_key"] != "hush" {
		t.Errorf("workers get %v, %v", given, err)
	}

	r.user = "bob"
	if shown := r.must(&proto.Operation{
		Kind: &proto.Operation_ListMounts{ListMounts: &proto.ListMounts{}},
	}).Mounts; len(shown) != 0 {
		t.Errorf("another user sees a mount that is not shared: %v", shown)
	}
}
