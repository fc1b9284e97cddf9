package job

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// copying submits a copy job whose listing finds one task of two files.
func (b *harness) copying(spec *proto.JobSpec) (id uint64, task *proto.JobTask) {
	b.t.Helper()
	spec.Kind = Copy
	spec.Paths = []string{"/a"}
	spec.Target = "/b"
	if err := Check(spec); err != nil {
		b.t.Fatal(err)
	}

	j, err := b.Submit(b.now, spec, []*proto.JobRoot{{Path: "/a"}}, &proto.Identity{User: "ann"}, 0)
	if err != nil {
		b.t.Fatal(err)
	}

	list := b.lease("x")
	b.Report(b.now, &proto.ReportTaskRequest{
		Executor: "x", Job: j.Id, Done: true, End: true, Began: list.Range, Next: &proto.JobRange{},
		Found: []*proto.JobTask{{Range: &proto.JobRange{Last: "/a/2"}, Files: 2}},
	})
	return j.Id, b.lease("x")
}

// TestPruneRunsLast checks that a copy job deletes extra files from its target only after every
// file was copied.
func TestPruneRunsLast(t *testing.T) {
	for _, test := range []struct {
		failed   int64
		delete   bool
		dry      bool
		last     bool
		reason   string
		endState proto.JobState
	}{
		{endState: proto.JobState_JOB_DONE},
		{delete: true, last: true, endState: proto.JobState_JOB_DONE},
		{delete: true, dry: true, last: true, endState: proto.JobState_JOB_DONE},
		{delete: true, failed: 1, reason: "nothing was removed from the target", endState: proto.JobState_JOB_FAILED},
		{failed: 1, reason: "1 of 2 files failed", endState: proto.JobState_JOB_FAILED},
	} {
		b := newHarness(t)
		id, task := b.copying(&proto.JobSpec{Delete: test.delete, DryRun: test.dry})
		if more := b.lease("y"); more != nil {
			t.Fatalf("%+v: task %v was leased while the copy task was running", test, more)
		}

		b.Report(b.now,
			&proto.ReportTaskRequest{
				Executor: "x", Job: id, Task: task.Id, Done: true,
				Counts: &proto.JobCounts{Done: 2 - test.failed, Failed: test.failed}, Planned: []string{"copy /a/1"},
			})

		b.commit()
		b.failover()
		b.now = b.now.Add(2 * ReclaimTime)
		last := b.lease("y")
		if test.last != (last.GetAction() == proto.JobAction_JOB_PRUNE) || (!test.last && last != nil) {
			t.Fatalf("%+v: unexpected final task %v", test, last)
		}

		removed := int64(0)
		if test.last {
			tries := &proto.ReportTaskRequest{
				Executor: "y", Job: id, Task: last.Id, Done: true, Retry: true, Counts: &proto.JobCounts{Removed: 3},
				Error: rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "list", "/b", "as if it were away")),
			}
			b.Report(b.now, tries)
			b.now = b.now.Add(backoffMax)
			last = b.lease("y")
			b.Report(b.now, &proto.ReportTaskRequest{
				Executor: "y", Job: id, Task: last.Id, Done: true, Counts: &proto.JobCounts{Removed: 4},
			})
			removed = 7
			if test.dry {
				// A dry run deleted nothing, so the second attempt counts everything again.
				removed = 4
			}
		}

		if j := b.Get(id); j.State != test.endState || !strings.Contains(j.Reason, test.reason) ||
			j.Counts.Removed != removed || len(j.Planned) != 1 {
			t.Errorf("%+v: unexpected final job status %v", test, j)
		}
	}
}

// TestFullTarget checks that a job fails immediately, with a remedy, when its target is full.
func TestFullTarget(t *testing.T) {
	b := newHarness(t)
	id, task := b.copying(&proto.JobSpec{Delete: true})
	b.Report(b.now, &proto.ReportTaskRequest{
		Executor: "x", Job: id, Task: task.Id, Done: true, Counts: &proto.JobCounts{Done: 1, Failed: 1}, Retry: false,
		Error: rpc.ErrorToProto(dfs.Errorf(dfs.NoSpace, "write", "/b/2", "the disk is full")),
	})
	if j := b.Get(id); j.State != proto.JobState_JOB_FAILED || j.Counts.Done != 1 ||
		!strings.Contains(j.Reason, "free some space") || !strings.Contains(j.Problems[0], "/b/2") {
		t.Errorf("job = %v, want it failed with a remedy and the path", j)
	}
	if st := b.Stats(); st != (Stats{}) {
		t.Errorf("Stats() = %+v, want zero", st)
	}
}

// TestSyncFlags checks that only copy jobs accept Delete, and only copies and moves accept Verify.
func TestSyncFlags(t *testing.T) {
	for _, test := range []struct {
		spec *proto.JobSpec
		ok   bool
	}{
		{&proto.JobSpec{Kind: Copy, Target: "/b", Delete: true, Verify: true}, true},
		{&proto.JobSpec{Kind: Move, Target: "/b", Verify: true}, true},
		{&proto.JobSpec{Kind: Move, Target: "/b", Delete: true}, false},
		{&proto.JobSpec{Kind: Load, Delete: true}, false},
		{&proto.JobSpec{Kind: Load, Verify: true}, false},
	} {
		test.spec.Paths = []string{"/a"}
		if err := Check(test.spec); (err == nil) != test.ok || (err != nil && !dfs.IsKind(err, dfs.InvalidArgument)) {
			t.Errorf("%v: %v", test.spec, err)
		}
	}
}
