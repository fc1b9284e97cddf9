package job

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestSystemJobsAreNotStarved checks that the superuser's high-priority jobs do not delay
// re-replication.
func TestSystemJobsAreNotStarved(t *testing.T) {
	b := newHarness(t)
	p := "/big"
	b.size[p] = 100_000
	if _, err := b.Submit(b.now, &proto.JobSpec{Kind: Load, Paths: []string{p}, Priority: 1},
		[]*proto.JobRoot{{Path: p}}, &proto.Identity{User: "root"}, 0); err != nil {
		t.Fatal(err)
	}

	repair := b.StartSystemJob(b.now, &proto.JobSpec{Kind: Repair}, &proto.Identity{User: "root"},
		[]*proto.JobTask{{Files: 1, Paths: []string{"/x"}}})
	b.commit()

	for turns := 0; b.Get(repair).Finished == 0; turns++ {
		if turns > 4 {
			t.Fatalf("repair job has not finished after %d tasks: %v", turns, b.Get(repair))
		}
		b.report(b.done("x", b.lease("x")))
	}
}

// TestReportsComeTwice checks that a repeated failure report is counted once.
func TestReportsComeTwice(t *testing.T) {
	b := newHarness(t)
	id := b.submit("u", 1)
	b.report(b.done("x", b.lease("x")))
	task := b.lease("x")
	failed := &proto.ReportTaskRequest{
		Executor: "x", Job: id, Task: task.Id, Done: true, Retry: true, Counts: &proto.JobCounts{Bytes: 7, Removed: 1},
		Error: rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "read", "/f", "as if")),
	}
	for range 3 {
		b.report(failed)
	}

	if n := b.Get(id).Counts; n.Retries != 1 || n.Bytes != 7 || n.Removed != 1 {
		t.Errorf("counts = %v, want the failed attempt counted once", n)
	}

	b.now = b.now.Add(backoffMax)
	task = b.lease("y")
	if task == nil || task.Attempts != 1 {
		t.Fatalf("retried task = %v, want Attempts 1", task)
	}

	b.report(failed) // a late duplicate, while another executor has the task
	b.report(b.done("y", task))
	if j := b.Get(id); j.State != proto.JobState_JOB_DONE || j.Counts.Retries != 1 {
		t.Errorf("job = %v, want it done after one retry", j)
	}
}

// TestFailureAfterFailover checks that a new leader accepts a failure from the task's previous
// executor.
func TestFailureAfterFailover(t *testing.T) {
	b := newHarness(t)
	id := b.submit("u", 1)
	b.report(b.done("x", b.lease("x")))
	task := b.lease("x")
	b.failover()
	b.report(&proto.ReportTaskRequest{
		Executor: "x", Job: id, Task: task.Id, Done: true, Counts: &proto.JobCounts{Failed: 1},
		Problems: []string{"/f: no"},
	})
	if j := b.Get(id); j.State != proto.JobState_JOB_FAILED || j.Counts.Failed != 1 {
		t.Errorf("job = %v, want it failed with one failed file", j)
	}
}

