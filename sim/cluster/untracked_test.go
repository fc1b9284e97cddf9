package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// wantBlocks waits for a few heartbeats, and checks the block map and the workers' caches.
func (b *testCluster) wantBlocks(after string, tracked, cached int) {
	b.t.Helper()
	b.advance(5 * time.Second)

	g := b.c.Master(b.c.Leader()).Gauges()
	got := [3]int{int(g["tracked_blocks"]()), int(g["block_replicas"]()), b.blocksOnWorkers()}
	if want := [3]int{tracked, cached, cached}; got != want {
		b.t.Fatalf("after %s: tracked, counted and cached blocks are %v, want %v", after, got, want)
	}
}

func (b *testCluster) cachedBytes() (bytes int64, uncertain bool) {
	b.t.Helper()
	b.step("du", func(ctx context.Context) (err error) {
		bytes, uncertain, err = admin.CachedBytes(ctx, b.client, "/")
		return err
	})
	return bytes, uncertain
}

// TestCachedBytesWithHungWorker checks that a figure without a worker's answer is marked, that the
// worker delays only the first listing, and that doctor names it.
func TestCachedBytesWithHungWorker(t *testing.T) {
	b := newTestCluster(t, 1, Config{Workers: 3})
	b.write(0, 20)
	whole, _ := b.cachedBytes()

	b.c.Workers[0].Pause()
	for _, limit := range []time.Duration{3 * time.Second, 500 * time.Millisecond} {
		began := b.w.Sched.Elapsed()
		got, uncertain := b.cachedBytes()
		if took := b.w.Sched.Elapsed() - began; got == 0 || got >= whole || !uncertain || took > limit {
			t.Errorf("%d of %d bytes after %v, uncertain: %v", got, whole, took, uncertain)
		}
	}

	b.step("doctor", func(ctx context.Context) error {
		report, err := b.c.Master(0).Report(ctx, &proto.ReportRequest{})
		if !strings.Contains(fmt.Sprint(report.GetProblems()), "cached sizes may be too low") {
			t.Errorf("problems: %q", report.GetProblems())
		}
		return err
	})

	b.c.Workers[0].Resume()
	b.advance(10 * time.Second)
	if got, uncertain := b.cachedBytes(); got != whole || uncertain {
		t.Errorf("%d of %d bytes after the hang, uncertain: %v", got, whole, uncertain)
	}
}

// TestFailoverKeepsPlacement checks that a client that starts while workers are registering with a
// new leader finds every cached file.
func TestFailoverKeepsPlacement(t *testing.T) {
	const files = 50
	b := newTestCluster(t, 1, Config{Masters: 3, Workers: 8})
	b.write(0, files)
	b.advance(time.Minute)

	fetched := b.c.Store.Counts().ReadBytes
	began := b.w.Sched.Elapsed()
	b.c.CrashMaster(b.c.Leader())
	for b.c.Leader() < 0 || b.c.Master(b.c.Leader()).RegisteredWorkers() == 0 {
		b.advance(time.Millisecond)
	}

	b.n = b.w.NewNode("c2", world.NodeConfig{Rack: "r0", Zone: "z0"})
	b.n.Go("connect", func() { b.client, _ = b.c.Client(b.n) })
	b.c.Workers[0].Pause() // It registers late.
	b.w.Sched.After(500*time.Millisecond, b.c.Workers[0].Resume)
	b.advance(time.Millisecond)
	b.read(files)

	fetched = b.c.Store.Counts().ReadBytes - fetched
	if took := b.w.Sched.Elapsed() - began; fetched > 0 || took > 15*time.Second {
		t.Errorf("the reads fetched %d bytes again, and ended after %v", fetched, took)
	}
}

