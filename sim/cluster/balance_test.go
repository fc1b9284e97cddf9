package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestBalance checks that, after workers are added, a balance job moves each cached block to the
// worker that clients would now read it from, despite crashes and under-store errors. The job must
// keep the old replica until the new one exists, and must not change the number of replicas.
func TestBalance(t *testing.T) {
	const files = 20
	b := newTestCluster(t, 8, Config{Masters: 3, Workers: 4, Jobs: true})
	b.c.Workers[2].Crash()
	b.c.Workers[3].Crash()
	b.advance(40 * time.Second)
	b.write(0, files)

	b.step("write", func(ctx context.Context) error {
		return errors.Join(
			b.client.WriteFile(ctx, "/f-large", large(), inBlocks),
			b.client.WriteFile(ctx, "/f-twice", large(), inBlocks, client.WithReplication(2, 0)),
			b.client.WriteFile(ctx, "/unpersisted", large(), inBlocks, client.WithWriteType(dfs.WriteMustCache)),
			b.client.WriteFile(ctx, "/uncached", data(0), client.WithWriteType(dfs.WriteThrough)))
	})

	b.advance(10 * time.Second)
	b.restart(-1, 2, 3)
	b.advance(10 * time.Second)

	asMany := func(what string) {
		t.Helper()
		for i := range files {
			b.wantReplicas(what, name(i), 1)
		}
		b.wantReplicas(what, "/f-large", 1)
		b.wantReplicas(what, "/f-twice", 2)
		b.wantReplicas(what, "/unpersisted", 1)
		b.wantReplicas(what, "/uncached", 0)
	}

	b.setStoreFaults(store.Faults{Down: true})
	for range 2 {
		b.step("balance during an under-store outage", func(ctx context.Context) error {
			s, err := b.client.Stat(ctx, "/f-large", client.WithoutSync())
			if err != nil {
				return err
			}

			if _, _, err := jobclient.For(b.client.As(dfs.Identity{User: "ann"})).Balance(ctx, s, 0,
				nil); !dfs.IsKind(err,
				dfs.PermissionDenied) {
				t.Errorf("Balance without write permission = %v, want PermissionDenied", err)
			}

			if _, settled, _ := jobclient.For(b.client).Balance(ctx, s, 0, nil); settled {
				t.Error("Balance reported completion during the outage")
			}
			return nil
		})
		b.advance(3 * time.Second)
	}

	b.setStoreFaults(store.Faults{})
	asMany("after the outage")

	b.setStoreFaults(store.Faults{Errors: 0.2})
	spec := &proto.JobSpec{Kind: job.Balance, Paths: []string{"/"}}
	id := b.submitJobAs(b.client, spec)
	b.advance(2 * time.Second)
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.c.Workers[3].Crash()
	b.advance(time.Second)
	b.restart(leader, 3)
	if j := b.waitForJob(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done != files+4 {
		t.Fatalf("job = %v, want it done", j)
	}

	b.setStoreFaults(store.Faults{})
	asMany("balanced")
	if n := b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/f*"}}) + b.runJob(spec); n != 0 {
		t.Errorf("%d bytes were still on the wrong workers", n)
	}
	if n := b.c.Master(b.c.Leader()).Gauges()["jobs_done_total"](); n < 3 {
		t.Errorf("jobs_done_total = %v, want at least 3", n)
	}
	b.read(files)
}

// TestBalanceKeepsRequestedReplicas checks that balancing a file that is cached everywhere keeps as
// many replicas as the job or the file requires, and fetches nothing.
func TestBalanceKeepsRequestedReplicas(t *testing.T) {
	b := newTestCluster(t, 8, Config{Masters: 1, Workers: 4, Jobs: true})
	b.step("write", func(ctx context.Context) error {
		return b.client.WriteFile(ctx, "/f", data(0), client.WithReplication(2, 0))
	})
	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/f"}, Replicas: 4})

	for _, test := range []struct {
		requested int32
		want      int
	}{{9, 4}, {3, 3}, {1, 2}} {
		if n := b.runJob(&proto.JobSpec{Kind: job.Balance, Paths: []string{"/f"}, Replicas: test.requested}); n != 0 {
			t.Errorf("%+v: %d bytes were fetched", test, n)
		}
		b.wantReplicas("balanced", "/f", test.want)
	}
}

// newUnbalancedCluster returns a cluster in which all of /d/f is on the first worker and three more
// workers have just joined.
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
	b.restart(-1, 1, 2, 3)
	b.advance(10 * time.Second)
	return b
}

// blocksOnWorkers counts the blocks in the workers' stores, independently of the master's block
// map.
func (b *testCluster) blocksOnWorkers() (n int) {
	for i := range b.c.Workers {
		n += b.c.Worker(i).Store().NumBlocks()
	}
	return n
}

// startBalance submits a balance job and returns while both the new and the old replicas exist.
func (b *testCluster) startBalance() (id uint64) {
	b.t.Helper()
	before := b.blocksOnWorkers()
	id = b.submitJobAs(b.client, &proto.JobSpec{Kind: job.Balance, Paths: []string{"/d"}})
	b.advance(time.Second)
	if b.blocksOnWorkers() <= before {
		b.t.Fatal("no block has two replicas")
	}
	return id
}

