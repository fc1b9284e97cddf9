package executor_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// write creates files that contain their own paths.
func write(t *testing.T, c *client.Client, paths ...dfs.Path) {
	t.Helper()
	for _, p := range paths {
		if err := c.WriteFile(t.Context(), string(p), []byte(p), client.WithParents()); err != nil {
			t.Fatal(err)
		}
	}
}

// stat returns the status of a path that must exist.
func stat(t *testing.T, c *client.Client, p dfs.Path, opts ...client.StatOption) *dfs.FileStatus {
	t.Helper()
	s, err := c.Stat(t.Context(), string(p), opts...)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// work runs a job's action on its first path.
func work(t *testing.T, c *client.Client, spec *proto.JobSpec) *proto.ReportTaskRequest {
	t.Helper()
	return executor.Try(t.Context(), c, spec, proto.JobAction_JOB_WORK)
}

// TestExtraNeedsASource checks that a copy job removes nothing from its target once its source
// directory has disappeared.
func TestExtraNeedsASource(t *testing.T) { testenv.Virtual(t, testExtraNeedsASource) }

func testExtraNeedsASource(t *testing.T) {
	c := connect(t)
	write(t, c, "/a/both", "/a/file", "/b/both", "/b/only", "/b/file/below")

	spec := &proto.JobSpec{Kind: job.Copy, Paths: []string{"/a"}, Target: "/b", Delete: true}
	for _, test := range []struct {
		path  dfs.Path
		extra bool
	}{{"/b/both", false}, {"/b/only", true}, {"/b/file/below", true}} {
		if extra, err := executor.IsExtra(t.Context(), c, spec, test.path); err != nil || extra != test.extra {
			t.Errorf("%s: %v, %v", test.path, extra, err)
		}
	}

	if err := c.Remove(t.Context(), "/a", client.RemoveOptions{Recursive: true}); err != nil {
		t.Fatal(err)
	}

	for _, p := range []dfs.Path{"/b/both", "/b/only"} {
		if extra, err := executor.IsExtra(t.Context(), c, spec, p); err == nil || extra {
			t.Errorf("IsExtra(%s) after removing the source = %v, %v; want an error", p, extra, err)
		}
	}
}

// TestReadOnlyDirectoriesAreCopied checks that any user can copy a directory that is not writable
// by its owner.
func TestReadOnlyDirectoriesAreCopied(t *testing.T) {
	testenv.Virtual(t, testReadOnlyDirectoriesAreCopied)
}

func testReadOnlyDirectoriesAreCopied(t *testing.T) {
	root := connect(t)
	ctx := t.Context()
	write(t, root, "/a/closed/deep/file", "/mine/x")

	for p, mode := range map[dfs.Path]uint32{"/a/closed": 0o555, "/a/closed/deep": 0o555, "/a": 0o555, "/mine": 0o777} {
		defer root.SetAttr(ctx, string(p), client.Attributes{Mode: new(uint32(0o755))}) // for the cleanup
		if err := root.SetAttr(ctx, string(p), client.Attributes{Mode: &mode}); err != nil {
			t.Fatal(err)
		}
	}

	for user, c := range map[string]*client.Client{
		"root": root, "daemon": root.As(dfs.Identity{User: "daemon", Groups: []string{"daemon"}}),
	} {
		target := dfs.Path("/mine/" + user)
		j := &proto.Job{
			Spec:  &proto.JobSpec{Kind: job.Copy, Paths: []string{"/a"}, Target: string(target)},
			Roots: []*proto.JobRoot{{Path: "/a"}}, Owner: &proto.Identity{User: user},
		}
		r := executor.TryTask(ctx, c, j,
			&proto.JobTask{Job: 1, Id: 1, Action: proto.JobAction_JOB_WORK, Range: &proto.JobRange{}})
		if got, err := root.ReadFile(ctx, string(target+"/closed/deep/file")); r.Counts.Failed != 0 || r.Error != nil ||
			err != nil || string(got) != "/a/closed/deep/file" {
			t.Errorf("%s: %v; %q, %v", user, r, got, err)
		}
	}

	if s := stat(t, root, "/mine/root/closed"); s.Mode&0o777 != 0o755 {
		t.Errorf("mode of the superuser's copy = %o, want 755", s.Mode)
	}
}

// TestActions checks each job kind on files in each state, and that a second run changes nothing.
func TestActions(t *testing.T) { testenv.Virtual(t, testActions) }

func testActions(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	c := connect(t)
	ctx := t.Context()
	write(t, c, "/d/cached", "/d/pinned")

	for p, w := range map[dfs.Path]dfs.WriteType{"/d/cold": dfs.WriteThrough, "/d/volatile": dfs.WriteMustCache} {
		if err := c.WriteFile(ctx, string(p), []byte(p), client.WithWriteType(w)); err != nil {
			t.Fatal(err)
		}
	}

	if err := c.WriteFile(ctx, "/d/empty", nil); err != nil {
		t.Fatal(err)
	}
	if err := c.SetAttr(ctx, "/d/pinned", client.Attributes{Pinned: new(true)}); err != nil {
		t.Fatal(err)
	}

	cached := func() string {
		var out []string
		for _, name := range []string{"cached", "cold", "empty", "pinned", "volatile"} {
			if stat(t, c, dfs.Path("/d/"+name), client.WithLocations()).CachedBytes > 0 {
				out = append(out, name)
			}
		}
		return strings.Join(out, " ")
	}

	awaits := func(want string) {
		t.Helper()
		for end := time.Now().Add(10 * time.Second); cached() != want; time.Sleep(5 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("cached files = %q, want %q", cached(), want)
			}
		}
	}

	for i, step := range []struct {
		spec      *proto.JobSpec
		unchanged int64
		cached    string
	}{
		{&proto.JobSpec{Kind: job.Replicate}, 5, "cached pinned volatile"}, // No file requires replicas.
		{&proto.JobSpec{Kind: job.Load}, 4, "cached cold pinned volatile"},
		{&proto.JobSpec{Kind: job.Load}, 5, "cached cold pinned volatile"},
		{&proto.JobSpec{Kind: job.Free}, 2, "pinned volatile"},
		{&proto.JobSpec{Kind: job.Persist}, 4, "pinned volatile"},
		{&proto.JobSpec{Kind: job.Persist}, 5, "pinned volatile"},
		{&proto.JobSpec{Kind: job.Free, Force: true}, 0, ""},
	} {
		step.spec.Paths = []string{"/d"}
		r := work(t, c, step.spec)
		if r.Error != nil || r.Counts.Done != 5 || r.Counts.Failed != 0 || r.Counts.Unchanged != step.unchanged {
			t.Errorf("step %d, %s: %v", i, step.spec.Kind, r)
		}
		if i < 6 { // Wait for the workers' next report. The last step is checked below.
			awaits(step.cached)
		}
	}

	for _, p := range []dfs.Path{"/d/volatile", "/d/cold"} {
		if got, err := c.ReadFile(ctx, string(p)); err != nil || string(got) != string(p) {
			t.Errorf("%s is %q, %v", p, got, err)
		}
	}
}

