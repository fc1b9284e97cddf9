package job

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestYield checks that a task loses its lease only if its store hangs, it makes no progress, and
// another job waits, and that it returns without having used an attempt.
func TestYield(t *testing.T) {
	for name, c := range map[string]struct {
		hangs, otherJob bool
		done            int64
		yields          bool
	}{
		"stuck":         {hangs: true, otherJob: true, yields: true},
		"healthy store": {otherJob: true},
		"only job":      {hangs: true},
		"progress":      {hangs: true, otherJob: true, done: 1},
	} {
		t.Run(name, func(t *testing.T) {
			b := newHarness(t)
			b.SetHangDetector(func(dfs.Path) bool { return c.hangs })
			b.submit("ana", 1)
			task := b.lease("x")
			if c.otherJob {
				b.submit("bob", 0)
			}

			revoked := b.Report(b.now, &proto.ReportTaskRequest{
				Executor: "x", Job: task.Job, Task: task.Id, Counts: &proto.JobCounts{Done: c.done},
			})
			if revoked != c.yields {
				t.Fatalf("revoked = %v", revoked)
			}
			if !revoked {
				return
			}

			b.Report(b.now, b.done("x", b.lease("x")))
			early := b.lease("x")
			b.now = b.now.Add(yieldTime)
			if again := b.lease("x"); early != nil || again.GetJob() != task.Job || again.Attempts != 0 {
				t.Errorf("leased %v during the suspension, and %v after it", early, again)
			}
		})
	}
}

// TestYieldInJobOnTwoStores checks that a job continues on its healthy store, and keeps the counts
// of the task that has yielded.
func TestYieldInJobOnTwoStores(t *testing.T) {
	b := newHarness(t)
	b.SetHangDetector(dfs.Path("/hung").Contains)
	id := b.StartSystemJob(b.now, &proto.JobSpec{Kind: Replicate}, &proto.Identity{}, []*proto.JobTask{
		{Files: 2, Paths: []string{"/hung/a", "/hung/b"}}, {Files: 1, Paths: []string{"/hung/c"}},
		{Files: 1, Paths: []string{"/healthy"}},
	})

	stuck := &proto.ReportTaskRequest{
		Executor: "x", Job: id, Task: b.lease("x").Id, Counts: &proto.JobCounts{Done: 1, Bytes: 7},
	}
	b.submit("bob", 0)
	if first, second := b.Report(b.now, stuck), b.Report(b.now, stuck); first || !second {
		t.Fatalf("revoked after progress: %v, and without: %v", first, second)
	}

	if next := b.lease("x"); len(next.GetPaths()) != 1 || next.Paths[0] != "/healthy" {
		t.Errorf("the next task is %v", next)
	}

	b.failover()
	if counts := b.Get(id).Counts; counts.Bytes != 7 {
		t.Errorf("the job has the counts %v", counts)
	}
}
