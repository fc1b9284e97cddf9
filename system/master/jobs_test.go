package master

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

func (r *rig) jobs() *jobsServer { return &jobsServer{m: r.m} }

func (r *rig) identity() *proto.Identity {
	return &proto.Identity{User: r.user, Groups: []string{r.user}}
}

func (r *rig) submit(spec *proto.JobSpec) (*proto.Job, error) {
	j, err := r.jobs().Submit(context.Background(),
		&proto.SubmitJobRequest{Spec: spec, Identity: r.identity(), Nonce: r.h.Rand().Uint64()})
	return j, rpc.FromStatus(err)
}

// TestSubmitRefuses checks that invalid jobs are rejected at submission, with an error that names
// the path.
func TestSubmitRefuses(t *testing.T) { testenv.Virtual(t, testSubmitRefuses) }

func testSubmitRefuses(t *testing.T) {
	r := newRig(t)
	r.session = r.must(&proto.Operation{
		Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: 1}},
	}).Session
	r.must(opMount("/a", "mem://a", false))
	r.must(opMount("/ro", "mem://ro", true))
	r.must(opMkdir("/a/dir"))
	r.must(opMkdir("/a/it[s]"))
	r.must(opMkdir("/outside"))
	r.createFiles(nil, "/a/file")

	for _, test := range []struct {
		kind, path, target string
		want               dfs.Kind // Unknown means accepted
		names              string
	}{
		{job.Load, "/a/dir", "", dfs.Unknown, ""},
		{job.Load, "/a/it[s]", "", dfs.Unknown, ""}, // a literal name, not a pattern
		{job.Load, "/a/d*", "", dfs.Unknown, ""},
		{job.Load, "/a/none", "", dfs.NotFound, "/a/none"},
		{job.Load, "/none/*", "", dfs.NotFound, "/none/*"},
		{job.Load, "/a/[", "", dfs.InvalidArgument, "/a/["},
		{job.Copy, "/a/dir", "/a/copy", dfs.Unknown, ""},
		{job.Copy, "/ro", "/a/ro", dfs.Unknown, ""},
		{job.Copy, "/a/dir", "/ro/copy", dfs.ReadOnly, "/ro"},
		{job.Copy, "/a/dir", "/outside/copy", dfs.InvalidArgument, "no under store"},
		{job.Copy, "/a/dir", "/a/no/copy", dfs.NotFound, "/a/no"},
		{job.Copy, "/a/dir", "/a/file/copy", dfs.NotDirectory, "/a/file"},
		{job.Copy, "/a/dir", "/a/file", dfs.NotDirectory, "must be a directory"},
		{job.Move, "/a/file", "/a/dir", dfs.IsDirectory, "/a/dir/file"},
		{job.Copy, "/a/*", "/a/copy", dfs.NotFound, "/a/*"},
		{job.Move, "/a/dir", "/a/dir/in", dfs.InvalidArgument, "inside the source"},
		{job.Move, "/ro/x", "/a/x", dfs.NotFound, "/ro/x"},
		{job.Move, "/a", "/a2", dfs.InvalidArgument, "no under store"},
		{job.Repair, "/a", "", dfs.InvalidArgument, "only the cluster"},
		{"dance", "/a", "", dfs.InvalidArgument, "no such kind"},
	} {
		j, err := r.submit(&proto.JobSpec{Kind: test.kind, Paths: []string{test.path}, Target: test.target})
		if (err == nil && (test.want != dfs.Unknown || j.State != proto.JobState_JOB_QUEUED || len(j.Roots) != 1)) ||
			(err != nil && (!dfs.IsKind(err, test.want) || !strings.Contains(err.Error(), test.names))) {
			t.Errorf("%s %s %s: %v, %v", test.kind, test.path, test.target, j, err)
		}
	}

	r.must(opMount("/b", "mem://b", false))
	if _, err := r.submit(&proto.JobSpec{Kind: job.Move, Paths: []string{"/a"}, Target: "/b/a"}); !dfs.IsKind(err,
		dfs.InvalidArgument) || !strings.Contains(err.Error(), "mount point") {
		t.Errorf("move of a mount point: %v", err)
	}
	if _, err := r.submit(&proto.JobSpec{Kind: job.Move, Paths: []string{"/ro"}, Target: "/b/ro"}); !dfs.IsKind(err,
		dfs.ReadOnly) {
		t.Errorf("move out of a read-only mount: %v", err)
	}

	r.user = "ann"
	r.wantJobs(0)
	r.user = "root"
	r.wantJobs(5)

	// The two endpoints could be the same server, so the buckets could be the same bucket.
	for at, endpoint := range map[string]string{"/s1": "one:9000", "/s2": "two:9000"} {
		op := opMount(at, "s3://data", false)
		op.GetMount().Options = map[string]string{"endpoint": endpoint}
		r.must(op)
	}

	r.must(opMkdir("/s1/dir"))
	for kind, want := range map[string]string{job.Move: "same name", job.Copy: ""} {
		_, err := r.submit(&proto.JobSpec{Kind: kind, Paths: []string{"/s1/dir"}, Target: "/s2/dir"})
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s between buckets of one name: %v, want %q", kind, err, want)
		}
	}
}

