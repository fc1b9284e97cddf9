package executor_test

import (
	"context"
	"maps"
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

// moveToCold is a policy that moves all files of /hot to /cold.
func moveToCold() *proto.Policy { return &proto.Policy{Name: "old", Pattern: "/hot", MoveTo: "/cold"} }

// tiering runs moveToCold once.
func tiering(ctx context.Context, c *client.Client) *proto.ReportTaskRequest {
	j := &proto.Job{
		Spec: &proto.JobSpec{Kind: job.Enforce}, Roots: []*proto.JobRoot{{Path: "/hot"}},
		Owner: &proto.Identity{User: "root"}, Counts: &proto.JobCounts{},
	}
	return executor.TryTask(ctx, c, j,
		&proto.JobTask{Job: 1, Id: 1, Action: proto.JobAction_JOB_WORK, Range: &proto.JobRange{}}, moveToCold())
}

// TestPolicyMoves checks that a moved file keeps its owner, mode and time, and that nothing is left
// at its old path.
func TestPolicyMoves(t *testing.T) { testenv.Virtual(t, testPolicyMoves) }

func testPolicyMoves(t *testing.T) {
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
	for round, changed := range []int64{2, 0} {
		if r := tiering(ctx, c); r.Error != nil || r.Counts.Failed != 0 ||
			r.Counts.Done-r.Counts.Unchanged != changed {
			t.Fatalf("round %d: %v", round+1, r)
		}
	}

	for _, p := range []dfs.Path{"/hot/f", "/hot/closed/deep/g"} {
		if _, err := c.Stat(ctx, string(p)); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("%s is still there: %v", p, err)
		}
		if _, err := os.Lstat(filepath.Join(hot, string(p[len("/hot"):]))); err == nil {
			t.Errorf("the source under store still has %s", p)
		}
		if got, err := os.ReadFile(filepath.Join(cold, string(p))); err != nil || string(got) != string(p) {
			t.Errorf("the target under store has %q for %s: %v", got, p, err)
		}
	}

	if s := stat(t, c, "/cold/hot/f"); s.Mode&0o777 != 0o640 || s.Owner != "daemon" ||
		!s.ModTime.Equal(before.ModTime) {
		t.Errorf("the move changed mode, owner or time: before %+v, after %+v", before, s)
	}
	if s := stat(t, c, "/cold/hot/closed"); s.Mode&0o777 != 0o700 {
		t.Errorf("mode of the directory's counterpart = %o, want 700", s.Mode)
	}
}

// TestPolicyMoveAndWriters checks that a policy leaves a file that was overwritten after it
// matched, and that the next run moves the new content.
func TestPolicyMoveAndWriters(t *testing.T) { testenv.Virtual(t, testPolicyMoveAndWriters) }

func testPolicyMoveAndWriters(t *testing.T) {
	s := newStores(t)
	old := stat(t, s.c, "/hot/d/log")
	s.put("/hot/d/log", "TUESDAY")
	s.must(executor.Enforce(t.Context(), s.c, old, moveToCold()))
	s.wantOnDisks(map[string]string{"/hot/d/log": "TUESDAY"})

	if r := tiering(t.Context(), s.c); r.Counts.Failed != 0 {
		t.Fatal(r)
	}
	s.wantOnDisks(map[string]string{"/cold/hot/d/log": "TUESDAY"})
}

// TestPolicyMoveReplacesNothing checks a path that is used again, both in another store and within
// one, where the move is a rename. Only a file with the same content is replaced.
func TestPolicyMoveReplacesNothing(t *testing.T) {
	for _, target := range []string{"/cold", "/hot/old"} {
		testenv.RunVirtual(t, target, func(t *testing.T) {
			s := newStores(t)
			moved := target + "/hot/d/log"
			move := func() error {
				policy := &proto.Policy{Pattern: "/hot/d", MoveTo: target}
				return executor.Enforce(t.Context(), s.c, stat(t, s.c, "/hot/d/log"), policy)
			}
			s.must(move())

			s.put("/hot/d/log", "FRIDAY")
			if err := move(); !dfs.IsKind(err, dfs.AlreadyExists) {
				t.Errorf("moving other content: %v", err)
			}
			s.wantOnDisks(map[string]string{"/hot/d/log": "FRIDAY", moved: "MONDAY"})

			s.put(dfs.Path(moved), "FRIDAY") // An interrupted attempt leaves such a copy.
			s.must(move())
			s.wantOnDisks(map[string]string{moved: "FRIDAY"})
		})
	}
}

func (s *stores) wantOnDisks(want map[string]string) {
	s.Helper()
	if got := s.onDisks(); !maps.Equal(got, want) {
		s.Errorf("the stores have %v, want %v", got, want)
	}
}
