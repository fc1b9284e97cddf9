//go:build e2e

package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

// TestOrdinaryFilesAreNotTracked checks which files the leader tracks, however they were cached,
// and that it can still measure and free the others.
func TestOrdinaryFilesAreNotTracked(t *testing.T) {
	for _, workers := range []int{3, 3 * placement.SmallCluster} {
		b := newTestCluster(t, 1, Config{Masters: 3, Workers: workers, Jobs: true})
		b.step("write", func(ctx context.Context) (err error) {
			for i, writeType := range []dfs.WriteType{dfs.WriteCacheThrough, dfs.WriteAsyncThrough, dfs.WriteThrough} {
				opts := []client.CreateOption{inBlocks, client.WithParents(), client.WithWriteType(writeType)}
				err = errors.Join(err, b.client.WriteFile(ctx, fmt.Sprint("/d/large", i), large(), opts...),
					b.client.WriteFile(ctx, fmt.Sprint("/d/small", i), []byte("x"), opts...))
			}
			return err
		})

		b.advance(15 * time.Second)
		b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/d"}, Replicas: 3})

		const blocks = 3 * (6 + 1)
		b.wantBlocks("caching", 0, 3*blocks)
		if got, uncertain := b.cachedBytes(); got != int64(3*(len(large())+1)) || uncertain {
			t.Errorf("%d workers: %d bytes are cached, uncertain: %v", workers, got, uncertain)
		}

		set := func(a client.Attributes) {
			a.Recursive = true
			b.step("set", func(ctx context.Context) error { return b.client.SetAttr(ctx, "/d", a) })
		}
		set(client.Attributes{Pinned: new(true)})
		b.wantBlocks("pinning", 0, 3*blocks)
		set(client.Attributes{Pinned: new(false), ReplicationMin: new(int32(2))})
		b.wantBlocks("setting a minimum", blocks, 3*blocks)

		b.c.CrashMaster(b.c.Leader())
		b.advance(2 * time.Minute)
		b.wantBlocks("a failover", blocks, 3*blocks)
		set(client.Attributes{ReplicationMin: new(int32(0))})
		b.wantBlocks("clearing the minimum", 0, 3*blocks)

		b.runJob(&proto.JobSpec{Kind: job.Free, Paths: []string{"/d/small*"}})
		b.wantBlocks("freeing", 0, 3*(blocks-3))
		b.step("remove", func(ctx context.Context) error {
			return b.client.Remove(ctx, "/d", client.RemoveOptions{Recursive: true})
		})
		b.wantBlocks("removing", 0, 0)
	}
}