// wantJobs checks how many jobs the rig's user can see.
func (r *rig) wantJobs(want int) {
	r.t.Helper()
	answer, err := r.jobs().List(context.Background(), &proto.ListJobsRequest{Identity: r.identity()})
	if err != nil || len(answer.Jobs) != want {
		r.t.Errorf("%s sees %v, %v; want %d jobs", r.user, answer, err, want)
	}
}

// startExecutors starts n executors that each wait for a task, and returns a queue of their
// results.
func (r *rig) startExecutors(ctx context.Context, n int, wait time.Duration) *host.Queue[string] {
	got := host.NewQueue[string](r.h, n)
	for i := range n {
		r.h.Go("executor", func() {
			given, err := r.jobs().Lease(ctx,
				&proto.LeaseTaskRequest{Executor: fmt.Sprint("x", i), WaitNs: int64(wait)})
			switch {
			case err != nil:
				got.TrySend(dfs.KindOf(rpc.FromStatus(err)).String())
			case given.Task == nil:
				got.TrySend("none")
			default:
				got.TrySend(fmt.Sprint("job ", given.Job.Id))
			}
		})
	}
	return got
}

func (r *rig) wantLeaseResult(q *host.Queue[string], want string) {
	r.t.Helper()
	ctx, cancel := r.h.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	if got, err := q.Recv(ctx); err != nil || got != want {
		r.t.Errorf("an executor got %q, %v; want %q", got, err, want)
	}
}

// TestExecutorsWait checks that each new task wakes one waiting executor, even after other
// executors have canceled their requests, and that a wait ends at its timeout if there is no task.
func TestExecutorsWait(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		load := &proto.JobSpec{Kind: job.Load, Paths: []string{"/"}}
		gone, leave := r.h.WithCancel(context.Background())
		left := r.startExecutors(gone, 5, time.Minute)
		stay := r.startExecutors(context.Background(), 3, time.Minute)
		r.sleep(time.Second)
		leave()

		for range 5 {
			r.wantLeaseResult(left, "canceled")
		}

		began := r.h.Now()
		for i := range 2 {
			if _, err := r.submit(load); err != nil {
				t.Error(err)
			}
			r.wantLeaseResult(stay, fmt.Sprint("job ", i+1))
		}

		if waited := r.h.Now().Sub(began); waited > time.Second {
			t.Errorf("executors took %v to wake up", waited)
		}

		// The third executor gets the first job's task when its lease expires.
		r.wantLeaseResult(stay, "job 1")
		if waited := r.h.Now().Sub(began); waited < job.LeaseTime || waited > job.LeaseTime+2*time.Second {
			t.Errorf("a lost task came back after %v", waited)
		}

		r.wantLeaseResult(r.startExecutors(context.Background(), 1, 0), "job 2")
		r.wantLeaseResult(r.startExecutors(context.Background(), 1, 0), "none")
	})
}

