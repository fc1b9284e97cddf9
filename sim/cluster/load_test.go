package cluster

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// writeUncached writes files of 1 MiB to the directory /d of the under store.
func (b *testCluster) writeUncached(files int) {
	b.t.Helper()
	for i := range files {
		b.step("write", func(ctx context.Context) error {
			return b.client.WriteFile(ctx, fmt.Sprint("/d/", i), bytes.Repeat([]byte{byte(i)}, 1<<20),
				client.WithWriteType(dfs.WriteThrough), client.WithParents())
		})
	}
}

// TestLoadWithTooManyReplicas checks that a load makes one replica per worker, and says so once.
func TestLoadWithTooManyReplicas(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 2, Jobs: true})
	b.writeUncached(3)

	j := b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/d"}, Replicas: 3}))
	if j.State != proto.JobState_JOB_DONE || len(j.Problems) != 1 ||
		!strings.Contains(j.Problems[0], "2 of 3 replicas") {
		t.Errorf("job = %v, want it done with one warning", j)
	}
	b.wantReplicas("after the load", "/d/0", 2)
}

// TestLoadIntoFullCache checks that a load fails with the number of files that did not stay cached.
func TestLoadIntoFullCache(t *testing.T) {
	const files = 40
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, WorkerBytes: 24 << 20, Jobs: true})
	b.writeUncached(files)
	j := b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/d"}}))

	var cached int64
	b.step("list", func(ctx context.Context) error {
		for s, err := range b.client.List(ctx, "/d", client.WithLocations()) {
			if err != nil {
				return err
			}
			cached += s.CachedBytes / s.Length
		}
		return nil
	})

	if !dfs.IsKind(admin.JobError(j), dfs.NoSpace) || !strings.Contains(j.Reason, "evicted") ||
		j.Counts.Done != cached || j.Counts.Failed != files-cached {
		t.Errorf("job = %v, but %d files are cached", j, cached)
	}
}

// TestLoadLargerThanCache checks that a load does not keep fetching a file that evicts itself.
func TestLoadLargerThanCache(t *testing.T) {
	const size = 40 << 20
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, WorkerBytes: 24 << 20, Jobs: true})
	b.step("write", func(ctx context.Context) error {
		return b.client.WriteFile(ctx, "/large", make([]byte, size), client.WithWriteType(dfs.WriteThrough))
	})

	j := b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/large"}}))
	if !dfs.IsKind(admin.JobError(j), dfs.NoSpace) || j.Counts.Bytes > 4*size || j.Counts.Failed != 1 {
		t.Errorf("job = %v, want NoSpace after at most %d bytes", j, 4*size)
	}
}

// TestStalledJobIsAProblem checks that the leader reports a job that no executor runs, until it
// ends.
func TestStalledJobIsAProblem(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1})
	b.writeUncached(1)
	id := b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/d"}})

	check := func(want bool) {
		b.advance(job.StallTime + 5*time.Second)
		b.step("report", func(ctx context.Context) error {
			masters := admin.NewMasters(b.n, b.c.Addresses(), time.Minute)
			defer masters.Close()

			r, err := masters.Report(ctx)
			if err == nil && strings.Contains(fmt.Sprint(r.Problems), "no worker runs job tasks") != want {
				t.Errorf("the problems are %q", r.Problems)
			}
			return err
		})
	}

	check(true)
	b.step("cancel", func(ctx context.Context) error {
		_, err := admin.For(b.client).ControlJob(ctx, id, proto.ControlJobRequest_CANCEL)
		return err
	})
	check(false)
}
