package executor_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// mount mounts a new temporary directory at p and returns it.
func mount(t *testing.T, c *client.Client, p dfs.Path) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := admin.For(c).Mount(t.Context(), admin.Mount{Path: p, URI: "file://" + dir}); err != nil {
		t.Fatal(err)
	}
	return dir
}

// archiving runs a policy that moves /hot to /cold once.
func archiving(ctx context.Context, c *client.Client) *proto.ReportTaskRequest {
	j := &proto.Job{
		Spec: &proto.JobSpec{Kind: job.Enforce}, Roots: []*proto.JobRoot{{Path: "/hot"}},
		Owner: &proto.Identity{User: "root"}, Counts: &proto.JobCounts{},
	}
	return executor.TryTask(ctx, c, j,
		&proto.JobTask{Job: 1, Id: 1, Action: proto.JobAction_JOB_WORK, Range: &proto.JobRange{}},
		&proto.Policy{Name: "old", Pattern: "/hot", MoveTo: "/cold"})
}

// TestArchive checks that archived content is readable at its old path, keeps its owner, mode and
// time, and is skipped by a second run.
func TestArchive(t *testing.T) { testenv.Virtual(t, testArchive) }

func testArchive(t *testing.T) {
	testenv.NeedRoot(t)
	c := connect(t)
	ctx := t.Context()
	hot, cold := mount(t, c, "/hot"), mount(t, c, "/cold")
	write(t, c, "/hot/f", "/hot/closed/deep/g")

	for p, mode := range map[dfs.Path]uint32{"/hot/closed": 0o700, "/hot/f": 0o640} {
		if err := c.SetAttr(ctx, string(p), client.Attributes{Mode: &mode, Owner: new("daemon")}); err != nil {
			t.Fatal(err)
		}
	}

	before := stat(t, c, "/hot/f")
	// Simulate an interrupted run, which leaves a dangling symbolic link under a hidden name.
	if err := c.Symlink(ctx, "/cold/hot/f",
		fmt.Sprintf("/hot/.forebay-link-%d-%d", before.ID, before.Version)); err != nil {
		t.Fatal(err)
	}

	for round, changed := range []int64{2, 0} {
		if r := archiving(ctx, c); r.Error != nil || r.Counts.Failed != 0 ||
			r.Counts.Done-r.Counts.Unchanged != changed {
			t.Fatalf("round %d: %v", round+1, r)
		}
	}

	for _, p := range []dfs.Path{"/hot/f", "/hot/closed/deep/g"} {
		if got, err := c.ReadFile(ctx, string(p)); err != nil || string(got) != string(p) {
			t.Errorf("%s holds %q: %v", p, got, err)
		}
		if info, err := os.Lstat(filepath.Join(hot, string(p[len("/hot"):]))); err == nil && info.Mode().IsRegular() {
			t.Errorf("the source under store still has the content of %s", p)
		}
		if got, err := os.ReadFile(filepath.Join(cold, string(p))); err != nil || string(got) != string(p) {
			t.Errorf("the target under store has %q for %s: %v", got, p, err)
		}
	}

	if s := stat(t, c, "/cold/hot/f"); s.Mode&0o777 != 0o640 || s.Owner != "daemon" ||
		!s.ModTime.Equal(before.ModTime) {
		t.Errorf("archiving changed mode, owner or time: before %+v, after %+v", before, s)
	}
	if s := stat(t, c, "/cold/hot/closed"); s.Mode&0o777 != 0o700 {
		t.Errorf("mode of the archived directory = %o, want 700", s.Mode)
	}
	if s := stat(t, c, "/hot/f"); s.Symlink() != "/cold/hot/f" || s.Owner != "daemon" {
		t.Errorf("symlink target = %q, owner = %s; want /cold/hot/f and daemon", s.Symlink(), s.Owner)
	}
	if err := c.Rename(ctx, "/hot/f", "/hot/closed/deep/f"); err != nil {
		t.Error(err)
	}
	if got, err := c.ReadFile(ctx, "/hot/closed/deep/f"); err != nil || string(got) != "/hot/f" {
		t.Errorf("ReadFile after rename = %q, %v; want the original content", got, err)
	}

	for s, err := range c.List(ctx, "/hot") {
		if err != nil || s.Name != "closed" {
			t.Errorf("unexpected entry left in /hot: %v, %v", s, err)
		}
	}
}

// TestArchiveAndWriters checks that a file that is overwritten during the copy is not replaced.
func TestArchiveAndWriters(t *testing.T) { testenv.Virtual(t, testArchiveAndWriters) }

func testArchiveAndWriters(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	mount(t, c, "/hot")
	mount(t, c, "/cold")
	write(t, c, "/hot/f")
	old := stat(t, c, "/hot/f")
	if err := c.WriteFile(ctx, "/hot/f", []byte("new")); err != nil {
		t.Fatal(err)
	}
	if err := executor.Archive(ctx, c, old, "/cold"); err != nil {
		t.Error(err)
	}
	if got, err := c.ReadFile(ctx, "/hot/f"); err != nil || string(got) != "new" ||
		stat(t, c, "/hot/f").Symlink() != "" {
		t.Errorf("after archiving a stale version: ReadFile = %q, %v; want \"new\" in a regular file", got, err)
	}
	if r := archiving(ctx, c); r.Counts.Failed != 0 {
		t.Fatal(r)
	}
	if got, err := c.ReadFile(ctx, "/hot/f"); err != nil || string(got) != "new" ||
		stat(t, c, "/hot/f").Symlink() == "" {
		t.Errorf("after archiving: ReadFile = %q, %v; want \"new\" through a symlink", got, err)
	}
}

// TestArchiveToAnotherPlace checks that a symbolic link left by an interrupted archive run is
// recreated, not reused, if it points to an old destination.
func TestArchiveToAnotherPlace(t *testing.T) { testenv.Virtual(t, testArchiveToAnotherPlace) }

func testArchiveToAnotherPlace(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	mount(t, c, "/hot")
	mount(t, c, "/cold")
	write(t, c, "/hot/f")
	s := stat(t, c, "/hot/f")
	if err := c.Symlink(ctx, "/former/hot/f",
		fmt.Sprintf("/hot/.forebay-link-%d-%d", s.ID, s.Version)); err != nil {
		t.Fatal(err)
	}
	if r := archiving(ctx, c); r.Error != nil || r.Counts.Failed != 0 {
		t.Error(r)
	}
	if to := stat(t, c, "/hot/f").Symlink(); to != "/cold/hot/f" {
		t.Errorf("symlink target = %q, want /cold/hot/f", to)
	}
	if got, err := c.ReadFile(ctx, "/hot/f"); err != nil || string(got) != "/hot/f" {
		t.Errorf("ReadFile after archiving = %q, %v; want the original content", got, err)
	}
}
