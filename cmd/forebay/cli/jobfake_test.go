//go:build e2e

package cli

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// fakeJobs implements the Jobs service with canned responses, and records the requests.
type fakeJobs struct {
	pb.UnimplementedJobsServer
	mu       sync.Mutex
	jobs     []*pb.Job // newest first; successive Get calls return successive entries with the same ID
	policies *pb.PolicySet
	err      error // if set, returned by every RPC
	page     int   // jobs per List response; 0 means all

	submitted []*pb.JobSpec
	changed   []*pb.PoliciesRequest
	listed    int

	decommission  [][]*pb.DecommissioningWorker // successive responses; the last one repeats
	decommissions []*pb.DecommissionRequest
}

// Decommission implements pb.JobsServer.
func (f *fakeJobs) Decommission(_ context.Context, r *pb.DecommissionRequest) (*pb.DecommissionResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r.Identity = nil
	f.decommissions = append(f.decommissions, r)
	answer := &pb.DecommissionResponse{}
	if len(f.decommission) > 0 {
		answer.Workers = f.decommission[0]
		f.decommission = f.decommission[min(1, len(f.decommission)-1):]
	}
	return answer, rpc.ToStatus(f.err)
}

// Submit implements pb.JobsServer.
func (f *fakeJobs) Submit(_ context.Context, r *pb.SubmitJobRequest) (*pb.Job, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.submitted = append(f.submitted, r.Spec)
	return &pb.Job{Id: 7, Spec: r.Spec, Owner: r.Identity, Counts: &pb.JobCounts{}}, rpc.ToStatus(f.err)
}

// Get implements pb.JobsServer.
func (f *fakeJobs) Get(_ context.Context, r *pb.GetJobRequest) (*pb.Job, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	at := slices.IndexFunc(f.jobs, func(j *pb.Job) bool { return j.Id == r.Id })
	if f.err != nil || at < 0 {
		return nil, rpc.ToStatus(dfs.Wrap(f.err, "find job", "x"))
	}

	j := f.jobs[at]
	if at+1 < len(f.jobs) && f.jobs[at+1].Id == r.Id {
		f.jobs = slices.Delete(f.jobs, at, at+1)
	}
	return j, nil
}

// List implements pb.JobsServer.
func (f *fakeJobs) List(_ context.Context, r *pb.ListJobsRequest) (*pb.ListJobsResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.listed++
	answer := &pb.ListJobsResponse{}
	for _, j := range f.jobs {
		if (j.Finished != 0) != r.History || (r.Before != 0 && j.Id >= r.Before) {
			continue
		}
		if f.page > 0 && len(answer.Jobs) == f.page {
			answer.More = true
			break
		}
		answer.Jobs = append(answer.Jobs, j)
	}
	return answer, rpc.ToStatus(f.err)
}

// Control implements pb.JobsServer.
func (f *fakeJobs) Control(_ context.Context, r *pb.ControlJobRequest) (*pb.Job, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r.Id == 13 {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.Conflict, "control job", "", "job 13 has ended"))
	}
	state := map[pb.ControlJobRequest_Action]pb.JobState{
		pb.ControlJobRequest_CANCEL: pb.JobState_JOB_CANCELED, pb.ControlJobRequest_PAUSE: pb.JobState_JOB_PAUSED,
		pb.ControlJobRequest_RESUME: pb.JobState_JOB_QUEUED,
	}[r.Action]
	return &pb.Job{Id: r.Id, State: state}, nil
}

// Policies implements pb.JobsServer.
func (f *fakeJobs) Policies(_ context.Context, r *pb.PoliciesRequest) (*pb.PoliciesResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r.Identity = nil
	f.changed = append(f.changed, r)
	return &pb.PoliciesResponse{Set: f.policies}, rpc.ToStatus(f.err)
}