// TestResignReleasesExecutors checks that Resign releases the waiting executors.
func TestResignReleasesExecutors(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		waiting := r.startExecutors(context.Background(), 4, time.Minute)
		r.sleep(time.Second)
		began := r.h.Now()
		r.m.Resign(context.Background())
		for range 4 {
			r.wantLeaseResult(waiting, "not leader")
		}
		if waited := r.h.Now().Sub(began); waited > time.Second {
			t.Errorf("it took %v", waited)
		}
	})
}

// TestPoliciesRequireSuperuser checks that other users can list policies but not change them.
func TestPoliciesRequireSuperuser(t *testing.T) { testenv.Virtual(t, testPoliciesRequireSuperuser) }

func testPoliciesRequireSuperuser(t *testing.T) {
	r := newRig(t)
	put := &proto.PoliciesRequest{Identity: r.identity(), Put: &proto.Policy{Name: "p", Pattern: "/x", Pin: new(true)}}
	if answer, err := r.jobs().Policies(t.Context(), put); err != nil || answer.Set.Job != 1 {
		t.Fatalf("%v, %v", answer, err)
	}

	r.user = "ann"
	for _, q := range []*proto.PoliciesRequest{{Put: put.Put}, {Remove: "p"}, {Run: true}} {
		q.Identity = r.identity()
		if _, err := r.jobs().Policies(t.Context(), q); !dfs.IsKind(rpc.FromStatus(err), dfs.PermissionDenied) {
			t.Errorf("%v by an ordinary user: %v", q, err)
		}
	}

	if answer, err := r.jobs().Policies(t.Context(), &proto.PoliciesRequest{Identity: r.identity()}); err != nil ||
		len(answer.Set.Policies) != 1 {
		t.Errorf("ann sees %v, %v", answer, err)
	}
}

// TestSubmittedOnce checks that a retried submission returns the same job, even after that job has
// moved its source.
func TestSubmittedOnce(t *testing.T) { testenv.Virtual(t, testSubmittedOnce) }

func testSubmittedOnce(t *testing.T) {
	r := newRig(t)
	r.session = r.must(&proto.Operation{
		Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: 1}},
	}).Session
	r.must(opMount("/a", "mem://a", false))
	r.must(opMkdir("/a/dir"))
	request := &proto.SubmitJobRequest{
		Spec:     &proto.JobSpec{Kind: job.Move, Paths: []string{"/a/dir"}, Target: "/a/moved"},
		Identity: r.identity(), Nonce: 7,
	}
	first, err := r.jobs().Submit(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}

	r.must(opRename("/a/dir", "/a/moved"))
	if again, err := r.jobs().Submit(t.Context(), request); err != nil || again.Id != first.Id {
		t.Errorf("retried Submit: %v, %v", again, err)
	}

	r.user = "ann" // Another user has guessed the nonce.
	request.Identity = r.identity()
	if stolen, err := r.jobs().Submit(t.Context(), request); err == nil {
		t.Errorf("another user received %v", stolen)
	}
}

// TestAfterOwnJobs checks that a user cannot make a job depend on another job that the user may not
// see.
func TestAfterOwnJobs(t *testing.T) { testenv.Virtual(t, testAfterOwnJobs) }

