package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// copyEverywhere gives an extra copy of a file of one page to each worker that lacks it.
func (b *testCluster) copyEverywhere(path string, data []byte) {
	b.step("copy", func(ctx context.Context) error {
		s, err := b.client.Stat(ctx, path)
		if err != nil {
			return err
		}

		ref := &blockstore.Ref{
			File: s.File(), Length: s.Length, BlockSize: s.BlockSize, Persisted: true, Pinned: s.Pinned, Extra: true,
		}
		for i, n := range b.c.Workers {
			n.Go("fill", func() { b.c.Worker(i).Store().Fill(context.Background(), ref, 0, data) })
		}
		return nil
	})
}

// wantExtraCopies waits for repairs and commands, and counts the workers with extra copies.
func (b *testCluster) wantExtraCopies(after string, want int) {
	b.t.Helper()
	b.advance(20 * time.Second)

	got := 0
	for i := range b.c.Workers {
		if b.c.Worker(i).Store().Counters.ExtraBytes.Load() > 0 {
			got++
		}
	}
	if got != want {
		b.t.Fatalf("after %s: %d workers have extra copies, want %d", after, got, want)
	}
}

// TestExtraCopiesAreNotReplicas checks that the leader counts no extra copy, but reaches them all
// in a cluster that is too large for its lookups.
func TestExtraCopiesAreNotReplicas(t *testing.T) {
	const workers = placement.SmallCluster + 4
	for _, size := range []int{100, dfs.PageSizeBytes} {
		b := newTestCluster(t, 1, Config{Workers: workers, Jobs: true})
		b.advance(15 * time.Second)
		data := make([]byte, size)

		for _, spec := range []*proto.JobSpec{{Kind: job.Consistency, Data: true, Repair: true}, {Kind: job.Free}} {
			spec.Paths = []string{"/" + spec.Kind}
			b.step("write", func(ctx context.Context) error { return b.client.WriteFile(ctx, spec.Paths[0], data) })
			b.copyEverywhere(spec.Paths[0], data)
			b.wantExtraCopies("copying", workers-1)
			b.runJob(spec)
			b.wantExtraCopies(spec.Kind, 0)
		}

		const path = "/" + job.Consistency
		b.copyEverywhere(path, data)
		b.step("pin", func(ctx context.Context) error {
			return b.client.SetAttr(ctx, path, client.Attributes{Pinned: new(true), ReplicationMin: new(int32(3))})
		})
		b.wantExtraCopies("setting a minimum", workers-3)
		b.wantReplicas("with extra copies", path, 3)

		b.step("remove", func(ctx context.Context) error { return b.client.Remove(ctx, path, client.RemoveOptions{}) })
		b.wantExtraCopies("removing", 0)
	}
}
