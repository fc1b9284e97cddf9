package job

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// harness is a scheduler with an in-memory journal and a manual clock.
type harness struct {
	*Scheduler
	t    testing.TB
	now  time.Time
	log  map[string][]byte
	size map[string]int // number of tasks below each job's path
}

func newHarness(t testing.TB) *harness {
	return &harness{New(), t, time.Unix(1000, 0), map[string][]byte{}, map[string]int{}}
}

// commit applies the scheduler's changes to the journal.
func (b *harness) commit() {
	for _, batch := range b.Changes() {
		b.apply(batch)
	}
}

func (b *harness) apply(batch []Change) {
	for _, c := range batch {
		if c.Value == nil {
			delete(b.log, string(c.Key))
		} else {
			b.log[string(c.Key)] = c.Value
		}
	}
}

// failover replaces the scheduler with one restored from the journal.
func (b *harness) failover() {
	b.t.Helper()
	var records []Change
	for _, key := range slices.Sorted(maps.Keys(b.log)) {
		records = append(records, Change{Key: []byte(key), Value: b.log[key]})
	}
	var err error
	b.Scheduler, err = Restore(b.now, records)
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *harness) submit(user string, tasks int) uint64 {
	b.t.Helper()
	p := fmt.Sprintf("/%s/%d", user, b.last+1)
	b.size[p] = tasks
	j, err := b.Submit(b.now, &proto.JobSpec{Kind: Replicate, Paths: []string{p}}, []*proto.JobRoot{{Path: p}},
		&proto.Identity{User: user}, b.last+7)
	if err != nil {
		b.t.Fatal(err)
	}
	b.commit()
	return j.Id
}

func (b *harness) lease(executor string) *proto.JobTask {
	r := b.Lease(b.now, executor)
	b.commit()
	return r.GetTask()
}

// done returns a success report for task. For a listing task, the report contains up to ten new
// tasks of one file each.
func (b *harness) done(executor string, task *proto.JobTask) *proto.ReportTaskRequest {
	r := &proto.ReportTaskRequest{
		Executor: executor, Job: task.Job, Task: task.Id, Done: true,
		Counts: &proto.JobCounts{Done: task.Files, Bytes: 1},
	}
	if task.Action != proto.JobAction_JOB_LIST {
		return r
	}

	r.Counts, r.Began = nil, task.Range
	from := 0
	_, _ = fmt.Sscan(task.Range.After, &from)
	to := min(from+10, b.size[b.Get(task.Job).Roots[0].Path])
	for i := from; i < to; i++ {
		r.Found = append(r.Found, &proto.JobTask{Files: 1, Bytes: 1, Range: &proto.JobRange{Last: fmt.Sprint(i)}})
	}

	r.Next, r.End = &proto.JobRange{After: fmt.Sprint(to)}, to == b.size[b.Get(task.Job).Roots[0].Path]
	return r
}

func (b *harness) report(r *proto.ReportTaskRequest) bool {
	revoked := b.Report(b.now, r)
	b.commit()
	return revoked
}

// TestEveryTaskOnce checks that each job ends and counts each file once under random crashes,
// failovers, failures and late reports.
func TestEveryTaskOnce(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		b := newHarness(t)
		var ids []uint64
		for i := range 5 {
			ids = append(ids, b.submit(fmt.Sprint("u", i%2), rng.IntN(40)))
		}

		var held []*proto.ReportTaskRequest
		for step := 0; b.active > 0; step++ {
			if step > 20_000 {
				t.Fatalf("seed %d: %d jobs have not ended: %v", seed, b.active, b.Get(ids[0]))
			}

			executor := fmt.Sprint("x", rng.IntN(3))
			if task := b.lease(executor); task != nil {
				held = append(held, b.done(executor, task))
			}

			if len(held) > 0 && rng.IntN(3) > 0 {
				i := rng.IntN(len(held))
				r := held[i]
				if rng.IntN(8) == 0 {
					r = &proto.ReportTaskRequest{
						Executor: r.Executor, Job: r.Job, Task: r.Task, Done: true, Retry: true,
						Error: rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "x", "", "as if")),
					}
				}

				b.report(r)
				if rng.IntN(5) > 0 { // One time in five, keep the report so that it is sent again.
					held = slices.Delete(held, i, i+1)
				}
			}

			switch rng.IntN(60) {
			case 0:
				b.failover()
			case 1:
				held = nil // All executors die.
			}
			b.now = b.now.Add(time.Duration(rng.IntN(2000)) * time.Millisecond)
		}

		for _, id := range ids {
			j := b.Get(id)
			if want := int64(b.size[j.Roots[0].Path]); j.State != proto.JobState_JOB_DONE || j.Counts.Done != want ||
				j.Counts.Found != want {
				t.Fatalf("seed %d: %d files: %v", seed, want, j)
			}
		}

		if b.open != 0 || b.running != 0 || len(b.log) != len(ids)+1 {
			t.Fatalf("seed %d: %d tasks open, %d running, %d records", seed, b.open, b.running, len(b.log))
		}
	}
}