// TestCanceledJobsLeaveTheQueue checks that canceled jobs do not accumulate behind jobs of higher
// priority.
func TestCanceledJobsLeaveTheQueue(t *testing.T) {
	b := newHarness(t)
	if _, err := b.with("ann", &proto.JobSpec{Priority: 1}); err != nil {
		t.Fatal(err)
	}

	for range 5000 {
		id, err := b.with("ann", &proto.JobSpec{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.Control(b.now, id, proto.ControlJobRequest_CANCEL); err != nil {
			t.Fatal(err)
		}
	}

	if n := len(b.queue.byUser["ann"].jobs[MaxPriority]); n > 100 {
		t.Errorf("%d canceled jobs are still queued, want at most 100", n)
	}
}

// TestStartedOnce checks that a paused job keeps its start time across a failover.
func TestStartedOnce(t *testing.T) {
	b := newHarness(t)
	id := b.submit("u", 40)
	b.report(b.done("x", b.lease("x")))
	began := b.Get(id).Started

	for _, action := range []proto.ControlJobRequest_Action{
		proto.ControlJobRequest_PAUSE, proto.ControlJobRequest_RESUME,
	} {
		b.now = b.now.Add(time.Hour)
		if _, err := b.Control(b.now, id, action); err != nil {
			t.Fatal(err)
		}
		b.commit()
	}

	b.failover()
	b.now = b.now.Add(ReclaimTime)
	if b.lease("x") == nil || b.Get(id).Started != began || began == 0 {
		t.Errorf("start time = %d before the failover and %d after, want equal and nonzero", began, b.Get(id).Started)
	}
}

// TestNoRunWithoutPolicies checks that policy runs end with the one that follows the removal of the
// last policy.
func TestNoRunWithoutPolicies(t *testing.T) {
	b := newHarness(t)
	for _, before := range []string{"", "pin"} { // A policy may be positioned before itself.
		p := &proto.Policy{Name: "pin", Pattern: "/a", Pin: new(true)}
		if err := b.PutPolicy(b.now, p, before, nil); err != nil {
			t.Fatal(err)
		}
	}

	b.size["/a"] = 0
	for task := b.lease("x"); task != nil; task = b.lease("x") {
		b.report(&proto.ReportTaskRequest{
			Executor: "x", Job: task.Job, Task: task.Id, Done: true, Began: task.Range,
			Next: &proto.JobRange{}, End: true,
		})
	}

	if err := b.RemovePolicy(b.now, "pin"); err != nil {
		t.Fatal(err)
	}

	// One more run ends the policy's pins, and no run follows it.
	last := b.Policies().Job
	for task := b.lease("x"); task != nil; task = b.lease("x") {
		b.report(&proto.ReportTaskRequest{
			Executor: "x", Job: task.Job, Task: task.Id, Done: true, Began: task.Range,
			Next: &proto.JobRange{}, End: true,
		})
	}

	b.now = b.now.Add(24 * time.Hour)
	if task := b.lease("x"); task != nil || b.Policies().Job != last || b.Policies().Enforced == 0 {
		t.Errorf("policies = %v, task = %v, want no run after job %d", b.Policies(), task, last)
	}
}

// TestBatches cancels a job on which many others depend, and checks that the resulting changes are
// split into journal batches of bounded size. After a failover between any two batches, no job may
// still be active if the job that it waits for has ended.
func TestBatches(t *testing.T) {
	const jobs = 60
	long := strings.Repeat("x", MaxPathBytes/2)
	b := newHarness(t)
	for id := range uint64(jobs) { // The dependencies form a binary tree.
		if _, err := b.Submit(b.now, &proto.JobSpec{Kind: Load, Paths: []string{"/" + long}, After: (id + 1) / 2},
			[]*proto.JobRoot{{Path: "/"}}, nil, 0); err != nil {
			t.Fatal(err)
		}
		b.commit()
	}

	if _, err := b.Control(b.now, 1, proto.ControlJobRequest_CANCEL); err != nil {
		t.Fatal(err)
	}

	batches := b.Changes()
	if len(batches) < 5 {
		t.Errorf("%d batches, want at least 5", len(batches))
	}

	for i, batch := range batches {
		size := 0
		for _, c := range batch {
			size += len(c.Value)
		}

		if size > 5*batchBytes {
			t.Errorf("batch %d has %d bytes, want at most 5*batchBytes", i, size)
		}

		b.apply(batch)
		b.failover()

		for id := uint64(2); id <= jobs; id++ {
			e, _ := b.jobs.Get(id)
			if before := b.Get(id / 2); hasEnded(before.State) && !hasEnded(e.job.State) {
				t.Fatalf("after batch %d, job %d is active although its dependency %d has ended", i, id, id/2)
			}
		}
	}

	if b.active != 0 {
		t.Errorf("%d jobs are active, want 0", b.active)
	}
}

// TestManyExecutorsLost checks that the changes caused by many simultaneous lease expiries are
// split into several journal batches.
func TestManyExecutorsLost(t *testing.T) {
	b := newHarness(t)
	long := strings.Repeat("x", 50_000)
	var tasks []*proto.JobTask
	for range 200 {
		tasks = append(tasks, &proto.JobTask{Files: 1, Paths: []string{"/x"}})
	}

	id := b.StartSystemJob(b.now, &proto.JobSpec{Kind: Repair, Paths: []string{long}}, nil, tasks)
	b.commit()

	for i := range tasks {
		if b.lease(fmt.Sprint(i)) == nil {
			t.Fatal("no task")
		}
	}

	b.now = b.now.Add(LeaseTime)
	b.Lease(b.now, "x")
	if batches := b.Changes(); len(batches) < 10 || b.Get(id).Counts.Retries != int64(len(tasks)) {
		t.Errorf("%d batches, counts %v; want at least 10 and one retry per task", len(batches), b.Get(id).Counts)
	}
}

// TestListingOfLongPaths checks that a listing's tasks fit into one journal entry even with long
// paths.
func TestListingOfLongPaths(t *testing.T) {
	l := NewListing(nil, &proto.JobRange{})
	long, added := "/"+strings.Repeat("x", 8000), 0
	for enough := false; !enough; added++ {
		enough = l.Add(&dfs.FileStatus{Path: dfs.Path(long + fmt.Sprint(added)), Type: dfs.TypeFile, Length: TaskBytes})
	}
	if tasks, next := l.Found(); added < 10 || added > 20 || len(tasks) != added ||
		next.After != tasks[added-1].Range.Last {
		t.Errorf("%d files produced %d tasks; the next listing starts after a path of %d bytes",
			added, len(tasks), len(next.After))
	}
}
