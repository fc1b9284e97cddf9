//go:build e2e

package node

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// await waits until a job has finished.
func await(t testing.TB, cl *client.Client, id uint64) *proto.Job {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	for {
		j, err := admin.For(cl).Job(ctx, id)
		if err != nil {
			t.Fatal(err)
		}
		if j.Finished != 0 {
			return j
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func submit(t testing.TB, cl *client.Client, spec *proto.JobSpec) *proto.Job {
	t.Helper()
	j, err := admin.For(cl).SubmitJob(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// underFiles writes n files of the given length directly to dir in the under store.
func underFiles(t testing.TB, c *Cluster, dir string, n, length int) {
	t.Helper()
	for i := range n {
		p := filepath.Join(c.Dir, "under", dir, fmt.Sprintf("d%d", i%7), fmt.Sprintf("f%04d", i))
		if err := os.MkdirAll(filepath.Dir(p), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(p, bytes.Repeat([]byte{byte(i)}, length), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// TestLoadJob checks that a load job caches every file on the requested number of workers, and that
// a second job has nothing to do.
func TestLoadJob(t *testing.T) { testenv.Virtual(t, testLoadJob) }

func testLoadJob(t *testing.T) {
	c, cl := start(t, 1, 2)
	underFiles(t, c, "data", 200, 3000)
	j := await(t, cl, submit(t, cl, &proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}, Replicas: 2}).Id)
	if j.State != proto.JobState_JOB_DONE || j.Counts.Done != 200 || j.Counts.Found != 200 ||
		j.Counts.Bytes != 2*200*3000 {
		t.Fatalf("the job ended as %v", j)
	}

	var held int64
	for _, w := range c.workers {
		held += w.worker.Fetcher().Counters.BytesFetched.Load() + w.worker.Peers().ReceivedBytes.Load()
	}

	if held != 2*200*3000 {
		t.Errorf("workers fetched %d bytes", held)
	}

	j = await(t, cl, submit(t, cl, &proto.JobSpec{Kind: job.Load, Paths: []string{"/data/d[0-2]/*"}}).Id)
	if j.State != proto.JobState_JOB_DONE || j.Counts.Unchanged != j.Counts.Done || j.Counts.Bytes != 0 ||
		j.Counts.Found != 87 {
		t.Errorf("the second job ended as %v", j)
	}

	for _, bad := range []*proto.JobSpec{
		{Kind: job.Load, Paths: []string{"/missing"}}, {Kind: job.Load, Paths: []string{"/missing/*"}},
	} {
		if _, err := admin.For(cl).SubmitJob(t.Context(), bad); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("%v: %v", bad, err)
		}
	}
}

// TestJobsActForTheirOwners checks that a job has its owner's permissions, reports the files that
// it cannot access and processes the others.
func TestJobsActForTheirOwners(t *testing.T) { testenv.Virtual(t, testJobsActForTheirOwners) }

func testJobsActForTheirOwners(t *testing.T) {
	_, root := start(t, 1, 1)
	ctx := t.Context()
	for _, p := range []dfs.Path{"/tree/open/a", "/tree/open/b", "/tree/closed/c", "/tree/z"} {
		if err := root.WriteFile(ctx, string(p), []byte(p), client.WithParents()); err != nil {
			t.Fatal(err)
		}
	}

	for p, mode := range map[dfs.Path]uint32{"/tree/closed": 0o700, "/tree/open/b": 0o600, "/": 0o777} {
		if err := root.SetAttr(ctx, string(p), client.Attributes{Mode: &mode}); err != nil {
			t.Fatal(err)
		}
	}

	ann := root.As(dfs.Identity{User: "daemon", Groups: []string{"daemon"}})
	j := await(t, ann, submit(t, ann, &proto.JobSpec{Kind: job.Copy, Paths: []string{"/tree"}, Target: "/mine"}).Id)
	if j.State != proto.JobState_JOB_FAILED || j.Counts.Done != 2 || j.Counts.Failed != 2 || len(j.Problems) != 2 ||
		!strings.Contains(j.Problems[0]+j.Problems[1], "/tree/closed") ||
		!strings.Contains(j.Problems[0]+j.Problems[1], "/tree/open/b") {
		t.Errorf("the job ended as %v", j)
	}

	if got, err := ann.ReadFile(ctx, "/mine/open/a"); err != nil || string(got) != "/tree/open/a" {
		t.Errorf("the copy is %q, %v", got, err)
	}
	if s, err := root.Stat(ctx, "/mine/z"); err != nil || s.Owner != "daemon" {
		t.Errorf("the copy is %+v, %v", s, err)
	}
	if _, err := admin.For(ann).SubmitJob(ctx,
		&proto.JobSpec{Kind: job.Load, Paths: []string{"/tree/closed/c"}}); !dfs.IsKind(err, dfs.PermissionDenied) {
		t.Errorf("a job on a path that its owner may not see: %v", err)
	}

	mine := submit(t, ann, &proto.JobSpec{Kind: job.Free, Paths: []string{"/mine"}})
	if _, err := admin.For(root.As(dfs.Identity{User: "bin"})).ControlJob(ctx, mine.Id,
		proto.ControlJobRequest_CANCEL); !dfs.IsKind(err, dfs.PermissionDenied) {
		t.Errorf("canceling another user's job: %v", err)
	}
}

// TestSyncJob checks that a copy with Delete makes the target equal to the source, but removes
// nothing if the source is empty.
func TestSyncJob(t *testing.T) { testenv.Virtual(t, testSyncJob) }

func testSyncJob(t *testing.T) {
	c, cl := start(t, 1, 2)
	ctx := t.Context()
	underFiles(t, c, "data", 50, 100)
	underFiles(t, c, "copy/old", 10, 100)

	spec := &proto.JobSpec{
		Kind: job.Copy, Paths: []string{"/data"}, Target: "/copy", Delete: true, Verify: true, DryRun: true,
	}
	old := func() bool {
		_, err := os.Stat(filepath.Join(c.Dir, "under", "copy", "old"))
		return err == nil
	}
	for _, step := range []struct {
		dry                      bool
		done, unchanged, removed int64
		planned                  int
	}{
		{true, 50, 0, 18, 50}, {false, 50, 0, 18, 0}, {false, 50, 50, 0, 0},
	} {
		spec.DryRun = step.dry
		j := await(t, cl, submit(t, cl, spec).Id)
		if n := j.Counts; j.State != proto.JobState_JOB_DONE || n.Done != step.done ||
			n.Unchanged != step.unchanged || n.Removed != step.removed || len(j.Planned) != step.planned {
			t.Errorf("%+v ended as %v", step, j)
		}
		if old() != step.dry {
			t.Errorf("%+v: extra files exist in the target: %v", step, old())
		}
	}

	if err := os.RemoveAll(filepath.Join(c.Dir, "under", "data")); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(c.Dir, "under", "data"), 0o755); err != nil {
		// An empty source is what an unmounted disk looks like.
		t.Fatal(err)
	}

	j := await(t, cl, submit(t, cl, spec).Id)
	if there, err := cl.Exists(ctx, "/copy/d0/f0000"); !there || err != nil || j.State != proto.JobState_JOB_FAILED ||
		!strings.Contains(strings.Join(j.Problems, ""), "has no files") {
		t.Errorf("an empty source has emptied its target: %v, %v, %v", there, err, j)
	}
}