// TestEnforce checks that policies are applied once and that compliant files are unchanged.
func TestEnforce(t *testing.T) { testenv.Virtual(t, testEnforce) }

func testEnforce(t *testing.T) {
	c := connect(t)
	write(t, c, "/d/a", "/d/b", "/d/c")
	if err := c.WriteFile(t.Context(), "/d/volatile", []byte("x"),
		client.WithWriteType(dfs.WriteMustCache)); err != nil {
		t.Fatal(err)
	}

	j := &proto.Job{
		Spec: &proto.JobSpec{Kind: job.Enforce}, Roots: []*proto.JobRoot{{Path: "/d"}}, Counts: &proto.JobCounts{},
	}
	hold := func(unchanged int64, policies ...*proto.Policy) {
		t.Helper()
		r := executor.TryTask(t.Context(), c, j,
			&proto.JobTask{Job: 1, Id: 1, Action: proto.JobAction_JOB_WORK, Range: &proto.JobRange{}}, policies...)
		if r.Error != nil || r.Counts.Failed != 0 || r.Counts.Unchanged != unchanged {
			t.Errorf("%v: %v", policies, r)
		}
	}

	pin := &proto.Policy{Name: "pin", Pattern: "/d/a", Pin: new(true), Replicas: new(int32(1))}
	persist := &proto.Policy{Name: "persist", Pattern: "/d/*", Persist: new(true)}
	free := &proto.Policy{Name: "free", Pattern: "/d/[ab]", Free: new(true)}
	hold(4)
	hold(3, pin)
	hold(4, pin)
	if s := stat(t, c, "/d/a"); !s.Pinned || s.ReplicationMin != 1 {
		t.Errorf("status = %+v, want pinned with ReplicationMin 1", s)
	}

	hold(3, pin, persist)
	hold(4, pin, persist)
	hold(3, pin, free) // The first policy keeps /d/a cached.
	if s := stat(t, c, "/d/a", client.WithLocations()); s.CachedBytes == 0 {
		t.Error("a pinned file was freed")
	}

	hold(3) // The pin ends with its policy.
	if s := stat(t, c, "/d/a"); s.Pinned || s.ReplicationMin != 0 {
		t.Errorf("status = %+v, want no pin and no replicas", s)
	}

	hold(4, &proto.Policy{Pattern: "/d", OlderNs: int64(time.Hour), Expire: new(true)})
	hold(3, &proto.Policy{Pattern: "/d/c", Expire: new(true)})
	if got := tree(t, c, "/d"); got != " a b volatile" {
		t.Errorf("remaining files = %q, want a, b and volatile", got)
	}
}