// TestReaderFindsReplacedVersion checks that a version that was never persisted stays readable
// after it has been replaced, and so has left the block map.
func TestReaderFindsReplacedVersion(t *testing.T) {
	b := newTestCluster(t, 1, Config{Workers: 3})
	cacheOnly := client.WithWriteType(dfs.WriteMustCache)

	var f *client.File
	b.step("open and replace", func(ctx context.Context) (err error) {
		if err := b.client.WriteFile(ctx, "/f", large(), inBlocks, cacheOnly); err != nil {
			return err
		}
		f, err = b.client.Open(context.Background(), "/f")
		return errors.Join(err, b.client.WriteFile(ctx, "/f", []byte("x"), cacheOnly))
	})
	b.wantBlocks("replacing", 1, 7)

	for _, w := range b.c.Workers { // The first lookup times out.
		w.Pause()
		b.w.Sched.After(3*time.Second, w.Resume)
	}

	b.step("read", func(context.Context) error {
		_, err := io.CopyN(io.Discard, f, int64(len(large())))
		return errors.Join(err, f.Close())
	})
}

// TestRouteFindsMisplacedBlocks checks that the routes for Java and Python lead to a worker that
// has all blocks of a file, as after their write-throughs.
func TestRouteFindsMisplacedBlocks(t *testing.T) {
	b := newUnbalancedCluster(t)
	blocks := b.route("/d/f", false).GetBlocks()
	if len(blocks) != 6 {
		t.Fatalf("got %v, want 6 blocks", blocks)
	}

	for _, block := range blocks {
		if block.Holders != 1 || block.Workers[0].Address != b.c.WorkerAddress(0) || len(block.Workers) < 3 {
			t.Errorf("route %v", block)
		}
	}
}

// execute sends op to the leader, without the retries of a client.
func (b *testCluster) execute(op *proto.Operation) (result *proto.Result) {
	b.t.Helper()
	b.step("execute", func(ctx context.Context) error {
		conn, err := b.n.Dial(b.c.Addresses()[b.c.Leader()])
		if err != nil {
			return err
		}

		res, err := proto.NewMetadataClient(conn).Execute(ctx, &proto.OperationBatch{
			Identity: &proto.Identity{User: "root"}, Operations: []*proto.Operation{op},
		})
		if err == nil {
			result = res.Results[0]
		}
		return errors.Join(err, conn.Close())
	})
	return result
}

// route returns the route with which Java and Python open a file.
func (b *testCluster) route(path string, locations bool) *proto.Route {
	b.t.Helper()
	get := &proto.GetStatus{Path: path, Route: 16, Locations: locations}
	res := b.execute(&proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: get}})
	if res.Error != nil {
		b.t.Fatal(res.Error)
	}
	return res.Route
}

// TestRouteWithSlowReplica checks that a route waits for all holders only if the caller asks for
// locations.
func TestRouteWithSlowReplica(t *testing.T) {
	b := newTestCluster(t, 1, Config{Workers: 2, Jobs: true})
	b.step("write", func(ctx context.Context) error { return b.client.WriteFile(ctx, "/f", large(), inBlocks) })
	b.advance(15 * time.Second)
	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/f"}, Replicas: 2})
	b.wantBlocks("loading", 0, 12)

	wantHolders := func(what string, locations bool, want int32) {
		t.Helper()
		b.c.Workers[0].Pause()
		b.w.Sched.After(time.Second, b.c.Workers[0].Resume)
		if got := b.route("/f", locations).Blocks[0].Holders; got != want {
			t.Errorf("%s: %d holders, want %d", what, got, want)
		}
		b.advance(time.Second)
	}

	wantHolders("a plain route", false, 1)
	wantHolders("with locations", true, 2)
}