// serve starts a server for f and returns an environment that points commands to it.
func (f *fakeJobs) serve(t *testing.T) (environ []string) {
	t.Helper()
	s, err := host.NewReal().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	pb.RegisterJobsServer(s, f)
	s.Serve()
	t.Cleanup(func() { s.Stop(t.Context()) })
	return []string{"FOREBAY_MASTERS=" + s.Addr()}
}

// TestWhatIsSubmitted checks the JobSpec that each flag produces, and that flags of other job kinds
// are rejected without an RPC.
func TestWhatIsSubmitted(t *testing.T) { testenv.Virtual(t, testWhatIsSubmitted) }

func testWhatIsSubmitted(t *testing.T) {
	f := &fakeJobs{}
	environ := f.serve(t)
	for _, test := range []struct {
		line string
		want *pb.JobSpec // nil if the command must be rejected
	}{
		{"check / --repair --data --max-rate 1KiB",
			&pb.JobSpec{Kind: "check", Paths: []string{"/"}, Repair: true, Data: true, MaxRate: 1024}},
		{"check /a --max-rate 1.5MiB --max-requests 500",
			&pb.JobSpec{Kind: "check", Paths: []string{"/a"}, MaxRate: 3 << 19, MaxRequests: 500}},
		{"replicate /a /b/* --replicas 2 --priority 1 --after 9",
			&pb.JobSpec{Kind: "replicate", Paths: []string{"/a", "/b/*"}, Replicas: 2, Priority: 1, After: 9}},
		// The command does not validate paths; a real master would reject this one.
		{"check -- -x", &pb.JobSpec{Kind: "check", Paths: []string{"-x"}}},
		{line: "check"}, {line: "replicate /a --repair"}, {line: "check / --verify"},
		{line: "check /a --max-rate fast"}, {line: "check /a --max-requests many"}, {line: "check /a --after x"},
		{line: "replicate /a --metadata-only"}, {line: "replicate /a --replicas 99999999999"},
		{line: "load /a"}, {line: "copy /a /b"}, {line: "repair /a"}, {line: "policy /a"},
	} {
		f.submitted = nil
		code, out, errs := forebay(t, environ, append([]string{"job", "submit"}, strings.Fields(test.line)...)...)
		switch {
		case test.want == nil:
			if code != exitUsage || errs == "" || len(f.submitted) != 0 {
				t.Errorf("%s: code %d, %s%s, submitted %v", test.line, code, out, errs, f.submitted)
			}
		case code != exitOK || out != "7\n" || errs != "" || len(f.submitted) != 1 ||
			!gproto.Equal(f.submitted[0], test.want):
			t.Errorf("%s: code %d, %s%s, submitted %v, want %v", test.line, code, out, errs, f.submitted, test.want)
		}
	}
}

// TestRefusedJobs checks that an error from the master is printed once and determines the exit
// code.
func TestRefusedJobs(t *testing.T) { testenv.Virtual(t, testRefusedJobs) }

func testRefusedJobs(t *testing.T) {
	f := &fakeJobs{jobs: []*pb.Job{{Id: 1}}}
	environ := f.serve(t)
	for kind, want := range map[dfs.Kind]int{
		dfs.NotFound: exitNotFound, dfs.PermissionDenied: exitPermission, dfs.Conflict: exitWrongState,
		dfs.InvalidArgument:    exitUsage,
		dfs.UnsupportedFeature: exitUnsupported, dfs.Corrupted: exitDataLost,
	} {
		f.err = dfs.Errorf(kind, "ask", "/a", "as if it were so")
		for _, line := range []string{
			"job submit check /a", "job submit check /a -w", "job ls", "job stat 1", "job watch 1", "policy ls",
			"policy rm a", "policy run",
		} {
			code, out, errs := forebay(t, environ, strings.Fields(line)...)
			if code != want || strings.Count(errs, "as if it were so") != 1 || strings.Count(errs, "\n") != 1 ||
				strings.Contains(out, "as if") {
				t.Errorf("%s, %v: code %d, want %d: %s%s", line, kind, code, want, out, errs)
			}
		}
	}
}