// TestFairness checks that one user's many large jobs do not delay another user's small job.
func TestFairness(t *testing.T) {
	b := newHarness(t)
	for range 50 {
		b.submit("busy", 1000)
	}

	small := b.submit("quiet", 5)
	for turns := 0; b.Get(small).Finished == 0; turns++ {
		if turns > 20 {
			t.Fatalf("small job has not finished after %d tasks: %v", turns, b.Get(small))
		}
		b.report(b.done("x", b.lease("x")))
	}
}

// TestFailures checks that transient failures are retried up to MaxAttempts, and that permanent
// ones are recorded with their reason.
func TestFailures(t *testing.T) {
	b := newHarness(t)
	id := b.submit("u", 1)
	b.report(b.done("x", b.lease("x")))

	tries := 0
	for ; b.Get(id).Finished == 0; tries++ {
		task := b.lease("x")
		if task == nil {
			if b.Next().IsZero() {
				t.Fatal("job is unfinished, but no task or retry is pending")
			}
			b.now = b.Next()
			tries--
			continue
		}

		if next := b.lease("y"); next != nil {
			t.Fatalf("the same task was leased twice: %v", next)
		}

		b.report(&proto.ReportTaskRequest{
			Executor: "x", Job: id, Task: task.Id, Done: true, Retry: true, Problems: []string{"/f: no room"},
			Counts: &proto.JobCounts{Failed: 1},
		})
	}

	j := b.Get(id)
	if tries != MaxAttempts || j.State != proto.JobState_JOB_FAILED || j.Counts.Failed != 1 ||
		j.Problems[0] != "/f: no room" || !strings.Contains(j.Reason, "1 of 1") {
		t.Errorf("after %d attempts: job = %v, want it failed after MaxAttempts", tries, j)
	}

	id = b.submit("u", 1)
	task := b.lease("x")
	b.report(&proto.ReportTaskRequest{Executor: "x", Job: id, Task: task.Id, Done: true, Began: task.Range,
		Error: rpc.ErrorToProto(dfs.Errorf(dfs.PermissionDenied, "list", "/x", "not yours"))})
	if j := b.Get(id); j.State != proto.JobState_JOB_FAILED || !strings.Contains(j.Reason, "not yours") {
		t.Errorf("listing denied: job = %v, want it failed with the listing's error", j)
	}
}

