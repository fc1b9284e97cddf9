package job

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestControlInEveryState checks each action in each job state, and that the result survives a
// failover.
func TestControlInEveryState(t *testing.T) {
	const (
		queued, running, paused = proto.JobState_JOB_QUEUED, proto.JobState_JOB_RUNNING, proto.JobState_JOB_PAUSED
		done, failed, canceled  = proto.JobState_JOB_DONE, proto.JobState_JOB_FAILED, proto.JobState_JOB_CANCELED
		refused                 = proto.JobState(-1)
	)

	in := map[proto.JobState]func(b *harness) uint64{
		queued: func(b *harness) uint64 { return b.submit("u", 3) },
		running: func(b *harness) uint64 {
			id := b.submit("u", 3)
			b.report(b.done("x", b.lease("x")))
			return id
		},
		paused: func(b *harness) uint64 {
			id := b.submit("u", 3)
			_, _ = b.Control(b.now, id, proto.ControlJobRequest_PAUSE)
			return id
		},
		done: func(b *harness) uint64 {
			id := b.submit("u", 0)
			b.report(b.done("x", b.lease("x")))
			return id
		},
		failed: func(b *harness) uint64 {
			id := b.submit("u", 1)
			r := b.done("x", b.lease("x"))
			r.Error = rpc.ErrorToProto(dfs.Errorf(dfs.PermissionDenied, "list", "/u", "as if"))
			b.report(r)
			return id
		},
		canceled: func(b *harness) uint64 {
			id := b.submit("u", 3)
			_, _ = b.Control(b.now, id, proto.ControlJobRequest_CANCEL)
			return id
		},
	}

	for _, test := range []struct {
		from                  proto.JobState
		pause, resume, cancel proto.JobState
	}{
		{queued, paused, queued, canceled},
		{running, paused, running, canceled},
		{paused, paused, queued, canceled},
		{done, refused, refused, refused},
		{failed, refused, refused, refused},
		{canceled, refused, refused, canceled},
	} {
		for action, want := range map[proto.ControlJobRequest_Action]proto.JobState{
			proto.ControlJobRequest_PAUSE: test.pause, proto.ControlJobRequest_RESUME: test.resume,
			proto.ControlJobRequest_CANCEL: test.cancel,
		} {
			b := newHarness(t)
			id := in[test.from](b)
			if got := b.Get(id).State; got != test.from {
				t.Fatalf("initial job state = %v, want %v", got, test.from)
			}

			j, err := b.Control(b.now, id, action)
			b.commit()

			if want == refused {
				if !dfs.IsKind(err, dfs.Conflict) || b.Get(id).State != test.from {
					t.Errorf("%v in state %v = %v, %v; want Conflict and no state change", action, test.from, j, err)
				}
				continue
			}

			if err != nil || j.State != want {
				t.Errorf("%v in state %v = %v, %v; want %v", action, test.from, j, err, want)
			}

			b.failover()
			if got := b.Get(id).State; got != want {
				t.Errorf("%v in state %v: state after failover = %v, want %v", action, test.from, got, want)
			}
		}
	}

	b := newHarness(t)
	if _, err := b.Control(b.now, b.submit("u", 1), 99); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("unknown action: %v", err)
	}
}

// TestBackoff checks that the delay between attempts doubles up to a minute.
func TestBackoff(t *testing.T) {
	b := newHarness(t)
	id := b.StartSystemJob(b.now, &proto.JobSpec{Kind: Repair}, nil, []*proto.JobTask{{Files: 1}})
	var pauses []int
	for b.Get(id).Finished == 0 {
		began, task := b.now, b.lease("x")
		for task == nil {
			next := b.Next()
			if !next.After(b.now) {
				t.Fatalf("Next() = %v, want a time after %v", next, b.now)
			}
			b.now = next.Add(-1)
			if early := b.lease("x"); early != nil {
				t.Fatalf("task %v was leased before its backoff ended", early)
			}
			b.now = next
			task = b.lease("x")
		}

		if task.Attempts > 0 {
			pauses = append(pauses, int(b.now.Sub(began).Seconds()))
		}

		b.report(&proto.ReportTaskRequest{
			Executor: "x", Job: id, Task: task.Id, Done: true, Retry: true, Counts: &proto.JobCounts{Failed: 1},
		})
	}

	if want := []int{1, 2, 4, 8, 16, 32, 60, 60, 60}; !slices.Equal(pauses, want) {
		t.Errorf("backoff delays = %v s, want %v", pauses, want)
	}
}

