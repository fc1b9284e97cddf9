package executor_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// connect starts a small cluster and returns a superuser's client.
func connect(t *testing.T) *client.Client {
	t.Helper()
	const ports = 82
	port, err := hosttest.FreePorts(ports)
	if err != nil {
		t.Fatal(err)
	}

	h := host.NewReal()
	c, err := node.StartCluster(h,
		node.UpConfig{Dir: t.TempDir(), Masters: 1, Workers: 1, Port: port, Capacity: "64MiB", Exported: []string{"/"}})
	if err != nil {
		t.Fatal(err)
	}

	cl, err := hostclient.On(h, client.Config{
		Masters: c.Masters(), Identity: dfs.Identity{User: "root"}, Timeout: 20 * time.Second,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cl.Close()
		if err := c.Stop(t.Context()); err != nil && !errors.Is(err, t.Context().Err()) {
			t.Error(err)
		}
	})

	if err := c.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	return cl
}

// TestWalksVisitEverythingOnce checks that walks over adjacent ranges of paths together visit the
// same entries, in the same order, as one whole walk. This must hold even if a range's boundary
// path does not exist.
func TestWalksVisitEverythingOnce(t *testing.T) { testenv.Virtual(t, testWalksVisitEverythingOnce) }

func testWalksVisitEverythingOnce(t *testing.T) {
	c := connect(t)
	rng := rand.New(rand.NewPCG(1, 2))
	names := []string{"a", "a-b", "a b", "b", "é", "c.x"}
	for range 60 {
		p := dfs.Path("/tree")
		for range rng.IntN(4) + 1 {
			p = p.Join(names[rng.IntN(len(names))])
		}
		if err := c.WriteFile(t.Context(), string(p), nil, client.WithParents(),
			client.WithWriteType(dfs.WriteMustCache)); err != nil &&
			!dfs.IsKind(err, dfs.NotDirectory) && !dfs.IsKind(err, dfs.IsDirectory) {
			t.Fatal(err)
		}
	}

	for _, root := range []*proto.JobRoot{
		{Path: "/tree"}, {Path: "/tree", Pattern: "/tree/a*"}, {Path: "/tree", Pattern: "/tree/*/b"},
		{Path: "/tree", Pattern: "/tree/???/[a-cé]*"},
	} {
		piece := func(after, last dfs.Path) []dfs.Path {
			met, err := executor.Walk(t.Context(), c, root, after, last)
			if err != nil {
				t.Fatalf("%v from %q to %q: %v", root, after, last, err)
			}
			return met
		}

		whole := piece("", "")
		if len(whole) < 5 || !slices.IsSortedFunc(whole, job.Compare) {
			t.Fatalf("%v: walk visited %q, want at least 5 sorted paths", root, whole)
		}

		for range 40 {
			cuts := []dfs.Path{whole[rng.IntN(len(whole))], whole[rng.IntN(len(whole))], "/tree/a/gone/deep"}
			slices.SortFunc(cuts, job.Compare)

			var met []dfs.Path
			after := dfs.Path("")
			for _, cut := range append(cuts, "") {
				met = append(met, piece(after, cut)...)
				after = cut
			}

			if !slices.Equal(met, whole) {
				t.Fatalf("%v split at %q:\n%q\nwant\n%q", root, cuts, met, whole)
			}
		}
	}
}

// TestCopiesAreMadeOnce checks that a file is copied again only if the source or the copy has
// changed.
func TestCopiesAreMadeOnce(t *testing.T) { testenv.Virtual(t, testCopiesAreMadeOnce) }