func (b *testCluster) wantContent(p dfs.Path, want []byte) {
	b.t.Helper()
	b.step("read", func(ctx context.Context) error {
		got, err := b.client.ReadFile(ctx, string(p))
		if err == nil && !bytes.Equal(got, want) {
			return fmt.Errorf("%s has %d bytes that differ from the %d written", p, len(got), len(want))
		}
		return err
	})
}

// TestBalanceConcurrentChange checks that a balance job succeeds, and neither leaks nor loses a
// block, when the file changes after the new replicas are created and before the old ones are
// dropped.
func TestBalanceConcurrentChange(t *testing.T) {
	type change = func(context.Context, *client.Client) error
	overwrite := func(as dfs.WriteType) change {
		return func(ctx context.Context, c *client.Client) error {
			return c.WriteFile(ctx, "/d/f", data(1), client.WithOverwrite(), client.WithWriteType(as))
		}
	}

	for what, test := range map[string]struct {
		change change
		// blocks is the expected number of blocks on all workers. It is -1 if the number is
		// unpredictable because an overwritten version may remain cached.
		blocks  int
		content []byte
	}{
		"overwritten":              {overwrite(dfs.WriteCacheThrough), -1, data(1)},
		"overwritten in the cache": {overwrite(dfs.WriteMustCache), -1, data(1)},
		"removed": {change: func(ctx context.Context, c *client.Client) error {
			return c.Remove(ctx, "/d/f", client.RemoveOptions{})
		}},
		"replaced by a directory": {change: func(ctx context.Context, c *client.Client) error {
			return errors.Join(c.Remove(ctx, "/d/f", client.RemoveOptions{}), c.Mkdir(ctx, "/d/f"))
		}},
		"freed": {content: large(), change: func(ctx context.Context, c *client.Client) error {
			_, err := c.Free(ctx, "/d/f", false, false)
			return err
		}},
		"replication increased": {blocks: 18, content: large(), change: func(
			ctx context.Context, c *client.Client,
		) error {
			return c.SetAttr(ctx, "/d/f", client.Attributes{ReplicationMin: new(int32(3))})
		}},
	} {
		t.Run(what, func(t *testing.T) {
			b := newUnbalancedCluster(t)
			id := b.startBalance()
			b.step("change", func(ctx context.Context) error { return test.change(ctx, b.client) })
			if j := b.waitForJob(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done+j.Counts.Vanished != 1 ||
				(j.Counts.Vanished == 1) != (what == "removed") {
				t.Fatalf("job = %v, want it done", j)
			}

			b.advance(time.Minute)
			if test.blocks < 0 {
				b.wantReplicas("the new content", "/d/f", 1)
			} else if b.blocksOnWorkers() != test.blocks {
				t.Errorf("workers have %d blocks, want %d", b.blocksOnWorkers(), test.blocks)
			}

			if test.content != nil {
				b.wantContent("/d/f", test.content)
			}
		})
	}
}

// TestBalanceSourceWorkerDies checks that the job finishes even if a worker dies permanently before
// dropping its replicas.
func TestBalanceSourceWorkerDies(t *testing.T) {
	b := newUnbalancedCluster(t)
	id := b.startBalance()
	b.c.Workers[0].Crash()
	if j := b.waitForJob(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done != 1 {
		t.Fatalf("job = %v, want it done", j)
	}
	b.wantContent("/d/f", large())
}

// TestBalanceStaleStatus checks that Balance fails with Stale, and fetches nothing, if the
// FileStatus passed to it has a smaller length than the file now has.
func TestBalanceStaleStatus(t *testing.T) {
	b := newUnbalancedCluster(t)
	b.step("balance", func(ctx context.Context) error {
		s, err := b.client.Stat(ctx, "/d/f")
		if err != nil {
			return err
		}
		s.Length = 0
		if n, settled, err := jobclient.For(b.client).Balance(ctx, s, 0, nil); n != 0 || settled ||
			!dfs.IsKind(err, dfs.Stale) {
			t.Errorf("%d bytes, settled %v, %v", n, settled, err)
		}
		return nil
	})
}

// TestExcessReplicasAfterWorkerReturns checks that replicas created while a worker was unreachable
// are dropped when it returns, even though no client accesses the file.
func TestExcessReplicasAfterWorkerReturns(t *testing.T) {
	b := newTestCluster(t, 6, Config{Masters: 1, Workers: 3, Jobs: true})
	b.step("write", func(ctx context.Context) error {
		return b.client.WriteFile(ctx, "/f", large(), inBlocks, client.WithReplication(2, 2))
	})
	b.advance(30 * time.Second)
	b.c.Workers[0].Pause()
	b.advance(90 * time.Second)
	if b.blocksOnWorkers() <= 12 {
		t.Fatal("no blocks were re-replicated")
	}

	b.c.Workers[0].Resume()
	b.advance(time.Minute)
	if b.blocksOnWorkers() != 12 {
		t.Errorf("workers have %d blocks, want two replicas of each of six", b.blocksOnWorkers())
	}
	b.wantReplicas("in the end", "/f", 2)
}