// TestCountsOverAttempts checks that each file is counted once over several attempts, and as
// unchanged only if no attempt changed it.
func TestCountsOverAttempts(t *testing.T) {
	away := rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "list", "/a", "as if"))
	type try struct {
		counts *proto.JobCounts
		retry  bool
		err    *proto.Error
		lost   bool // the executor reports progress and then dies
	}

	n := func(done, unchanged, failed int64) *proto.JobCounts {
		return &proto.JobCounts{Done: done, Unchanged: unchanged, Failed: failed, Bytes: 10}
	}
	for name, test := range map[string]struct {
		tries                            []try
		done, unchanged, failed, retries int64
	}{
		"at once":                      {[]try{{counts: n(5, 2, 0)}}, 5, 2, 0, 0},
		"more files than listed":       {[]try{{counts: n(7, 0, 0)}}, 7, 0, 0, 0},
		"retry finds files unchanged":  {[]try{{counts: n(3, 1, 2), retry: true}, {counts: n(5, 3, 0)}}, 5, 1, 0, 1},
		"files vanish before the task": {[]try{{counts: n(3, 1, 0)}}, 3, 1, 0, 0},
		"executor dies mid-task":       {[]try{{counts: n(2, 0, 0), lost: true}, {counts: n(5, 2, 0)}}, 5, 0, 0, 1},
		"one file fails permanently":   {[]try{{counts: n(4, 0, 1)}}, 4, 0, 1, 0},
		"walk fails permanently":       {[]try{{counts: n(2, 0, 0), err: away}}, 2, 0, 3, 0},
		"transient failures": {
			[]try{
				{counts: n(4, 0, 1), retry: true}, {counts: n(0, 0, 0), err: away, retry: true}, {counts: n(5, 4, 0)},
			}, 5, 0, 0, 2,
		},
	} {
		b := newHarness(t)
		id := b.StartSystemJob(b.now, &proto.JobSpec{Kind: Repair}, nil,
			[]*proto.JobTask{{Files: 5, Range: &proto.JobRange{}}})
		b.commit()

		for i, try := range test.tries {
			b.now = b.now.Add(backoffMax)
			task := b.lease("x")
			if task == nil {
				t.Fatalf("%s: no task to lease for attempt %d: %v", name, i+1, b.Get(id))
			}

			b.report(&proto.ReportTaskRequest{
				Executor: "x", Job: id, Task: task.Id, Done: !try.lost, Counts: try.counts,
				Retry: try.retry, Error: try.err,
			})

			if try.lost {
				b.now = b.now.Add(LeaseTime)
				if early := b.lease("y"); early != nil {
					t.Fatalf("%s: task %v was leased again without backoff", name, early)
				}
			}
			b.failover()
		}

		state := proto.JobState_JOB_DONE
		if test.failed > 0 {
			state = proto.JobState_JOB_FAILED
		}

		j := b.Get(id)
		if c := j.Counts; j.State != state || c.Done != test.done || c.Unchanged != test.unchanged ||
			c.Failed != test.failed || c.Retries != test.retries ||
			c.Bytes != int64(10*len(test.tries)) {
			t.Errorf("%s: %v", name, j)
		}
	}
}

// TestMissingFiles checks that files which an attempt does not find count as vanished, unless an
// earlier attempt may have moved them.
func TestMissingFiles(t *testing.T) {
	for _, test := range []struct {
		kind           string
		retried        bool
		done, vanished int64
	}{{Copy, false, 2, 3}, {Copy, true, 2, 3}, {Move, false, 2, 3}, {Move, true, 4, 1}} {
		b := newHarness(t)
		id := b.StartSystemJob(b.now, &proto.JobSpec{Kind: test.kind}, nil,
			[]*proto.JobTask{{Files: 5, Range: &proto.JobRange{}}})
		b.commit()

		attempt := func(counts *proto.JobCounts) {
			b.now = b.now.Add(backoffMax)
			b.report(&proto.ReportTaskRequest{
				Executor: "x", Job: id, Task: b.lease("x").Id, Done: true, Counts: counts, Retry: counts.Failed > 0,
			})
		}

		if test.retried {
			attempt(&proto.JobCounts{Done: 2, Failed: 3})
		}
		attempt(&proto.JobCounts{Done: 2, Vanished: 1})

		if c := b.Get(id).Counts; c.Done != test.done || c.Vanished != test.vanished || c.Unchanged != 0 {
			t.Errorf("%+v: %v", test, c)
		}
	}
}

