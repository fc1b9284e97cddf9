//go:build e2e

package node

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// awaitCached waits until the master reports want cached bytes for a file.
func awaitCached(t *testing.T, cl *client.Client, p dfs.Path, want int64) {
	t.Helper()
	for range 500 {
		s, err := cl.Stat(t.Context(), string(p), client.WithLocations(), client.WithoutSync())
		if err != nil {
			t.Fatal(err)
		}
		if s.CachedBytes == want {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Fatalf("timed out waiting for %s to have %d cached bytes", p, want)
}

// TestCheckFindsWrongBytes checks that a consistency job detects content that changed in the under
// store without a change of size or time, and that a repair drops the stale replicas.
func TestCheckFindsWrongBytes(t *testing.T) { testenv.Virtual(t, testCheckFindsWrongBytes) }

func testCheckFindsWrongBytes(t *testing.T) {
	c, cl := start(t, 1, 2)
	ctx := t.Context()
	underFiles(t, c, "data", 10, 3<<20)
	await(t, cl, submit(t, cl, &proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}, Replicas: 2}).Id)
	awaitCached(t, cl, "/data/d3/f0003", 3<<20)
	path := filepath.Join(c.Dir, "under", "data", "d3", "f0003")
	before, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}

	if err := overwrite(path, 2<<20); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, before.ModTime(), before.ModTime()); err != nil {
		t.Fatal(err)
	}

	for _, test := range []struct {
		spec             *proto.JobSpec
		state            proto.JobState
		failed, repaired int64
	}{
		{&proto.JobSpec{}, proto.JobState_JOB_DONE, 0, 0},
		{&proto.JobSpec{Data: true}, proto.JobState_JOB_FAILED, 1, 0},
		{&proto.JobSpec{Data: true, Repair: true}, proto.JobState_JOB_DONE, 0, 1},
		{&proto.JobSpec{Data: true}, proto.JobState_JOB_DONE, 0, 0},
	} {
		test.spec.Kind, test.spec.Paths = job.Consistency, []string{"/data"}
		j := await(t, cl, submit(t, cl, test.spec).Id)
		if n := j.Counts; j.State != test.state || n.Failed != test.failed || n.Repaired != test.repaired ||
			n.Done != 10-n.Failed {
			t.Errorf("%v ended as %v", test.spec, j)
		}
	}

	want, _ := os.ReadFile(path)
	if got, err := cl.ReadFile(ctx, "/data/d3/f0003"); err != nil || string(got) != string(want) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}
