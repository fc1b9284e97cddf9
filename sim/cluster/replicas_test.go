package cluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

func (b *testCluster) submitJobAs(c *client.Client, spec *proto.JobSpec) (id uint64) {
	b.t.Helper()
	b.step("submit", func(ctx context.Context) error {
		j, err := admin.For(c).SubmitJob(ctx, spec)
		id = j.GetId()
		return err
	})
	return id
}

// runJob runs a job to completion, waits for block reports, and returns the number of bytes
// transferred.
func (b *testCluster) runJob(spec *proto.JobSpec) int64 {
	b.t.Helper()
	j := b.waitForJob(b.submitJobAs(b.client, spec))
	if j.State != proto.JobState_JOB_DONE {
		b.t.Fatalf("job = %v, want it done", j)
	}
	b.advance(3 * time.Second)
	return j.Counts.Bytes
}

// checkReplicas returns an error unless every block of p has exactly want replicas.
func (b *testCluster) checkReplicas(ctx context.Context, p dfs.Path, want int) error {
	blocks, err := b.client.Locate(ctx, string(p))
	for i, l := range blocks {
		if len(l.Workers) != want {
			return fmt.Errorf("block %d of %s is on %v, want %d workers", i, p, l.Workers, want)
		}
	}
	return err
}

func (b *testCluster) wantReplicas(what string, p dfs.Path, want int) {
	b.t.Helper()
	b.step(what, func(ctx context.Context) error { return b.checkReplicas(ctx, p, want) })
}

// large returns data that fills six blocks when written with the option inBlocks. With several
// blocks, a worker may have to keep some blocks of the file and drop others.
func large() []byte { return bytes.Repeat([]byte("0123456"), 6<<20/7) }

var inBlocks = client.WithBlockSize(1 << 20)

// TestExcessReplicasAreDropped checks that replicas beyond a file's maximum replication are
// dropped, and that the remaining ones are on the workers that clients read from. Neither a job nor
// a policy may exceed the maximum.
func TestExcessReplicasAreDropped(t *testing.T) {
	b := newTestCluster(t, 6, Config{Masters: 1, Workers: 4, Jobs: true})
	b.step("write", func(ctx context.Context) error { return b.client.WriteFile(ctx, "/f", large(), inBlocks) })
	load := &proto.JobSpec{Kind: job.Load, Paths: []string{"/f"}, Replicas: 4}
	b.runJob(load)
	b.wantReplicas("without a limit", "/f", 4)
	b.step("limit", func(ctx context.Context) error {
		return b.client.SetAttr(ctx, "/f", client.Attributes{ReplicationMax: new(int32(2)), Pinned: new(true)})
	})
	b.advance(20 * time.Second)
	b.wantReplicas("with a limit", "/f", 2)
	if n := b.runJob(load); n != 0 {
		t.Errorf("the load job fetched %d bytes, want 0", n)
	}

	b.step("add policy", func(ctx context.Context) error {
		_, err := admin.For(b.client).PutPolicy(ctx,
			&proto.Policy{Name: "many", Pattern: "/f", Replicas: new(int32(3))}, "")
		return err
	})

	b.advance(10 * time.Second)
	b.step("read", func(ctx context.Context) error {
		if s, err := b.client.Stat(ctx, "/f"); err != nil || s.ReplicationMin != 2 {
			return fmt.Errorf("status under the policy: %+v, %w", s, err)
		}
		if got, err := b.client.ReadFile(ctx, "/f"); err != nil || !bytes.Equal(got, large()) {
			return fmt.Errorf("%d bytes, %w", len(got), err)
		}
		return b.checkReplicas(ctx, "/f", 2)
	})
}

// TestUnpersistedReplicasAreKept checks that an unpersisted block keeps all replicas until it is
// persisted, even if a worker is instructed to drop it.
func TestUnpersistedReplicasAreKept(t *testing.T) {
	b := newTestCluster(t, 6, Config{Masters: 1, Workers: 3, Jobs: true})
	b.step("write", func(ctx context.Context) error {
		if err := b.client.WriteFile(ctx, "/f", data(0), client.WithWriteType(dfs.WriteMustCache),
			client.WithReplication(0, 1)); err != nil {
			return err
		}

		s, err := b.client.Stat(ctx, "/f")
		if err != nil {
			return err
		}

		_, err = jobclient.For(b.client).Replicate(ctx, s, 3)
		b.c.Workers[0].Go("drop", func() { b.c.Worker(0).Store().DropReplicas(s.File(), []uint32{0}) })
		return err
	})

	b.advance(30 * time.Second)
	b.wantReplicas("before it is persisted", "/f", 3)
	b.runJob(&proto.JobSpec{Kind: job.Persist, Paths: []string{"/f"}})
	b.advance(5 * time.Second)
	b.wantReplicas("after", "/f", 1)
}

// blocksOnWorkers counts the blocks in the workers' stores, independently of the master's block
// map.
func (b *testCluster) blocksOnWorkers() (n int) {
	for i := range b.c.Workers {
		n += b.c.Worker(i).Store().NumBlocks()
	}
	return n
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