// TestRouteToReplacedVersion checks that a version counts as gone only if all workers have
// answered.
func TestRouteToReplacedVersion(t *testing.T) {
	b := newTestCluster(t, 1, Config{Workers: 1})
	b.advance(time.Minute) // Until then, the leader expects further workers.
	write := func(ctx context.Context) error {
		return b.client.WriteFile(ctx, "/f", data(1), client.WithWriteType(dfs.WriteMustCache))
	}
	b.step("write", write)
	read := &proto.RouteRead{File: b.route("/f", false).File, Count: 1}
	op := &proto.Operation{Kind: &proto.Operation_RouteRead{RouteRead: read}}
	b.step("replace", write)
	b.wantBlocks("replacing", 1, 2)

	b.c.Workers[0].Pause()
	if res := b.execute(op); !dfs.IsKind(rpc.ErrorFromProto(res.Error), dfs.Unavailable) {
		t.Errorf("while the holder hangs: got %v, want Unavailable", res)
	}

	b.c.Workers[0].Resume()
	b.advance(6 * time.Second) // The leader calls the worker again.
	if res := b.execute(op); res.Error != nil || res.Route.Blocks[0].Holders != 1 {
		t.Errorf("after the hang: got %v, want a holder", res)
	}

	b.step("drop", func(context.Context) error {
		b.c.Worker(0).Store().Free(dfs.InodeID(read.File.Inode), read.File.Version)
		return nil
	})
	if res := b.execute(op); !dfs.IsKind(rpc.ErrorFromProto(res.Error), dfs.Stale) {
		t.Errorf("without a holder: got %v, want Stale", res)
	}
}

// TestLocatesDoNotDelayOtherCalls checks that locates that wait for a hung worker do not occupy the
// client's batches.
func TestLocatesDoNotDelayOtherCalls(t *testing.T) {
	b := newTestCluster(t, 1, Config{Workers: 1})
	b.write(0, 1)
	b.advance(15 * time.Second)

	var s *dfs.FileStatus
	b.step("stat", func(ctx context.Context) (err error) {
		s, err = b.client.Stat(ctx, string(name(0)))
		return err
	})

	b.c.Workers[0].Pause()
	ended := 0
	for range 2 * rpc.DefaultBatchesInFlight {
		b.n.Go("locate", func() {
			_, _ = jobclient.For(b.client).Holders(context.Background(), s)
			ended++
		})
		b.advance(10 * time.Millisecond)
	}

	b.step("mkdir", func(ctx context.Context) error { return b.client.Mkdir(ctx, "/d") })
	if ended > 0 {
		t.Errorf("mkdir returned only after %d locates", ended)
	}
}

func (b *testCluster) putPolicy(p *proto.Policy) {
	b.t.Helper()
	b.step("put policy", func(ctx context.Context) error {
		_, err := admin.For(b.client).PutPolicy(ctx, p, "")
		return err
	})
}

// TestPolicyFreesMisplacedCopies checks that a policy frees the copies that cached sizes miss after
// workers were added.
func TestPolicyFreesMisplacedCopies(t *testing.T) {
	const files, original = 20, 8
	b := newTestCluster(t, 1, Config{Workers: placement.SmallCluster + 4, Jobs: true})
	var added []int
	for i := original; i < len(b.c.Workers); i++ {
		b.c.Workers[i].Crash()
		added = append(added, i)
		for _, old := range b.c.Workers[:original] { // This prevents the handover.
			b.w.Net.Cut(old.Name(), b.c.Workers[i].Name())
		}
	}

	b.advance(40 * time.Second)
	b.write(0, files)
	b.restart(-1, added...)
	b.advance(15 * time.Second)
	b.wantBlocks("adding workers", 0, files)
	if got, uncertain := b.cachedBytes(); got == int64(files*len(data(0))) || uncertain {
		t.Fatalf("no copy is missed: %d bytes are cached, uncertain: %v", got, uncertain)
	}

	b.putPolicy(&proto.Policy{Name: "free", Pattern: "/", Free: new(true)})
	b.advance(10 * time.Second)
	b.wantBlocks("enforcing", 0, 0)
}

