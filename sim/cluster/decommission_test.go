package cluster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// waitForDecommission polls a decommissioning worker's status, across failovers, until want returns
// true.
func (b *testCluster) waitForDecommission(
	id string, want func(*proto.DecommissioningWorker) bool,
) (last *proto.DecommissioningWorker) {
	b.t.Helper()
	for range 120 {
		b.step("get decommission status", func(ctx context.Context) error {
			all, err := admin.For(b.client).Decommission(ctx)
			for _, w := range all {
				if w.Id == id {
					last = w
				}
			}
			return err
		})

		if last != nil && want(last) {
			return last
		}
		b.advance(time.Second)
	}

	b.t.Fatalf("timed out at %v; worker status: %v", b.w.Sched.Elapsed(), last)
	return nil
}

func (b *testCluster) decommission(workers ...string) {
	b.t.Helper()
	b.step("decommission", func(ctx context.Context) error {
		_, err := admin.For(b.client).Decommission(ctx, workers...)
		return err
	})
}

// writeUnpersisted writes ASYNC_THROUGH files. Every second file has two replicas.
func (b *testCluster) writeUnpersisted(from, to int) {
	b.t.Helper()
	b.step("write", func(ctx context.Context) error {
		for i := from; i < to; i++ {
			if err := b.client.WriteFile(ctx, string(name(i)), data(i), client.WithWriteType(dfs.WriteAsyncThrough),
				client.WithDurableReplicas(int32(1+i%2))); err != nil {
				return err
			}
		}
		return nil
	})
}

// slowCommitStore is an under store that takes a second to commit a file. The fault verySlow
// stretches that to about 15 minutes, during which only workers have the data.
var (
	slowCommitStore = store.Model{Latency: store.Latencies{store.Commit: {Median: time.Second, P99: time.Second}}}
	verySlow        = store.Faults{Slow: 1000}
)

func canStop(w *proto.DecommissioningWorker) bool { return w.Ready }

// TestDecommissionTooFewWorkers checks that decommissioning keeps the data and reports the reason
// when too few workers remain, and resumes automatically once it can. A recommissioned worker must
// accept writes again.
func TestDecommissionTooFewWorkers(t *testing.T) {
	b := newTestCluster(t, 7, Config{Workers: 2, Jobs: true, WorkerBytes: 8 << 20, Store: slowCommitStore})
	if err := b.c.Store.SetFaults(verySlow); err != nil {
		t.Fatal(err)
	}

	b.writeUnpersisted(0, 40) // every second file is on both workers
	id, other := string(b.c.Worker(0).ID()), string(b.c.Worker(1).ID())
	problem := func(w *proto.DecommissioningWorker) bool { return w.Problem != "" }
	b.decommission(id)
	if w := b.waitForDecommission(id, problem); w.Ready || w.Files == 0 ||
		!strings.Contains(w.Problem, "start more workers") {
		t.Errorf("too few workers: %v", w)
	}

	b.advance(10 * time.Second)
	// Files with one replica must move to the other worker, even though files with two cannot.
	for i := range 40 {
		blocks := []dfs.BlockLocation(nil)
		b.step("locate", func(ctx context.Context) (err error) {
			blocks, err = b.client.Locate(ctx, string(name(i)))
			return err
		})
		if len(blocks) != 1 || !slices.Contains(blocks[0].Workers, dfs.WorkerID(other)) {
			t.Errorf("%s is at %v", name(i), blocks)
		}
	}

	b.decommission(other)
	b.advance(15 * time.Second)
	b.read(40) // both workers are decommissioning
	b.step("recommission one", func(ctx context.Context) error {
		_, err := admin.For(b.client).Recommission(ctx, other)
		return err
	})

	b.step("remove", func(ctx context.Context) error {
		for i := 1; i < 40; i += 2 {
			if err := b.client.Remove(ctx, string(name(i)), client.RemoveOptions{}); err != nil {
				return err
			}
		}
		return nil
	})

	b.waitForDecommission(id, canStop)
	b.step("recommission both", func(ctx context.Context) error {
		left, err := admin.For(b.client).Recommission(ctx, id)
		if len(left) != 0 {
			t.Errorf("%v are still decommissioning", left)
		}
		return err
	})

	b.advance(2 * time.Second)
	b.writeUnpersisted(1, 2) // This write needs two replicas, so both workers must accept writes again.
}

// TestDecommissionNoFreeSpace checks that decommissioning keeps the data and reports the reason
// when the other workers are full, and finishes once space is freed.
func TestDecommissionNoFreeSpace(t *testing.T) {
	b := newTestCluster(t, 3, Config{Workers: 2, Jobs: true, WorkerBytes: 16 << 20})
	written := 0
	b.step("fill the workers", func(ctx context.Context) error {
		for ; ; written++ {
			bounded, cancel := b.n.WithTimeout(ctx, 3*time.Second)
			err := b.client.WriteFile(bounded, string(name(written)), bytes.Repeat(data(written), 20),
				client.WithWriteType(dfs.WriteMustCache))
			cancel()
			if err != nil && written < 10 {
				return err
			}
			if err != nil {
				return nil
			}
		}
	})

	id := string(b.c.Worker(0).ID())
	b.decommission(id)

	if w := b.waitForDecommission(id, func(w *proto.DecommissioningWorker) bool {
		return w.Problem != ""
	}); w.Ready || !strings.Contains(w.Problem, "no other worker has room") {
		t.Errorf("the others are full: %v", w)
	}

	b.step("free space", func(ctx context.Context) error {
		for i := range written / 2 {
			if err := b.client.Remove(ctx, string(name(i)), client.RemoveOptions{}); err != nil {
				return err
			}
		}
		return nil
	})

	b.waitForDecommission(id, canStop)
	b.c.Workers[0].Crash()
	b.c.Workers[0].Wipe()

	b.step("read", func(ctx context.Context) error {
		for i := written / 2; i < written; i++ {
			if got, err := b.client.ReadFile(ctx, string(name(i))); err != nil ||
				!bytes.Equal(got, bytes.Repeat(data(i), 20)) {
				return fmt.Errorf("%s: %d bytes, %w", name(i), len(got), err)
			}
		}
		return nil
	})
}