// TestWatchedJobs checks that watch prints the result of every job and exits with 1 if any did not
// succeed.
func TestWatchedJobs(t *testing.T) { testenv.Virtual(t, testWatchedJobs) }

func testWatchedJobs(t *testing.T) {
	spec, n := &pb.JobSpec{Kind: "load", Paths: []string{"/a"}}, &pb.JobCounts{Found: 2, Done: 2}
	ended := func(id uint64, state pb.JobState, reason string) *pb.Job {
		return &pb.Job{
			Id: id, Spec: spec, State: state, Reason: reason, Started: 1, Finished: int64(time.Second) + 1, Counts: n,
		}
	}

	f := &fakeJobs{jobs: []*pb.Job{
		{Id: 1, Spec: spec, State: pb.JobState_JOB_RUNNING, Counts: n}, ended(1, pb.JobState_JOB_DONE, ""),
		ended(2, pb.JobState_JOB_FAILED, "1 of 2 files failed"), ended(3, pb.JobState_JOB_CANCELED, ""),
		ended(4, pb.JobState_JOB_DONE, ""),
	}}

	environ := f.serve(t)
	for _, test := range []struct {
		line string
		code int
		has  []string
	}{
		{"job watch 1", exitOK, []string{"job 1: load /a\n  done, 1s\n"}},
		{"job watch 4 1", exitOK, []string{"job 4: ", "job 1: "}},
		{"job watch 2", exitError, []string{"failed: 1 of 2 files failed, 1s"}},
		{"job watch 3", exitError, []string{"canceled, 1s"}},
		{"job watch 2 4 3", exitError, []string{"job 2: ", "job 4: ", "job 3: "}},
		{"job stat 2", exitOK, []string{"failed: "}}, // stat succeeds for a failed job
		{"--json job watch 2", exitError, []string{`"state": "failed"`, `"reason": "1 of 2 files failed"`}},
	} {
		code, out, errs := forebay(t, environ, strings.Fields(test.line)...)
		if code != test.code || errs != "" {
			t.Errorf("%s: code %d, want %d and no error message: %s", test.line, code, test.code, errs)
		}
		for _, part := range test.has {
			if strings.Count(out, part) != 1 {
				t.Errorf("%s: %q is not there once:\n%s", test.line, part, out)
			}
		}
	}
}

// interruptingHost cancels the command as soon as it sleeps.
type interruptingHost struct {
	host.Host
	interrupt context.CancelFunc
}

// Sleep implements host.Host.
func (h interruptingHost) Sleep(ctx context.Context, _ time.Duration) error {
	h.interrupt()
	return ctx.Err()
}

// TestWatchInterrupted checks that Ctrl-C exits with 130 and explains that the job is still
// running.
func TestWatchInterrupted(t *testing.T) { testenv.Virtual(t, testWatchInterrupted) }

func testWatchInterrupted(t *testing.T) {
	f := &fakeJobs{
		jobs: []*pb.Job{
			{Id: 1, Spec: &pb.JobSpec{Kind: "load"}, State: pb.JobState_JOB_RUNNING, Counts: &pb.JobCounts{}},
		},
	}

	var errs strings.Builder
	con := testConsole(&errs)
	c, err := connection.NewDialer(con, &settings.Loader{Environ: f.serve(t)}, host.NewReal()).Connect()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()

	ctx, cancel := context.WithCancel(t.Context())
	h := interruptingHost{host.NewReal(), cancel}
	code := exit(con, jobcmd.Watch(ctx, con, h, c, 1))
	if code != exitInterrupted || !strings.Contains(errs.String(), "job 1 is still running") ||
		!strings.Contains(errs.String(), "forebay job cancel 1") {
		t.Errorf("code %d: %s", code, errs.String())
	}
}

// TestListedJobs checks that paged responses are joined into one list, with one line or object per
// job.
func TestListedJobs(t *testing.T) { testenv.Virtual(t, testListedJobs) }