// TestPolicyFreesUncertainCopies checks that a policy frees a file whose lookup is incomplete.
func TestPolicyFreesUncertainCopies(t *testing.T) {
	b := newUnbalancedCluster(t)
	b.wantBlocks("writing", 0, 6)

	b.c.Workers[0].Pause()
	b.cachedBytes()         // After this timeout, the leader does not call the worker.
	b.c.Workers[0].Resume() // It may have to run the policy's task.

	b.putPolicy(&proto.Policy{Name: "free", Pattern: "/d", Free: new(true)})
	b.wantBlocks("enforcing", 0, 0)
}

func (b *testCluster) freeAll() {
	b.t.Helper()
	b.step("free", func(ctx context.Context) error {
		_, err := admin.For(b.client).RunJob(ctx, &proto.JobSpec{Kind: job.Free, Paths: []string{"/"}})
		return err
	})
}

// TestLoadAfterFree checks that a free takes effect before it returns, and not again later.
func TestLoadAfterFree(t *testing.T) {
	const files = 300 // more than one call holds
	b := newTestCluster(t, 1, Config{Workers: 3, Jobs: true})
	b.write(0, files)
	b.advance(15 * time.Second)

	b.freeAll()
	if n := b.blocksOnWorkers(); n != 0 {
		t.Errorf("%d blocks are cached after the free", n)
	}

	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/"}})
	b.wantBlocks("loading", 0, files)
}

// TestFreeAfterFailover checks that a free reaches a worker that is neither registered nor
// reachable yet.
func TestFreeAfterFailover(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 3, Workers: 3})
	b.write(0, 20)
	b.advance(time.Minute)

	b.c.Workers[0].Pause()
	b.c.CrashMaster(b.c.Leader())
	b.cachedBytes() // After this timeout, the leader does not call the worker.

	b.step("free", func(ctx context.Context) error {
		return b.client.WalkDir(ctx, "/", func(path string, s *dfs.FileStatus, err error) error {
			if err == nil && !s.IsDir() {
				_, err = b.client.Free(ctx, path, client.FreeOptions{})
			}
			return err
		})
	})
	b.c.Workers[0].Resume()

	b.advance(time.Minute)
	b.wantBlocks("freeing", 0, 0)
}

// TestHungWorkerWithoutBlocks checks that lookups end once they have found every block.
func TestHungWorkerWithoutBlocks(t *testing.T) {
	b := newTestCluster(t, 1, Config{Workers: 6})
	var f *client.File
	b.step("open", func(ctx context.Context) (err error) {
		if err := b.client.WriteFile(ctx, "/f", data(1), client.WithWriteType(dfs.WriteAsyncThrough)); err != nil {
			return err
		}
		f, err = b.client.Open(context.Background(), "/f")
		return err
	})

	b.advance(20 * time.Second) // The file is persisted, and leaves the block map.
	for i, w := range b.c.Workers {
		if b.c.Worker(i).Store().NumBlocks() == 0 {
			w.Pause()
		}
	}

	began := b.w.Sched.Elapsed()
	b.step("read", func(context.Context) error {
		_, err := io.ReadAll(f)
		return errors.Join(err, f.Close())
	})
	got, uncertain := b.cachedBytes()
	if took := b.w.Sched.Elapsed() - began; got == 0 || uncertain || took > time.Second {
		t.Errorf("%d bytes are cached after %v, uncertain: %v", got, took, uncertain)
	}
}

// newUnbalancedCluster returns a cluster in which all of /d/f is on the first worker, which cannot
// reach the three that have just joined.
func newUnbalancedCluster(t *testing.T) *testCluster {
	b := newTestCluster(t, 8, Config{Masters: 1, Workers: 4, Jobs: true})
	for _, w := range b.c.Workers[1:] {
		w.Crash()
	}

	b.advance(40 * time.Second)
	b.step("write", func(ctx context.Context) error {
		return b.client.WriteFile(ctx, "/d/f", large(), inBlocks, client.WithParents())
	})

	b.advance(10 * time.Second)
	b.w.Net.Partition([]string{"w1"}, []string{"w2", "w3", "w4"})
	b.restart(-1, 1, 2, 3)
	b.advance(10 * time.Second)
	return b
}
