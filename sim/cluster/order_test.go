package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// slowBytesPerSecond is the rate of one upload in the tests of this file.
const slowBytesPerSecond = 10_000

// orderTest is a cluster with a slow store at /m, and the order in which paths have appeared there.
type orderTest struct {
	*testCluster
	under    *store.Store
	appeared []string
}

func newOrderTest(t *testing.T, masters int, bucket bool) *orderTest {
	cfg := Config{Masters: masters, Workers: 1, Jobs: true, Store: store.Model{StreamBytes: slowBytesPerSecond}}
	o := &orderTest{testCluster: newTestCluster(t, 1, cfg)}
	under, uri, err := o.c.AddStore("m")
	if err != nil {
		t.Fatal(err)
	}
	if bucket {
		under.MakeBucket()
	}

	o.under = under
	under.OnAppear(func(path string) { o.appeared = append(o.appeared, path) })
	o.step("mount", func(ctx context.Context) error {
		return admin.For(o.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri})
	})
	return o
}

// write writes a file whose upload takes the given time.
func (o *orderTest) write(ctx context.Context, path string, upload time.Duration, how dfs.WriteType) error {
	content := make([]byte, int(upload.Seconds()*slowBytesPerSecond))
	return o.client.WriteFile(ctx, "/m/"+path, content, client.WithParents(), client.WithWriteType(how))
}

// queue is write with ASYNC_THROUGH, as a step of its own.
func (o *orderTest) queue(path string, upload time.Duration) {
	o.t.Helper()
	o.step("write "+path, func(ctx context.Context) error { return o.write(ctx, path, upload, dfs.WriteAsyncThrough) })
}

// wantOrder checks that the paths have appeared in the store, and in the given order.
func (o *orderTest) wantOrder(paths ...string) {
	o.t.Helper()
	last := -1
	for _, path := range paths {
		at := slices.Index(o.appeared, path)
		if at <= last {
			o.t.Fatalf("the store got %q, want the order %q", o.appeared, paths)
		}
		last = at
	}
}

func (o *orderTest) wantAbsent(path string) {
	o.t.Helper()
	if slices.Contains(o.appeared, path) {
		o.t.Fatalf("the store got %q, want no %s", o.appeared, path)
	}
}

// TestMarkerFollowsData checks each kind of marker, and each way to make one, against data in a
// partition. Its upload outlasts the client's timeout and the lifetime of a prepared write.
func TestMarkerFollowsData(t *testing.T) {
	const short = 10 * time.Millisecond
	written := func(upload time.Duration, how dfs.WriteType) func(context.Context, *orderTest, string) error {
		return func(ctx context.Context, o *orderTest, marker string) error { return o.write(ctx, marker, upload, how) }
	}
	renamed := func(how dfs.WriteType) func(context.Context, *orderTest, string) error {
		return func(ctx context.Context, o *orderTest, marker string) error {
			return errors.Join(o.write(ctx, "tmp", short, how), o.client.Rename(ctx, "/m/tmp", "/m/"+marker))
		}
	}

	for name, c := range map[string]struct {
		marker string
		create func(context.Context, *orderTest, string) error
	}{
		"empty":                      {"out/flag", written(0, dfs.WriteAsyncThrough)},
		"with content":               {"out/_SUCCESS", written(short, dfs.WriteAsyncThrough)},
		"summary":                    {"out/_committed_7", written(short, dfs.WriteAsyncThrough)},
		"written through":            {"out/.done", written(short, dfs.WriteCacheThrough)},
		"empty and written through":  {"out/flag", written(0, dfs.WriteThrough)},
		"renamed while it is queued": {"out/_SUCCESS", renamed(dfs.WriteAsyncThrough)},
		"renamed in the store":       {"out/_SUCCESS", renamed(dfs.WriteThrough)},
		"persisted on request": {"out/_SUCCESS", func(ctx context.Context, o *orderTest, marker string) error {
			err := o.write(ctx, marker, 0, dfs.WriteMustCache)
			if err == nil {
				_, err = o.client.Persist(ctx, "/m/"+marker)
			}
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOrderTest(t, 1, false)
			o.queue("out/day=1/part", 3*time.Minute)

			err := errors.New("it has not returned")
			o.n.Go("marker", func() { err = c.create(context.Background(), o, c.marker) })
			o.advance(190 * time.Second)
			if err != nil {
				t.Fatal(err)
			}
			o.wantOrder("out/day=1/part", c.marker)
		})
	}
}