// TestControl checks that a paused job leases no tasks but accepts results, and that a canceled job
// drops its tasks.
func TestControl(t *testing.T) {
	b := newHarness(t)
	id := b.submit("u", 3)
	b.report(b.done("x", b.lease("x")))
	one, two := b.lease("x"), b.lease("x")

	control := func(action proto.ControlJobRequest_Action, want proto.JobState) {
		t.Helper()
		j, err := b.Control(b.now, id, action)
		b.commit()
		if err != nil || j.State != want {
			t.Fatalf("%v: %v, %v", action, j, err)
		}
	}

	control(proto.ControlJobRequest_PAUSE, proto.JobState_JOB_PAUSED)
	b.failover()
	if task := b.lease("y"); task != nil {
		t.Errorf("a paused job leased task %v", task)
	}
	if !b.report(&proto.ReportTaskRequest{Executor: "x", Job: id, Task: one.Id}) {
		t.Error("a task of a paused job was not revoked")
	}

	b.report(b.done("x", two))
	if b.Get(id).Counts.Done != 1 {
		t.Errorf("a task completed during the pause was not counted: %v", b.Get(id))
	}

	control(proto.ControlJobRequest_RESUME, proto.JobState_JOB_QUEUED)
	b.now = b.now.Add(ReclaimTime)
	if task := b.lease("y"); task == nil || (task.Id != one.Id && task.Id != 3) {
		t.Errorf("resumed job leased %v, want an unfinished task", task)
	}

	control(proto.ControlJobRequest_CANCEL, proto.JobState_JOB_CANCELED)
	control(proto.ControlJobRequest_CANCEL, proto.JobState_JOB_CANCELED)
	if _, err := b.Control(b.now, id, proto.ControlJobRequest_RESUME); !dfs.IsKind(err, dfs.Conflict) {
		t.Errorf("resuming a canceled job = %v, want Conflict", err)
	}
	if _, err := b.Control(b.now, 99, proto.ControlJobRequest_CANCEL); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("canceling an unknown job = %v, want NotFound", err)
	}
	if b.open != 0 || b.running != 0 || len(b.log) != 2 {
		t.Errorf("%d open tasks, %d running, %d journal records; want 0, 0, 2", b.open, b.running, len(b.log))
	}
}

// TestHistoryAndRetries checks that a repeated submission creates one job, and that the history is
// bounded and sorted.
func TestHistoryAndRetries(t *testing.T) {
	b := newHarness(t)
	spec := &proto.JobSpec{Kind: Load, Paths: []string{"/a"}}
	first, _ := b.Submit(b.now, spec, nil, nil, 5)
	b.commit()
	b.failover()
	if again, err := b.Submit(b.now, spec, nil, nil, 5); err != nil || again.Id != first.Id {
		t.Errorf("repeated Submit = %v, %v; want the first job", again, err)
	}

	for range DefaultHistory + 10 {
		id := b.submit("u", 0)
		b.now = b.now.Add(time.Second)
		if _, err := b.Control(b.now, id, proto.ControlJobRequest_CANCEL); err != nil {
			t.Fatal(err)
		}
		b.commit()
	}

	b.failover()
	all := func(*proto.Job) bool { return true }
	if jobs, more := b.List(true, 0, DefaultHistory+1, all); len(jobs) != DefaultHistory || more ||
		jobs[0].Id != b.last {
		t.Errorf("%d jobs, more %v", len(jobs), more)
	}

	jobs, more := b.List(true, 500, 10, all)
	if len(jobs) != 10 || !more || jobs[0].Id != 499 || jobs[9].Id != 490 {
		t.Errorf("List returned %d jobs, more = %v; want jobs 499 to 490 and more", len(jobs), more)
	}

	if jobs, _ := b.List(false, 0, 10, all); len(jobs) != 1 || jobs[0].Id != first.Id {
		t.Errorf("active: %v", jobs)
	}
	if id := b.submit("u", 0); id != b.last || id <= jobs[0].Id {
		t.Errorf("job ID %d was reused", id)
	}
}

// TestRestoreRefuses checks that invalid records cause Corrupted rather than a panic.
func TestRestoreRefuses(t *testing.T) {
	for _, r := range []Change{
		{Key: []byte("x")}, {Key: jobKey(3), Value: []byte("no message")}, {Key: append(jobKey(3), jobKey(1)...)},
		{Key: jobKey(0), Value: []byte{1}},
	} {
		if _, err := Restore(time.Time{}, []Change{r}); !dfs.IsKind(err, dfs.Corrupted) {
			t.Errorf("%x: %v", r.Key, err)
		}
	}
}

// BenchmarkTask measures the scheduling cost per task with one job and with 10,000.
func BenchmarkTask(bm *testing.B) {
	for _, jobs := range []int{1, 10_000} {
		bm.Run(fmt.Sprintf("jobs=%d", jobs), func(bm *testing.B) {
			b := newHarness(bm)
			for i := range jobs {
				b.submit(fmt.Sprint("u", i%100), 1<<40)
			}
			for bm.Loop() {
				if task := b.lease("x"); task != nil {
					b.report(b.done("x", task))
				}
			}
		})
	}
}