// TestPages checks that paged listings return each visible job once, newest first.
func TestPages(t *testing.T) {
	b := newHarness(t)
	var anns []uint64
	for i := range 11 {
		id := b.submit([]string{"ann", "bob"}[i%2], 1)
		if i%4 == 1 || i%4 == 2 { // one job of each user
			_, _ = b.Control(b.now, id, proto.ControlJobRequest_CANCEL)
		} else if i%2 == 0 {
			anns = append([]uint64{id}, anns...)
		}
	}

	want := func(j *proto.Job) bool { return j.Owner.User == "ann" }
	for limit := 1; limit <= len(anns)+1; limit++ {
		var got []uint64
		for before, more := uint64(0), true; more; {
			var page []*proto.Job
			page, more = b.List(false, before, limit, want)
			if len(page) > limit || (more && len(page) < limit) {
				t.Fatalf("List with limit %d returned %d jobs, more = %v", limit, len(page), more)
			}

			for _, j := range page {
				got, before = append(got, j.Id), j.Id
			}

			if more != (len(got) < len(anns)) {
				t.Fatalf("after %d of %d jobs, more = %v", len(got), len(anns), more)
			}
		}

		if !slices.Equal(got, anns) {
			t.Errorf("page size %d: jobs = %v, want %v", limit, got, anns)
		}
	}
}

// TestOrderOfPolicies checks a policy's position after it is added, replaced or moved, and that
// errors change nothing.
func TestOrderOfPolicies(t *testing.T) {
	for _, test := range []struct {
		name, before string
		order        string
		err          dfs.Kind // Unknown means no error
	}{
		{"new", "", "a b c new", 0}, {"new", "a", "new a b c", 0}, {"new", "c", "a b new c", 0},
		{"b", "", "a b c", 0}, {"b", "b", "a b c", 0}, {"c", "a", "c a b", 0}, {"a", "c", "b a c", 0},
		{"new", "missing", "a b c", dfs.NotFound}, {"a", "nobody", "a b c", dfs.NotFound},
		{"with/slash", "", "a b c", dfs.InvalidArgument},
	} {
		b := newHarness(t)
		for _, name := range []string{"a", "b", "c"} {
			if err := b.PutPolicy(b.now, &proto.Policy{Name: name, Pattern: "/x", Pin: yes}, "", root); err != nil {
				t.Fatal(err)
			}
		}

		// Keep the old slice, as an executor might, to check that it is not modified.
		given := b.policies.Policies
		err := b.PutPolicy(b.now, &proto.Policy{Name: test.name, Pattern: "/y", Pin: no}, test.before, root)
		if (err != nil || test.err != 0) && !dfs.IsKind(err, test.err) {
			t.Errorf("%s before %q: %v", test.name, test.before, err)
		}

		b.commit()
		b.failover()

		var order []string
		for _, p := range b.Policies().Policies {
			order = append(order, p.Name)
			if changed := p.Pattern == "/y"; changed != (err == nil && p.Name == test.name) {
				t.Errorf("%s before %q: policy %s has unexpected pattern %s", test.name, test.before, p.Name, p.Pattern)
			}
		}

		if got := strings.Join(order, " "); got != test.order {
			t.Errorf("%s before %q: %s, want %s", test.name, test.before, got, test.order)
		}
		if len(given) != 3 || given[0].Name != "a" || given[1].Name != "b" || given[2].Name != "c" ||
			given[1].Pattern != "/x" {
			t.Errorf("%s before %q: PutPolicy modified the previous policy slice: %v", test.name, test.before, given)
		}
	}
}