// TestMarkersFollowByRankAcrossFailover checks that a new leader keeps the order, and that data
// files are still uploaded in parallel.
func TestMarkersFollowByRankAcrossFailover(t *testing.T) {
	o := newOrderTest(t, 3, true)
	o.queue("out/part-0", 20*time.Second)
	o.queue("out/part-1", 15*time.Second)
	o.queue("out/_metadata", 2*time.Second)
	o.queue("out/empty", 0)
	o.queue("out/_SUCCESS", 0)
	o.advance(3 * time.Second)

	o.c.CrashMaster(o.c.Leader())
	o.advance(30 * time.Second)
	o.wantOrder("out/part-1", "out/part-0", "out/_metadata", "out/empty", "out/_SUCCESS")
}

// TestCheckpointIndexFollowsShards writes as torch.distributed.checkpoint does, which must not wait.
func TestCheckpointIndexFollowsShards(t *testing.T) {
	o := newOrderTest(t, 1, true)
	o.queue("out/__0_0.distcp", 20*time.Second)
	o.queue("out/.metadata.tmp", 10*time.Millisecond)
	o.advance(time.Second)
	o.step("rename", func(ctx context.Context) error {
		return o.client.Rename(ctx, "/m/out/.metadata.tmp", "/m/out/.metadata")
	})
	o.wantAbsent("out/__0_0.distcp")

	o.advance(30 * time.Second)
	o.wantOrder("out/__0_0.distcp", "out/.metadata")
}

// TestDirectoryRenameFollowsFiles checks that a renamed directory has all of its files when it
// appears in a file system, and that a bucket gets its marker last.
func TestDirectoryRenameFollowsFiles(t *testing.T) {
	for bucket, want := range map[bool][]string{
		false: {"out.tmp/day=1/part", "out.tmp/_SUCCESS", "out"},
		true:  {"out/day=1/part", "out/_SUCCESS"},
	} {
		o := newOrderTest(t, 1, bucket)
		o.queue("out.tmp/day=1/part", 5*time.Second)
		o.queue("out.tmp/_SUCCESS", 0)
		o.step("rename", func(ctx context.Context) error { return o.client.Rename(ctx, "/m/out.tmp", "/m/out") })
		o.wantOrder(want...)
	}
}

// TestDirectoryRenameWaitsForEmptyFiles checks that a directory appears with its queued, empty
// files.
func TestDirectoryRenameWaitsForEmptyFiles(t *testing.T) {
	o := newOrderTest(t, 1, false)
	o.queue("a/empty", 0)
	o.step("rename", func(ctx context.Context) error { return o.client.Rename(ctx, "/m/a", "/m/b") })
	o.wantOrder("a/empty", "b")
}

