package executor_test

import (
	"errors"
	"os"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// tenants is a cluster whose stores /hot and /cold are open to all. ann and eve share one group.
type tenants struct {
	*testing.T
	root, ann, eve *client.Client
}

func newTenants(t *testing.T) tenants {
	c := connect(t)
	f := tenants{
		t, c, c.As(dfs.Identity{User: "ann", Groups: []string{"users", "team"}}),
		c.As(dfs.Identity{User: "eve", Groups: []string{"users"}}),
	}
	for _, p := range []dfs.Path{"/hot", "/cold"} {
		f.ok(admin.For(c).Mount(t.Context(), admin.Mount{Path: p, URI: "file://" + t.TempDir(), Shared: true}))
		f.chmod(string(p), 0o777)
	}
	return f
}

func (f tenants) ok(errs ...error) {
	f.Helper()
	if err := errors.Join(errs...); err != nil {
		f.Fatal(err)
	}
}

func (f tenants) done(r *proto.ReportTaskRequest) {
	f.Helper()
	if r.Error != nil || r.Counts.Failed > 0 {
		f.Fatal(r)
	}
}

func (f tenants) chmod(p string, mode uint32) {
	f.Helper()
	f.ok(f.root.SetAttr(f.Context(), p, client.Attributes{Mode: &mode}))
}

// private checks that ann can read the file p, and that eve cannot.
func (f tenants) private(p string) {
	f.Helper()
	_, err := f.ann.ReadFile(f.Context(), p)
	f.ok(err)
	if _, err := f.eve.ReadFile(f.Context(), p); !dfs.IsKind(err, dfs.PermissionDenied) {
		f.Errorf("eve reads %s: %v", p, err)
	}
}

// TestPolicyMoveStaysPrivate checks that a policy's move gives no user access to a file.
func TestPolicyMoveStaysPrivate(t *testing.T) { testenv.Virtual(t, testPolicyMoveStaysPrivate) }

func testPolicyMoveStaysPrivate(t *testing.T) {
	f := newTenants(t)
	ctx := t.Context()
	write(t, f.ann, "/hot/closed/old", "/hot/reused/f")
	f.done(tiering(ctx, f.root))

	// The counterpart of a directory is out of date.
	write(t, f.ann, "/hot/closed/new")
	f.chmod("/hot/closed", 0o700)
	f.done(tiering(ctx, f.root))
	f.private("/cold/hot/closed/new")

	// eve has created one counterpart, and has taken the name of the source of another.
	write(t, f.ann, "/hot/planted/f")
	f.chmod("/hot/planted", 0o700)
	f.ok(f.eve.Mkdir(ctx, "/cold/hot/planted"), f.ann.Remove(ctx, "/hot/reused", client.RemoveOptions{}))
	write(t, f.eve, "/hot/reused/bait")

	if r := tiering(ctx, f.root); r.Counts.Failed != 2 {
		t.Errorf("want both files refused: %v", r)
	}
	f.private("/hot/planted/f")
	if s := stat(t, f.root, "/cold/hot/reused"); s.Owner != "ann" {
		t.Errorf("the directory of ann's moved file now belongs to %s", s.Owner)
	}
}

// TestCopiesStayPrivate checks that a copy gains no readers from its directory, its creator's group
// or the entry that it replaces.
func TestCopiesStayPrivate(t *testing.T) { testenv.Virtual(t, testCopiesStayPrivate) }

func testCopiesStayPrivate(t *testing.T) {
	f := newTenants(t)
	ctx := t.Context()
	copyAs := func(c *client.Client, source, target string) *proto.ReportTaskRequest {
		return work(t, c, &proto.JobSpec{Kind: job.Copy, Paths: []string{source}, Target: target})
	}

	// A file's task can run before that of its directory.
	write(t, f.ann, "/hot/d/e/f")
	f.chmod("/hot/d", 0o700)
	for _, spec := range []*proto.JobSpec{{Kind: job.Copy, Target: "/cold/d"}, {Kind: job.Move, Target: "/hot/m"}} {
		spec.Paths = []string{"/hot/d"}
		f.done(executor.TryTask(ctx, f.root, &proto.Job{Spec: spec},
			&proto.JobTask{Action: proto.JobAction_JOB_WORK, Paths: []string{"/hot/d/e/f"}}))
		f.private(spec.Target + "/e/f")
	}

	write(t, f.root, "/hot/team", "/cold/victim")
	f.ok(f.root.SetAttr(ctx, "/hot/team", client.Attributes{Mode: new(uint32(0o640)), Group: new("team")}),
		f.root.SetXattr(ctx, "/cold", dfs.DefaultACLXattr,
			[]byte("user::rwx,user:eve:rwx,group::rwx,mask::rwx,other::rwx"), client.XattrAny))
	f.done(copyAs(f.ann, "/hot/team", "/cold/team"))
	f.private("/cold/team")

	f.ok(f.eve.WriteFile(ctx, "/cold/trap", nil, client.WithMode(0o666)))
	if r := copyAs(f.ann, "/hot/team", "/cold/trap"); r.Counts.Failed != 1 || stat(t, f.eve, "/cold/trap").Length > 0 {
		t.Errorf("a copy over eve's file: %v", r)
	}
	f.done(copyAs(f.root, "/hot/team", "/cold/trap"))
	f.private("/cold/trap")

	// The superuser copies eve's tree onto ann's directory.
	write(t, f.eve, "/hot/eve/d/x", "/cold/eve/x")
	f.ok(f.root.Rename(ctx, "/cold/d", "/cold/eve/d"))
	copyAs(f.root, "/hot/eve", "/cold/eve")
	f.private("/cold/eve/d/e/f")

	replaced := stat(t, f.root, "/cold/eve/x")
	f.ok(f.root.Rename(ctx, "/cold/team", "/cold/eve/x"))
	if err := admin.For(f.root).SetXattrOf(ctx, replaced, "user.a", nil); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("an attribute for a file that was replaced: %v", err)
	}
}