// TestMatchesAtBounds checks that comparisons are strict, and that the reason names the deciding
// condition.
func TestMatchesAtBounds(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	file := &dfs.FileStatus{Path: "/a/b/f.gz", Length: 100, ModTime: now.Add(-time.Hour)}
	hour := int64(time.Hour)
	for _, test := range []struct {
		rule *proto.Policy
		fits bool
		why  string
	}{
		{&proto.Policy{Pattern: "/a"}, true, "it matches /a"},
		{&proto.Policy{Pattern: "/a/*/*.gz"}, true, "it matches /a/*/*.gz"},
		{&proto.Policy{Pattern: "/a/*.gz"}, false, "it does not match /a/*.gz"},
		{&proto.Policy{Pattern: "/a/b/f.gz/deeper"}, false, "it does not match /a/b/f.gz/deeper"},
		{&proto.Policy{Pattern: "/ab"}, false, "it does not match /ab"},
		{&proto.Policy{Pattern: "/a", OlderNs: hour}, false, "it is not older than 1h0m0s"},
		{&proto.Policy{Pattern: "/a", OlderNs: hour - 1}, true, "it matches /a, older than 59m59.999999999s"},
		{&proto.Policy{Pattern: "/a", YoungerNs: hour}, false, "it is not younger than 1h0m0s"},
		{&proto.Policy{Pattern: "/a", LargerBytes: 100}, false, "it is not larger than 100 bytes"},
		{&proto.Policy{Pattern: "/a", SmallerBytes: 100}, false, "it is not smaller than 100 bytes"},
		{&proto.Policy{Pattern: "/a", LargerBytes: 99, SmallerBytes: 101}, true,
			"it matches /a, larger than 99 bytes, smaller than 101 bytes"},
		{&proto.Policy{Pattern: "/a", OlderNs: 2 * hour, LargerBytes: 200}, false, "it is not older than 2h0m0s"},
	} {
		if fits, why := Matches(test.rule, file, now); fits != test.fits || why != test.why {
			t.Errorf("%v: %v, %q; want %v, %q", test.rule, fits, why, test.fits, test.why)
		}
	}
}

// TestRangesLeaveNoGap checks, for random trees, that every path up to the last listed one is in
// exactly one task's range.
func TestRangesLeaveNoGap(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 2))
		paths := map[dfs.Path]bool{}
		for range 1 + rng.IntN(200) {
			p := dfs.Path("/r")
			for range 1 + rng.IntN(3) {
				p = p.Join(string("a-+0z"[rng.IntN(5)]) + string("a-+0z"[rng.IntN(5)]))
			}
			paths[p] = true
		}

		var listed, later []dfs.Path
		for p := range paths {
			later = append(later, p)
			if rng.IntN(4) > 0 {
				listed = append(listed, p)
			}
		}

		slices.SortFunc(listed, Compare)
		var tasks []*proto.JobTask
		next := &proto.JobRange{}
		for l, i := NewListing(nil, next), 0; i < len(listed); i++ {
			enough := l.Add(&dfs.FileStatus{Path: listed[i], Type: dfs.TypeFile, Length: int64(rng.IntN(TaskBytes))})
			if enough || rng.IntN(20) == 0 || i == len(listed)-1 { // A listing can also end by timeout.
				var found []*proto.JobTask
				found, next = l.Found()
				tasks = append(tasks, found...)
				l = NewListing(nil, next)
			}
		}

		for _, p := range later {
			in := 0
			for _, task := range tasks {
				if (task.Range.After == "" || Compare(p, dfs.Path(task.Range.After)) > 0) &&
					Compare(p, dfs.Path(task.Range.Last)) <= 0 {
					in++
				}
			}

			behind := len(listed) == 0 || Compare(p, listed[len(listed)-1]) > 0
			if want := 1; (!behind && in != want) || (behind && in != 0) {
				t.Fatalf("seed %d: %s is in %d task ranges; tasks: %v", seed, p, in, tasks)
			}
		}
	}
}

// TestReclaims checks that after a failover a task stays with the first executor that reports on it
// within ReclaimTime, and is otherwise leased to another executor.
func TestReclaims(t *testing.T) {
	type said struct {
		after    time.Duration // since the failover
		executor string
		revoked  bool
	}

	for name, test := range map[string]struct {
		reports []said
		free    time.Duration // when another executor can lease it
	}{
		"not reclaimed":             {nil, ReclaimTime},
		"reclaimed by its executor": {[]said{{RenewTime, "x", false}}, RenewTime + LeaseTime + backoffMin},
		"reported by two executors": {
			[]said{{time.Second, "x", false}, {2 * time.Second, "y", true}}, time.Second + LeaseTime + backoffMin,
		},
		"reported repeatedly": {
			[]said{{time.Second, "x", false}, {5 * time.Second, "x", false}}, 5*time.Second + LeaseTime + backoffMin,
		},
		"reclaimed just before the deadline": {
			[]said{{ReclaimTime - 1, "x", false}}, ReclaimTime - 1 + LeaseTime + backoffMin,
		},
	} {
		b := newHarness(t)
		id := b.StartSystemJob(b.now, &proto.JobSpec{Kind: Repair}, nil, []*proto.JobTask{{Files: 1}})
		task := b.lease("x")
		b.failover()

		began := b.now
		for _, r := range test.reports {
			b.now = began.Add(r.after)
			if other := b.lease("z"); other != nil {
				t.Errorf("%s: task %v was leased to another executor %v after the failover", name, other, r.after)
			}
			if revoked := b.report(&proto.ReportTaskRequest{
				Executor: r.executor, Job: id, Task: task.Id,
			}); revoked != r.revoked {
				t.Errorf("%s: report by %s: unexpected revoked = %v", name, r.executor, revoked)
			}
		}

		for b.lease("z") == nil {
			b.now = b.Next()
		}

		if got := b.now.Sub(began); got != test.free {
			t.Errorf("%s: task became available after %v, want %v", name, got, test.free)
		}
	}
}