// TestFailingFileHoldsOnlyItsMarkers checks that a file that cannot be uploaded keeps its markers
// and its directory's new name out of the store, is reported, and delays no other directory,
// however many mutations wait for it.
func TestFailingFileHoldsOnlyItsMarkers(t *testing.T) {
	o := newOrderTest(t, 1, false)
	o.queue("bad/part", time.Second)
	repair := o.under.Break("bad/part", dfs.PermissionDenied)
	o.queue("bad/_SUCCESS", 0)
	o.queue("bad/other", time.Second)

	const waiters = 300 // more than a store has slots for
	refused := 0
	for range waiters {
		o.n.Go("rename", func() {
			c, err := o.c.Client(o.n)
			if err == nil && dfs.IsKind(c.Rename(context.Background(), "/m/bad", "/m/new"), dfs.UnderStore) {
				refused++
			}
		})
	}
	o.advance(2 * time.Second)

	o.queue("good/part", time.Second)
	o.step("finish another job", func(ctx context.Context) error {
		return o.write(ctx, "good/_SUCCESS", 0, dfs.WriteThrough)
	})
	o.wantOrder("bad/other", "good/part", "good/_SUCCESS")
	if refused > 0 {
		t.Errorf("the other job has waited until %d renames were refused", refused)
	}

	o.advance(30 * time.Second)
	if refused != waiters {
		t.Errorf("%d of %d renames were refused", refused, waiters)
	}
	o.wantAbsent("bad/_SUCCESS")
	o.wantAbsent("new")
	o.wantPersistStatus("behind a failing file", o.client, "/m", [3]int{0, 2, 0})

	repair()
	o.advance(time.Minute)
	o.wantOrder("bad/part", "bad/_SUCCESS")
}

// TestMarkerFollowsRewrittenFiles checks that a marker waits for the new content of failing files,
// which have new inodes.
func TestMarkerFollowsRewrittenFiles(t *testing.T) {
	o := newOrderTest(t, 1, false)
	const files = 6
	var repairs []func()
	for i := range files {
		o.queue(fmt.Sprint("out/part-", i), time.Second)
		repairs = append(repairs, o.under.Break(fmt.Sprint("out/part-", i), dfs.PermissionDenied))
	}
	o.queue("out/_SUCCESS", 0)
	o.advance(20 * time.Second)

	for i, repair := range repairs {
		repair()
		o.step("rewrite", func(ctx context.Context) error {
			return o.client.WriteFile(ctx, fmt.Sprint("/m/out/part-", i), make([]byte, (i+1)*5*slowBytesPerSecond),
				client.WithAtomic(), client.WithWriteType(dfs.WriteAsyncThrough))
		})
		o.advance(time.Second)
	}

	o.advance(2 * time.Minute)
	o.wantOrder(fmt.Sprint("out/part-", files-1), "out/_SUCCESS")
}

// TestBusyDirectoryDoesNotStarveMarker checks that a marker appears although its directory always
// has queued files: new ones, and a log that is rewritten faster than it can be uploaded.
func TestBusyDirectoryDoesNotStarveMarker(t *testing.T) {
	o := newOrderTest(t, 1, false)
	o.queue("out/log", 3*time.Second)
	o.queue("out/part", 3*time.Second)
	o.queue("out/_SUCCESS", 0)
	for i := range 20 {
		o.queue(fmt.Sprint("out/later-", i), 2*time.Second)
		o.queue("out/log", 3*time.Second)
		o.advance(500 * time.Millisecond)
	}

	o.wantAbsent("out/log")
	o.wantOrder("out/part", "out/_SUCCESS")
}

// TestPersistJobOrdersMarker checks that a job that persists cache-only output queues the data
// before the marker, although it is rate-limited and meets the marker first.
func TestPersistJobOrdersMarker(t *testing.T) {
	o := newOrderTest(t, 1, false)
	o.step("write", func(ctx context.Context) error {
		return errors.Join(
			o.write(ctx, "out/day=1/part", 5*time.Second, dfs.WriteMustCache),
			o.write(ctx, "out/_SUCCESS", 0, dfs.WriteMustCache))
	})

	j := o.waitForJob(o.submitJob(&proto.JobSpec{Kind: job.Persist, Paths: []string{"/m/out"}, MaxRequests: 1}))
	if j.State != proto.JobState_JOB_DONE {
		t.Fatalf("job = %v", j)
	}
	o.wantOrder("out/day=1/part", "out/_SUCCESS")
}