// TestListings checks that listings find all files, and that a missing root fails a user's job but
// not a system job.
func TestListings(t *testing.T) { testenv.Virtual(t, testListings) }

func testListings(t *testing.T) {
	c := connect(t)
	write(t, c, "/a/1", "/a/d/2", "/a/d/3", "/b/4", "/b/x")
	if err := c.Mkdir(t.Context(), "/a/empty"); err != nil {
		t.Fatal(err)
	}

	for _, test := range []struct {
		kind  string
		roots []*proto.JobRoot
		files int64
		last  string // the last path of each task
		fails dfs.Kind
	}{
		{job.Load, []*proto.JobRoot{{Path: "/a"}}, 3, "/a/d/3", 0},
		{job.Copy, []*proto.JobRoot{{Path: "/a"}}, 3, "/a/empty", 0}, // Directories are copied too.
		{job.Load, []*proto.JobRoot{{Path: "/a"}, {Path: "/b", Pattern: "/b/[0-9]"}}, 4, "/a/d/3 /b/4", 0},
		{job.Load, []*proto.JobRoot{{Path: "/a/1"}}, 1, "/a/1", 0},
		{job.Load, []*proto.JobRoot{{Path: "/a/empty"}}, 0, "", 0},
		{job.Load, []*proto.JobRoot{{Path: "/a/none"}}, 0, "", dfs.NotFound},
		{job.Enforce, []*proto.JobRoot{{Path: "/a/none"}, {Path: "/b"}}, 2, "/b/x", 0},
		{"dance", []*proto.JobRoot{{Path: "/a"}}, 0, "", dfs.InvalidArgument},
	} {
		var files int64
		var last []string
		reports := executor.ListAll(t.Context(), c,
			&proto.JobSpec{Kind: test.kind, Paths: []string{"/a"}, Target: "/copy"}, test.roots)
		for _, r := range reports {
			for _, found := range r.Found {
				files += found.Files
				last = append(last, found.Range.Last)
			}
		}

		end := reports[len(reports)-1]
		if files != test.files || strings.Join(last, " ") != test.last ||
			dfs.Kind(end.Error.GetKind()) != test.fails || end.Retry {
			t.Errorf("%s %v: %d files, %q, %v", test.kind, test.roots, files, last, end)
		}
	}
}

// TestTasksWithPaths checks that missing files are skipped, and that an unknown action is a
// permanent error.
func TestTasksWithPaths(t *testing.T) { testenv.Virtual(t, testTasksWithPaths) }

func testTasksWithPaths(t *testing.T) {
	c := connect(t)
	write(t, c, "/d/a", "/d/b")

	j := &proto.Job{Spec: &proto.JobSpec{Kind: job.Repair}, Counts: &proto.JobCounts{}}
	r := executor.TryTask(t.Context(), c, j,
		&proto.JobTask{
			Job: 1, Id: 1, Action: proto.JobAction_JOB_WORK,
			Paths: []string{"/d/a", "/d/gone", "/d/a/below", "/none/x", "/d/b"},
		})
	if r.Error != nil || r.Counts.Done != 2 || r.Counts.Failed != 0 {
		t.Errorf("report = %v, want 2 files done and the 3 missing paths skipped", r)
	}

	r = executor.TryTask(t.Context(), c, j, &proto.JobTask{Job: 1, Id: 1, Action: 99})
	if dfs.Kind(r.Error.GetKind()) != dfs.UnsupportedFeature || r.Retry ||
		!strings.Contains(r.Error.Detail, "upgrade") {
		t.Errorf("unknown action: report = %v, want a permanent UnsupportedFeature error", r)
	}
}