func testCopiesAreMadeOnce(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	write := func(p dfs.Path, text string) {
		t.Helper()
		if err := c.WriteFile(ctx, string(p), []byte(text), client.WithParents()); err != nil {
			t.Fatal(err)
		}
	}

	write("/a/one", "one")
	write("/a/two", "two")
	if err := c.Symlink(ctx, "one", "/a/link"); err != nil {
		t.Fatal(err)
	}

	spec := &proto.JobSpec{Kind: job.Copy, Paths: []string{"/a"}, Target: "/b"}
	for i, step := range []struct {
		before    func()
		unchanged int64
		two       string
	}{
		{func() {}, 0, "two"},
		{func() {}, 3, "two"},
		{func() { write("/a/two", "new") }, 2, "new"}, // The source changes but keeps its length.
		{func() { write("/b/two", "own") }, 2, "new"}, // The copy is overwritten.
		{func() { write("/b/more", "is left alone") }, 3, "new"},
		{func() { _ = c.Remove(ctx, "/b/link", client.RemoveOptions{}) }, 2, "new"},
	} {
		step.before()
		r := executor.Try(ctx, c, spec, proto.JobAction_JOB_WORK)
		if r.Error != nil || r.Counts.Done != 3 || r.Counts.Failed != 0 || r.Counts.Unchanged != step.unchanged {
			t.Errorf("step %d: %v", i, r)
		}
		if got, err := c.ReadFile(ctx, "/b/two"); err != nil || string(got) != step.two {
			t.Errorf("step %d: unexpected content of the copy: %q, %v", i, got, err)
		}
	}

	if s, err := c.Stat(ctx, "/b/link"); err != nil || s.Symlink() != "one" {
		t.Errorf("copied symlink = %+v, %v; want target \"one\"", s, err)
	}
}

// TestObstacles checks that each conflicting path is reported and that the rest is copied.
func TestObstacles(t *testing.T) { testenv.Virtual(t, testObstacles) }

func testObstacles(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	for _, p := range []dfs.Path{"/a/file", "/a/dir/x", "/a/good", "/b/file/x", "/b/dir"} {
		if err := c.WriteFile(ctx, string(p), []byte("x"), client.WithParents()); err != nil {
			t.Fatal(err)
		}
	}

	writing, err := c.Create(ctx, "/a/writing")
	if err != nil {
		t.Fatal(err)
	}
	defer writing.Abort()

	r := executor.Try(ctx, c, &proto.JobSpec{Kind: job.Copy, Paths: []string{"/a"}, Target: "/b"},
		proto.JobAction_JOB_WORK)
	told := strings.Join(r.Problems, "\n")
	for _, part := range []string{"/a/file", "/a/dir", "/a/writing", "still being written"} {
		if !strings.Contains(told, part) {
			t.Errorf("problems do not mention %q:\n%s", part, told)
		}
	}

	if r.Counts.Done != 1 || r.Counts.Failed != 4 || !r.Retry { // The incomplete file may be finished later.
		t.Errorf("report = %v, want 1 done, 4 failed and Retry", r)
	}
	if _, err := c.ReadFile(ctx, "/b/good"); err != nil {
		t.Error(err)
	}
}

// TestMoveKeepsLateFiles checks that a file that is added after the walk stays in the source and is
// reported.
func TestMoveKeepsLateFiles(t *testing.T) { testenv.Virtual(t, testMoveKeepsLateFiles) }

func testMoveKeepsLateFiles(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	for i := range 5 {
		if err := c.WriteFile(ctx, fmt.Sprintf("/a/d%d/f", i), []byte("x"),
			client.WithParents()); err != nil {
			t.Fatal(err)
		}
	}

	move := &proto.JobSpec{Kind: job.Move, Paths: []string{"/a"}, Target: "/b"}
	if r := executor.Try(ctx, c, move, proto.JobAction_JOB_WORK); r.Error != nil || r.Counts.Done != 5 {
		t.Fatalf("report = %v, want 5 files done", r)
	}
	if err := c.WriteFile(ctx, "/a/d3/late", []byte("late")); err != nil {
		t.Fatal(err)
	}
	if r := executor.Try(ctx, c, move, proto.JobAction_JOB_FINISH); r.Error == nil || r.Retry ||
		!strings.Contains(r.Error.Path+r.Error.Detail, "/a/d3") {
		t.Errorf("finish step: report = %v, want a permanent error naming /a/d3", r)
	}
	if got, err := c.ReadFile(ctx, "/a/d3/late"); err != nil || string(got) != "late" {
		t.Errorf("file added after the walk = %q, %v; want \"late\"", got, err)
	}
}