// TestQuotasSurviveJobs checks that neither a move nor a sync drops a quota.
func TestQuotasSurviveJobs(t *testing.T) { testenv.Virtual(t, testQuotasSurviveJobs) }

func testQuotasSurviveJobs(t *testing.T) {
	f := newTenants(t)
	ctx := t.Context()
	write(t, f.ann, "/hot/d/limited/f", "/hot/other/f")
	f.ok(admin.For(f.root).SetQuota(ctx, "/hot/d/limited", new(int64(7)), nil))

	move := &proto.JobSpec{Kind: job.Move, Paths: []string{"/hot/d"}, Target: "/cold/d"}
	f.done(work(t, f.ann, move))
	if r := executor.Try(ctx, f.ann, move, proto.JobAction_JOB_FINISH); r.Error == nil {
		t.Error("a user who cannot set the quota has finished the move")
	}
	f.done(executor.Try(ctx, f.root, move, proto.JobAction_JOB_FINISH))

	sync := &proto.JobSpec{Kind: job.Copy, Paths: []string{"/hot/other"}, Target: "/cold/d", Delete: true}
	f.done(executor.Try(ctx, f.root, sync, proto.JobAction_JOB_PRUNE))
	if u, err := admin.For(f.root).KnownUsage(ctx, "/cold/d/limited"); err != nil || u.QuotaInodes != 7 {
		t.Errorf("the moved directory: %v, %v", u, err)
	}
}

// TestTargetCannotBeRedirected checks that a user who swaps a private directory of the target for
// another one does not receive the files that it protects.
func TestTargetCannotBeRedirected(t *testing.T) { testenv.Virtual(t, testTargetCannotBeRedirected) }

func testTargetCannotBeRedirected(t *testing.T) {
	f := newTenants(t)
	ctx := t.Context()
	write(t, f.ann, "/hot/closed/open/f")
	f.chmod("/hot/closed", 0o700)
	s := stat(t, f.root, "/hot/closed/open/f")

	for _, kind := range []string{job.Copy, job.Move} {
		target := "/hot/" + kind
		spec := &proto.JobSpec{Kind: kind, Paths: []string{"/hot/closed"}, Target: target}
		err := executor.CopyAround(ctx, f.root, spec, s, func() {
			f.ok(f.eve.Rename(ctx, target, target+"-aside"), f.eve.Mkdir(ctx, target))
		})
		if _, readErr := f.eve.ReadFile(ctx, target+"/open/f"); readErr == nil || !dfs.IsKind(err, dfs.Conflict) {
			t.Fatalf("%s: %v, and eve's read: %v", kind, err, readErr)
		}
	}

	// The leader refuses even if the swap comes after the job's last check.
	jobs := jobclient.For(f.root)
	aside := stat(t, f.root, "/hot/move-aside").ID
	_, err := jobs.StatIn(ctx, aside, "/hot/move/open")
	for i, err := range []error{
		err,
		jobs.Rename(ctx, &proto.Rename{Source: string(s.Path), Target: "/hot/move/f", IfTargetParent: uint64(aside)}),
		jobs.Rename(ctx, &proto.Rename{Source: string(s.Path), Target: "/hot/move/f", IfSourceParent: uint64(aside)}),
	} {
		if !dfs.IsKind(err, dfs.Stale) {
			t.Errorf("request %d: %v", i, err)
		}
	}
}

// TestReplacedEntriesLoseTheirOwner swaps the entries of two users without accounts in a store,
// where they have the same owner and mode.
func TestReplacedEntriesLoseTheirOwner(t *testing.T) {
	testenv.Virtual(t, testReplacedEntriesLoseTheirOwner)
}

func testReplacedEntriesLoseTheirOwner(t *testing.T) {
	f := newTenants(t)
	ctx := t.Context()
	dir := t.TempDir()
	f.ok(admin.For(f.root).Mount(ctx, admin.Mount{Path: "/m", URI: "file://" + dir}))
	f.chmod("/m", 0o777)

	for _, c := range []*client.Client{f.ann, f.eve} {
		p := "/m/" + c.Identity().User
		f.ok(c.Mkdir(ctx, p, client.WithMode(0o700)), c.WriteFile(ctx, p+".txt", []byte(p), client.WithMode(0o600)))
	}
	write(t, f.ann, "/m/ann/f", "/m/kept/f")

	f.ok(os.Remove(dir+"/eve"), os.Rename(dir+"/ann", dir+"/eve"), os.Rename(dir+"/ann.txt", dir+"/eve.txt"),
		os.Chmod(dir+"/kept", 0o700))
	_, err := f.root.LoadMetadata(ctx, "/m", true)
	f.ok(err)

	f.private("/m/kept/f")
	for _, p := range []string{"/m/eve.txt", "/m/eve/f"} {
		if _, err := f.eve.ReadFile(ctx, p); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("eve reads %s: %v", p, err)
		}
	}
}