// TestMovesBetweenStores checks which attributes a move preserves, and that the source is removed.
func TestMovesBetweenStores(t *testing.T) { testenv.Virtual(t, testMovesBetweenStores) }

func testMovesBetweenStores(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	other := t.TempDir()
	if err := admin.For(c).Mount(ctx, admin.Mount{Path: "/other", URI: other, SyncInterval: time.Hour}); err != nil {
		t.Fatal(err)
	}

	write(t, c, "/a/file", "/a/dir/deep", "/a/gone")
	if err := c.Mkdir(ctx, "/a/empty", client.WithMode(0o711)); err != nil {
		t.Fatal(err)
	}
	if err := c.Symlink(ctx, "file", "/a/link"); err != nil {
		t.Fatal(err)
	}

	mode := uint32(0o640)
	if err := c.SetAttr(ctx, "/a/file", client.Attributes{
		Mode: &mode, Pinned: new(true),
	}); err != nil {
		t.Fatal(err)
	}

	if err := c.SetXattr(ctx, "/a/file", "user.kept", []byte("yes"), client.XattrAny); err != nil {
		t.Fatal(err)
	}

	spec := &proto.JobSpec{Kind: job.Move, Paths: []string{"/a"}, Target: "/other/a", DryRun: true}
	if r := work(t, c, spec); r.Error != nil || r.Counts.Done != 4 || len(r.Planned) != 4 ||
		tree(t, c, "/other") != "" {
		t.Errorf("dry run: report = %v, want 4 planned files and an empty target", r)
	}

	spec.Kind, spec.DryRun = job.Copy, false
	if r := work(t, c, spec); r.Error != nil || r.Counts.Done != 4 {
		t.Errorf("copy: report = %v, want 4 files done", r)
	}
	if stat(t, c, "/other/a/file").Pinned {
		t.Error("the copy of a pinned file is pinned")
	}
	if err := os.Remove(filepath.Join(other, "a", "gone")); err != nil {
		t.Fatal(err)
	}

	spec.Kind = job.Move
	for i, done := range []int64{4, 0} {
		if r := work(t, c, spec); r.Error != nil || r.Counts.Failed != 0 || r.Counts.Done != done {
			t.Errorf("attempt %d: %v", i, r)
		}
	}

	if got, err := os.ReadFile(filepath.Join(other, "a", "gone")); err != nil || string(got) != "/a/gone" {
		t.Errorf("copy deleted from the under store = %q, %v; want it copied again", got, err)
	}
	if r := executor.Try(ctx, c, spec, proto.JobAction_JOB_FINISH); r.Error != nil {
		t.Errorf("finish step failed: %v", r)
	}
	if there, err := c.Exists(ctx, "/a"); there || err != nil {
		t.Errorf("Exists(source) after the move = %v, %v; want false", there, err)
	}
	if got := tree(t, c, "/other/a"); got != " dir dir/deep empty file gone link" {
		t.Errorf("unexpected target entries: %q", got)
	}

	s := stat(t, c, "/other/a/file")
	if s.Mode&0o777 != mode || string(s.Xattr["user.kept"]) != "yes" || !s.Pinned {
		t.Errorf("moved file lost attributes: %+v", s)
	}

	if s := stat(t, c, "/other/a/empty"); s.Mode&0o777 != 0o711 {
		t.Errorf("mode of the moved directory = %o, want 711", s.Mode)
	}
	if s := stat(t, c, "/other/a/link"); s.Symlink() != "file" {
		t.Errorf("moved symlink = %+v, want target \"file\"", s)
	}
}

// TestMoveSparesLateOverwrite checks that a move does not remove a source file that was overwritten
// after the job last checked it.
func TestMoveSparesLateOverwrite(t *testing.T) { testenv.Virtual(t, testMoveSparesLateOverwrite) }

func testMoveSparesLateOverwrite(t *testing.T) {
	c := connect(t)
	write(t, c, "/source")
	checked := stat(t, c, "/source")
	write(t, c, "/source")
	if err := executor.RemoveMoved(t.Context(), c, checked); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("got %v, want Stale", err)
	}
	stat(t, c, "/source")
}