// TestFullService checks that at MaxJobs new submissions fail, while retries and system jobs
// succeed.
func TestFullService(t *testing.T) {
	b := newHarness(t)
	spec, ann := &proto.JobSpec{Kind: Load, Paths: []string{"/a"}}, &proto.Identity{User: "ann"}
	first, err := b.Submit(b.now, spec, nil, ann, 5)
	if err != nil {
		t.Fatal(err)
	}

	b.active += MaxJobs - 1 // Pretend that the scheduler is full.
	if _, err := b.Submit(b.now, spec, nil, ann, 6); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("Submit beyond MaxJobs = %v, want ResourceExhausted", err)
	}
	if again, err := b.Submit(b.now, spec, nil, ann, 5); err != nil || again.Id != first.Id {
		t.Errorf("a retry: %v, %v", again, err)
	}
	if id := b.StartSystemJob(b.now, &proto.JobSpec{Kind: Repair}, nil,
		[]*proto.JobTask{{Files: 1}}); b.Get(id) == nil {
		t.Error("system job was not started at MaxJobs")
	}

	b.active -= MaxJobs - 1
	other, err := b.Submit(b.now, spec, nil, &proto.Identity{User: "bob"}, 5)
	if err != nil || other.Id == first.Id || other.Owner.User != "bob" {
		t.Errorf("another user's job with the same nonce: %v, %v", other, err)
	}
}

// TestTextsAreBounded checks that problem messages are limited in number and length, and remain
// valid UTF-8.
func TestTextsAreBounded(t *testing.T) {
	b := newHarness(t)
	id := b.StartSystemJob(b.now, &proto.JobSpec{Kind: Repair}, nil, []*proto.JobTask{{Files: 1}, {Files: 1}})
	long := "x" + strings.Repeat("é", maxProblemBytes) // Truncation falls in the middle of a rune.
	for range 2 {
		r := b.done("x", b.lease("x"))
		for i := range maxProblems {
			r.Problems, r.Planned = append(r.Problems, fmt.Sprint(i, long)), append(r.Planned, long, long, long)
		}
		b.report(r)
	}

	j := b.Get(id)
	if len(j.Problems) != maxProblems || len(j.Planned) != MaxPlanned {
		t.Errorf("job has %d problems and %d planned actions, want maxProblems and MaxPlanned",
			len(j.Problems), len(j.Planned))
	}

	for _, text := range append(j.Problems, j.Planned...) {
		if !utf8.ValidString(text) || len(text) > maxProblemBytes+3 || !strings.HasSuffix(text, "...") {
			t.Errorf("message of %d bytes is not properly truncated: %q", len(text), text)
		}
	}
}

// TestJobsPerUser checks that a user who submits without end leaves space for another.
func TestJobsPerUser(t *testing.T) {
	b := newHarness(t)
	b.active += MaxJobs - 8 // Pretend that other users have the rest.
	fill := func(user string) (jobs int) {
		for ; ; jobs++ {
			spec := &proto.JobSpec{Kind: Load, Paths: []string{"/a"}}
			if _, err := b.Submit(b.now, spec, nil, &proto.Identity{User: user}, 0); err != nil {
				return jobs
			}
		}
	}

	first := fill("ann")
	if _, err := b.Control(b.now, 1, proto.ControlJobRequest_CANCEL); err != nil {
		t.Fatal(err)
	}
	if again, other := fill("ann"), fill("bob"); first != 6 || again != 1 || other != 2 {
		t.Errorf("got %d jobs, %d after a cancellation, and %d of another user", first, again, other)
	}
}