func testAfterOwnJobs(t *testing.T) {
	r := newRig(t)
	first, err := r.submit(&proto.JobSpec{Kind: job.Load, Paths: []string{"/"}})
	if err != nil {
		t.Fatal(err)
	}

	behind := &proto.JobSpec{Kind: job.Load, Paths: []string{"/"}, After: first.Id}
	for _, test := range []struct {
		user  string
		after uint64
		want  dfs.Kind
	}{{"ann", first.Id, dfs.PermissionDenied}, {"ann", 99, dfs.NotFound}, {"root", first.Id, dfs.Unknown}} {
		r.user, behind.After = test.user, test.after
		if _, err := r.submit(behind); dfs.KindOf(err) != test.want {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

// TestNoTasksOfLostJobs checks that no task is leased before its job is committed to the journal.
// The ID of a job that fails to commit is reused, so the task's report would complete a different
// job. Simulator seed 1639 found this bug.
func TestNoTasksOfLostJobs(t *testing.T) {
	j := &scriptedJournal{}
	onVirtualTime(t, func(r *rig) {
		ctx := context.Background()
		r.must(opMkdir("/d"))

		j.with(func() {
			j.refuse = dfs.Errorf(dfs.Unavailable, "append", "", "no majority")
			j.refusing = func() {
				_ = r.h.Sleep(ctx, time.Second)
			}
		})

		submitted := r.h.NewEvent()
		r.h.Go("submit", func() {
			defer submitted.Set()
			if _, err := r.submit(&proto.JobSpec{Kind: job.Free, Paths: []string{"/d"}}); err == nil {
				t.Error("Submit succeeded although its entry was rejected")
			}
		})

		if given, _ := r.jobs().Lease(ctx,
			&proto.LeaseTaskRequest{Executor: "x", WaitNs: int64(time.Minute)}); given.GetTask() != nil {
			t.Errorf("an executor leased a task of the lost job: %v", given.Task)
		}
		_ = submitted.Wait(ctx)
	}, useJournal(j))
}

// TestJobAfterAnother checks that a dependent job may name paths that do not exist yet, fails when
// its predecessor is canceled, and leaves the history after the retention time.
func TestJobAfterAnother(t *testing.T) {
	var log bytes.Buffer
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/a", "mem://a", false))
		first, err := r.submit(&proto.JobSpec{Kind: job.Load, Paths: []string{"/a", "/a", "/a/*"}})
		if err != nil || len(first.Roots) != 1 {
			r.t.Fatal(first, err)
		}

		for _, spec := range []*proto.JobSpec{
			{Kind: job.Load, Paths: []string{"/a/new", "/a/soon/*"}},
			{Kind: job.Copy, Paths: []string{"/a/new"}, Target: "/a/soon/copy"},
		} {
			if _, err := r.submit(spec); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("%v: %v", spec, err)
			}
			spec.After = first.Id
			if j, err := r.submit(spec); err != nil || len(j.Roots) != len(spec.Paths) {
				t.Errorf("%v: %v, %v", spec, j, err)
			}
		}

		ctx := context.Background()
		if _, err := r.jobs().Control(ctx, &proto.ControlJobRequest{
			Identity: r.identity(), Id: first.Id, Action: proto.ControlJobRequest_CANCEL,
		}); err != nil {
			r.t.Fatal(err)
		}

		for _, want := range []int{3, 3, 0} {
			if all, err := r.jobs().List(ctx,
				&proto.ListJobsRequest{Identity: r.identity(), History: true}); err != nil || len(all.Jobs) != want {
				t.Errorf("the history is %v, %v; want %d jobs", all, err, want)
			}
			r.sleep(40 * time.Second)
		}

		if records, err := r.m.state.Jobs(); err != nil || len(records) != 1 {
			// Only the ID counter remains.
			t.Errorf("%d records are left, %v", len(records), err)
		}
	}, func(c *Config) {
		c.Log = slog.New(slog.NewTextHandler(&log, nil))
		c.JobHistory.Retention = time.Minute
	})

	if text := log.String(); strings.Count(text, "job ended") != 3 || strings.Count(text, "JOB_FAILED") != 2 {
		t.Errorf("the log says:\n%s", text)
	}
}

// TestExpiryInReadOnlyMount checks that an expiry policy is rejected for a read-only mount, unless
// a writable mount is nested in it.
func TestExpiryInReadOnlyMount(t *testing.T) { testenv.Virtual(t, testExpiryInReadOnlyMount) }

func testExpiryInReadOnlyMount(t *testing.T) {
	r := newRig(t)
	r.must(opMount("/ro", "mem://ro", true))

	put := func() error {
		_, err := r.jobs().Policies(t.Context(), &proto.PoliciesRequest{
			Identity: r.identity(), Put: &proto.Policy{Name: "p", Pattern: "/ro/*", Expire: new(true)},
		})
		return rpc.FromStatus(err)
	}

	if err := put(); !dfs.IsKind(err, dfs.ReadOnly) {
		t.Error(err)
	}

	r.must(opMount("/ro/scratch", "mem://rw", false))
	if err := put(); err != nil {
		t.Error(err)
	}
}