func testListedJobs(t *testing.T) {
	f := &fakeJobs{page: 2}
	for id := uint64(5); id > 0; id-- {
		f.jobs = append(f.jobs, &pb.Job{
			Id: id, Spec: &pb.JobSpec{Kind: "copy", Paths: []string{"/a\nb"}, Target: "/t"},
			Owner: &pb.Identity{User: "ann"}, State: pb.JobState_JOB_RUNNING,
			Listed: id%2 == 0, Counts: &pb.JobCounts{Found: 9, Done: 4, Failed: 1, Bytes: 2048},
		})
	}

	environ := f.serve(t)
	code, out, errs := forebay(t, environ, "job", "ls")
	lines := strings.Split(strings.TrimSuffix(out, "\n"), "\n")
	if code != exitOK || errs != "" || len(lines) != 6 || f.listed != 3 {
		t.Fatalf("code %d, %d requests, %d lines:\n%s%s", code, f.listed, len(lines), out, errs)
	}

	for i, want := range []string{
		"ID KIND STATE USER DONE/FOUND FAILED BYTES PATHS", `5 copy running ann 4/9+ 1 2.0KiB /a\nb -> /t`,
		`4 copy running ann 4/9 1 2.0KiB /a\nb -> /t`,
	} {
		if got := strings.Join(strings.Fields(lines[i]), " "); got != want {
			t.Errorf("line %d: %q, want %q", i, got, want)
		}
	}

	_, out, _ = forebay(t, environ, "job", "ls", "--json")
	var all []admin.JobInfo
	if err := json.Unmarshal([]byte(out), &all); err != nil || len(all) != 5 || all[0].ID != 5 || all[4].ID != 1 ||
		all[0].Paths[0] != "/a\nb" || all[0].Found != 9 {
		t.Errorf("%v: %s", err, out)
	}

	_, out, _ = forebay(t, environ, "job", "history", "--json")
	if out != "[]\n" {
		t.Errorf("nothing has ended: %s", out)
	}
}

// TestControlledJobs checks that each job is handled separately and that the first error determines
// the exit code.
func TestControlledJobs(t *testing.T) { testenv.Virtual(t, testControlledJobs) }

func testControlledJobs(t *testing.T) {
	environ := (&fakeJobs{}).serve(t)
	for _, test := range []struct {
		line, out, errs string
		code            int
	}{
		{"pause 1", "job 1: paused\n", "", exitOK},
		{"resume 1 2", "job 1: queued\njob 2: queued\n", "", exitOK},
		{"cancel 1 13 2", "job 1: canceled\njob 2: canceled\n", "has ended", exitWrongState},
		{"cancel x 13 2", "job 2: canceled\n", "want a number", exitUsage},
		{"cancel 18446744073709551616", "", "want a number", exitUsage},
		{"cancel", "", "arg", exitUsage},
	} {
		code, out, errs := forebay(t, environ, append([]string{"job"}, strings.Fields(test.line)...)...)
		if code != test.code || out != test.out || !strings.Contains(errs, test.errs) ||
			(errs == "") != (test.errs == "") {
			t.Errorf("%s: code %d, %q, %q", test.line, code, out, errs)
		}
	}
}

// TestPolicyRequests checks the request that each policy flag produces, distinguishing true, false
// and unset.
func TestPolicyRequests(t *testing.T) { testenv.Virtual(t, testPolicyRequests) }