// tree lists all paths below root.
func tree(t *testing.T, c *client.Client, root dfs.Path) string {
	t.Helper()
	met, err := executor.Walk(t.Context(), c, &proto.JobRoot{Path: string(root)}, "", "")
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, p := range met {
		out = append(out, string(root.Relative(p)))
	}
	return strings.Join(out, " ")
}

// TestPrune checks that extra entries are removed and counted, that a dry run removes nothing, and
// that a missing source is an error.
func TestPrune(t *testing.T) { testenv.Virtual(t, testPrune) }

func testPrune(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	for _, p := range []dfs.Path{
		"/a/both", "/a/dir/x", "/b/both", "/b/dir/x", "/b/dir/only", "/b/gone/deep/y", "/b/gone/z", "/b/only",
	} {
		if err := c.WriteFile(ctx, string(p), []byte("x"), client.WithParents()); err != nil {
			t.Fatal(err)
		}
	}

	const all, left = " both dir dir/only dir/x gone gone/deep gone/deep/y gone/z only", " both dir dir/x"
	for _, step := range []struct {
		source  string
		dry     bool
		removed int64
		fails   dfs.Kind
		left    string
	}{
		{source: "/none", fails: dfs.NotFound, left: all},
		{source: "/a", dry: true, removed: 6, left: all},
		{source: "/a", removed: 6, left: left},
		{source: "/a", removed: 0, left: left},
	} {
		r := executor.Try(ctx, c,
			&proto.JobSpec{
				Kind: job.Copy, Paths: []string{step.source}, Target: "/b", Delete: true, DryRun: step.dry,
			}, proto.JobAction_JOB_PRUNE)
		if r.Counts.Removed != step.removed || dfs.Kind(r.Error.GetKind()) != step.fails ||
			step.dry != (len(r.Planned) == 6) {
			t.Errorf("%+v: %v", step, r)
		}

		if have := tree(t, c, "/b"); have != step.left {
			t.Errorf("%+v leaves %q", step, have)
		}
	}
}

// TestVerify checks that a copy job with Verify set replaces a copy whose content differs, even
// though the copy's xattr marks it as up to date.
func TestVerify(t *testing.T) { testenv.Virtual(t, testVerify) }

func testVerify(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	spec := &proto.JobSpec{Kind: job.Copy, Paths: []string{"/a"}, Target: "/b", Verify: true}

	for _, p := range []dfs.Path{"/a/one", "/a/two"} {
		if err := c.WriteFile(ctx, string(p), []byte("right"), client.WithParents()); err != nil {
			t.Fatal(err)
		}
	}

	try := func(what string, unchanged, bytes int64, want string) {
		t.Helper()
		r := executor.Try(ctx, c, spec, proto.JobAction_JOB_WORK)
		if got, err := c.ReadFile(ctx, "/b/one"); r.Error != nil || r.Counts.Done != 2 || r.Counts.Failed != 0 ||
			r.Counts.Unchanged != unchanged ||
			r.Counts.Bytes != bytes || err != nil || string(got) != want {
			t.Errorf("%s: %v; %q, %v", what, r, got, err)
		}
	}

	try("at first", 0, 10, "right")
	try("again", 2, 0, "right")

	mark := func() []byte {
		t.Helper()
		s, err := c.Stat(ctx, "/b/one")
		if err != nil {
			t.Fatal(err)
		}
		return s.Xattr[dfs.CopiedXattr]
	}

	before := mark()
	if err := c.WriteFile(ctx, "/b/one", []byte("wrong")); err != nil {
		t.Fatal(err)
	}

	s, err := c.Stat(ctx, "/b/one")
	if err != nil {
		t.Fatal(err)
	}

	_, rest, _ := strings.Cut(string(before), " ")
	if err := c.SetXattr(ctx, "/b/one", dfs.CopiedXattr, fmt.Appendf(nil, "%d %s", s.Version, rest),
		client.XattrAny); err != nil {
		t.Fatal(err)
	}

	spec.Verify = false
	try("without Verify", 2, 0, "wrong")
	spec.Verify, spec.DryRun = true, true
	try("dry", 1, 5, "wrong")
	spec.DryRun = false
	try("copied again", 1, 5, "right")
}
