//go:build e2e

package node

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestMovesWithinOneStore checks that a move or copy between two mounts of the same under store
// never destroys its source.
func TestMovesWithinOneStore(t *testing.T) { testenv.Virtual(t, testMovesWithinOneStore) }

func testMovesWithinOneStore(t *testing.T) {
	c, cl := start(t, 1, 1)
	ctx := t.Context()
	shared := filepath.Join(c.Dir, "shared")
	for name, text := range map[string]string{"data/one": "1", "data/sub/two": "2", "other/three": "3"} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(shared, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(shared, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	link := filepath.Join(c.Dir, "link") // an alias that the mount's URI does not reveal
	if err := os.Symlink(shared, link); err != nil {
		t.Fatal(err)
	}

	for p, uri := range map[dfs.Path]string{
		"/m1": shared, "/m2": shared + "/", "/m3": filepath.Join(shared, "data"), "/m4": link,
	} {
		if err := admin.For(cl).Mount(ctx, admin.Mount{Path: p, URI: uri}); err != nil {
			t.Fatal(err)
		}
	}

	for _, test := range []struct {
		kind, from, to string
		ok             bool
	}{
		{job.Move, "/m1/data", "/m2/data", false}, {job.Copy, "/m1/data", "/m2/data", false},
		{job.Copy, "/m1/data", "/m2/data/in", false},
		{job.Move, "/m3/sub", "/m1/data/sub", false}, {job.Copy, "/m1", "/m3/all", false},
		{job.Copy, "/m3/sub", "/m2/data", false},
		{job.Copy, "/m1/data", "/m2/data2", true}, {job.Move, "/m1/data", "/m4/data", true},
	} {
		j, err := admin.For(cl).SubmitJob(ctx,
			&proto.JobSpec{Kind: test.kind, Paths: []string{test.from}, Target: test.to})
		if test.ok != (err == nil) || (err != nil && !dfs.IsKind(err, dfs.InvalidArgument)) {
			t.Errorf("%+v: %v", test, err)
		}

		if err == nil {
			j = await(t, cl, j.Id)
			if j.State == proto.JobState_JOB_DONE != (test.kind == job.Copy) {
				t.Errorf("%+v ended as %v", test, j)
			}
		}

		for name, want := range map[string]string{"data/one": "1", "data/sub/two": "2"} {
			if got, err := os.ReadFile(filepath.Join(shared, name)); err != nil || string(got) != want {
				t.Fatalf("%+v: %s is %q, %v", test, name, got, err)
			}
		}
	}
}

// TestMoveVerifiesTarget checks that a move copies a file again if an earlier copy was removed
// directly from the target's under store.
func TestMoveVerifiesTarget(t *testing.T) { testenv.Virtual(t, testMoveVerifiesTarget) }

func testMoveVerifiesTarget(t *testing.T) {
	c, cl := start(t, 1, 1)
	ctx := t.Context()
	other := t.TempDir()
	if err := admin.For(cl).Mount(ctx, admin.Mount{Path: "/other", URI: other, SyncInterval: time.Hour}); err != nil {
		t.Fatal(err)
	}

	underFiles(t, c, "data", 3, 10)
	spec := &proto.JobSpec{Kind: job.Copy, Paths: []string{"/data"}, Target: "/other/data"}
	if j := await(t, cl, submit(t, cl, spec).Id); j.Counts.Done != 3 {
		t.Fatalf("the copy ended as %v", j)
	}

	copied := filepath.Join(other, "data", "d1", "f0001")
	if err := os.Remove(copied); err != nil {
		t.Fatal(err)
	}

	spec.Kind = job.Move
	j := await(t, cl, submit(t, cl, spec).Id)
	if got, err := os.ReadFile(copied); err != nil || len(got) != 10 || j.State != proto.JobState_JOB_DONE {
		t.Errorf("the file is missing from both source and target: %d bytes, %v; %v", len(got), err, j)
	}
}
