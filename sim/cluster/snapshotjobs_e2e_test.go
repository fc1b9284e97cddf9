//go:build e2e

package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/repository"
)

// TestSnapshotJobSurvives kills the leader and all executors, and changes files that the job has
// synced but not reached. The result must equal that of an undisturbed job. The directory has more
// subdirectories than a walk remembers.
func TestSnapshotJobSurvives(t *testing.T) {
	r := newSnapshotRig(t, 3, false, 9000, 2)
	id := r.start("v1", slowCopies)
	r.awaitFiles(id, 1)
	leader := r.c.Leader()
	r.c.CrashMaster(leader)
	for _, w := range r.c.Workers {
		w.Crash()
	}

	r.putObjects(7, "data/4499/f008999")
	r.step("remove", func(ctx context.Context) error { return r.c.Store.On(r.n).Remove(ctx, "data/4499/f008998") })
	r.restart(leader, 0, 1, 2)

	first := r.finish(id)
	second := r.create("v2", withCopies)
	if first.Files != 8999 || first.Digest != second.Digest || second.CopiedBytes+second.NewManifestBytes != 0 {
		t.Errorf("first = %+v\nsecond = %+v", first, second)
	}
	if done := r.waitForJob(id).Counts.Done; done != first.Files {
		t.Errorf("the job has recorded %d files, so it has started over", done)
	}
}

// TestSnapshotJobSharesChunks changes one directory of 1,000 between two snapshots of a bucket.
func TestSnapshotJobSharesChunks(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 20_000, 20)
	first := r.create("v1", admin.SnapshotOptions{})
	if first.Files != 20_000 || first.Directories != 1000 || first.Protection != "versions" {
		t.Fatalf("first = %+v", first)
	}

	r.putObjects(7, "data/0500/f010000", "data/0500/new")
	before := r.c.Store.Counts().Requests
	second := r.create("v2", admin.SnapshotOptions{})
	requests := r.c.Store.Counts().Requests - before // This store needs a listing for each directory.
	t.Logf("%d of %d bytes are new, after %d requests", second.NewManifestBytes, second.ManifestBytes, requests)
	if second.NewManifestBytes == 0 || second.NewManifestBytes*20 > second.ManifestBytes || requests > 1300 {
		t.Error("want under 5% new bytes, and at most 1,300 requests")
	}

	var changes []string
	r.step("diff", func(ctx context.Context) (failed error) {
		for c, err := range r.api.DiffSnapshots(ctx, "/data", "v1", "v2") {
			changes = append(changes, c.Change+" "+c.Path)
			failed = err
		}
		return failed
	})

	if !slices.Equal(changes, []string{"modified 0500/f010000", "added 0500/new"}) {
		t.Errorf("changes = %q", changes)
	}

	r.wantDamage("v1")
	r.c.Store.ExpireVersions("")
	r.wantDamage("v1", "GONE 0500/f010000")
	r.remove("v1")
	r.wantDamage("v2")
	r.remove("v2")
	r.wantNoRepository()
}

// TestSnapshotJobLosesLock checks that a sweep spares a creation until its lock expires, and that
// the creation then notices the loss.
func TestSnapshotJobLosesLock(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 9000, 9000)
	prune := admin.SnapshotOptions{}.Job(job.PruneSnapshots, "/data", "")
	id := r.start("v1", slowCopies)
	r.awaitFiles(id, 1)
	r.control(id, proto.ControlJobRequest_PAUSE)
	r.wantFailure(r.submitJob(prune), dfs.Conflict, "being created")

	r.advance(repository.LockLifetime + time.Minute)
	r.finish(r.submitJob(prune))
	r.wantNoRepository()

	r.control(id, proto.ControlJobRequest_RESUME)
	if got := r.finish(id); got.Files != 9000 || len(got.Warnings) != 1 {
		t.Errorf("snapshot = %+v, want all files, and a warning of the restart", got)
	}
	r.wantDamage("v1")
}