func testPolicyRequests(t *testing.T) {
	f := &fakeJobs{policies: &pb.PolicySet{}}
	environ := f.serve(t)
	put := func(before string, p *pb.Policy) *pb.PoliciesRequest {
		p.Name, p.Pattern = "n", "/p/*"
		return &pb.PoliciesRequest{Put: p, Before: before}
	}
	day := int64(24 * time.Hour)
	for _, test := range []struct {
		line string
		want *pb.PoliciesRequest // nil if the command must be rejected without an RPC
	}{
		{"add n /p/*", put("", &pb.Policy{})}, // a policy without actions, which a real master would reject
		{"add n /p/* --pin", put("", &pb.Policy{Pin: new(true)})},
		{"add n /p/* --pin=false --expire=false", put("", &pb.Policy{Pin: new(false), Expire: new(false)})},
		{"add n /p/* --replicas 0", put("", &pb.Policy{Replicas: new(int32(0))})},
		{"add n /p/* --replicas 2 --persist --before m",
			put("m", &pb.Policy{Replicas: new(int32(2)), Persist: new(true)})},
		{"add n /p/* --free --older-than 2d --younger-than 72h",
			put("", &pb.Policy{Free: new(true), OlderNs: 2 * day, YoungerNs: 3 * day})},
		{"add n /p/* --expire --larger-than 1KiB --smaller-than 1MiB",
			put("", &pb.Policy{Expire: new(true), LargerBytes: 1 << 10, SmallerBytes: 1 << 20})},
		{"rm n", &pb.PoliciesRequest{Remove: "n"}},
		{"ls", &pb.PoliciesRequest{}},
		{line: "add n"}, {line: "add n /p --older-than soon --pin"}, {line: "add n /p --larger-than much --pin"},
		{line: "add n /p --pin=perhaps"},
		{line: "add n /p --replicas many"}, {line: "rm"}, {line: "ls n"}, {line: "run n"},
	} {
		f.changed = nil
		code, out, errs := forebay(t, environ, append([]string{"policy"}, strings.Fields(test.line)...)...)
		switch {
		case test.want == nil:
			if code != exitUsage || errs == "" || len(f.changed) != 0 {
				t.Errorf("%s: code %d, %s%s, asked %v", test.line, code, out, errs, f.changed)
			}
		case code != exitOK || errs != "" || len(f.changed) == 0 ||
			!gproto.Equal(f.changed[len(f.changed)-1], test.want):
			t.Errorf("%s: code %d, %s%s, asked %v, want %v", test.line, code, out, errs, f.changed, test.want)
		}
	}
}

// TestListedPolicies checks that policies keep their order and that JSON omits unset fields.
func TestListedPolicies(t *testing.T) { testenv.Virtual(t, testListedPolicies) }

func testListedPolicies(t *testing.T) {
	f := &fakeJobs{policies: &pb.PolicySet{Policies: []*pb.Policy{
		{Name: "z", Pattern: "/z", Pin: new(false), Replicas: new(int32(2))},
		{Name: "a", Pattern: "/a", OlderNs: int64(time.Hour), LargerBytes: 1024, Expire: new(true)},
	}}}
	environ := f.serve(t)
	_, out, _ := forebay(t, environ, "policy", "ls")
	var rows []string
	for line := range strings.Lines(out) {
		rows = append(rows, strings.Join(strings.Fields(line), " "))
	}

	if want := []string{
		"NAME PATTERN CONDITIONS ACTIONS", "z /z - unpin, 2 replicas",
		"a /a older than 1h0m0s, larger than 1.0KiB expire",
	}; !slices.Equal(rows, want) {
		t.Errorf("the table is %q, want %q", rows, want)
	}

	_, out, _ = forebay(t, environ, "policy", "ls", "--json")
	var all []map[string]any
	if err := json.Unmarshal([]byte(out), &all); err != nil || len(all) != 2 {
		t.Fatalf("%v: %s", err, out)
	}
	if p := all[0]; len(p) != 4 || p["name"] != "z" || p["pin"] != false || p["replicas"] != 2.0 {
		t.Errorf("the first is %v", p)
	}
	if p := all[1]; len(p) != 5 || p["olderThan"] != "1h0m0s" || p["largerThan"] != 1024.0 || p["expire"] != true {
		t.Errorf("the second is %v", p)
	}

	f.policies = &pb.PolicySet{}
	_, out, _ = forebay(t, environ, "policy", "ls", "--json")
	if out != "[]\n" {
		t.Errorf("no policies: %q", out)
	}

	if code, _, errs := forebay(t, environ, "policy", "run"); code != exitNotFound ||
		!strings.Contains(errs, "there are none") {
		t.Errorf("a round without policies: code %d, %s", code, errs)
	}
}
